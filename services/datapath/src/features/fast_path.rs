//! DataPath V2's forwarding: keeps the tc programs of `bpf/forward.c` attached, and their maps current. Every method blocks.

mod adoption;
mod clsact;
pub mod exceptions;
mod flows;
pub mod foreign_rules;
mod handover;
mod hooks;
mod inspect;
pub mod layout;
pub mod limits;
mod mirror;
mod obstacles;
mod policy;
pub mod reused;
pub mod steering;
mod tcx;
mod tracking;

pub use handover::serve_handovers;
pub use hooks::HOOK_PODS_AFTER;
pub use inspect::{describe, verdicts};
pub use layout::{Config, OnDenied, Pod, PodMode};
pub use obstacles::Role;
pub use policy::Lists;
pub use tracking::Tracker;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::{fs, io};

use aya::programs::ProgramType;
use aya::sys::{BpfHelper, is_helper_supported};
use aya::util::{KernelVersion, nr_cpus};
use tracing::warn;

use crate::features::fast_path::limits::Exception;
use crate::kernel::bpf::{self, Object};
use crate::kernel::{Kernel, conntrack};
use crate::model::error::{During, Error};
use adoption::Adoption;
use hooks::Hooks;
use layout::{BlockKey, CONFIG, EXCEPTIONS, PODS, PodValue, RECENT, UDP_LEASES};
use mirror::Mirror;
use policy::PolicyMaps;

/// Berth's folders in `--bpf-dir`. Nothing else there is touched.
const FOLDERS: [&str; 2] = ["forward", "services"];
/// Of the upkeep's rounds, between two sweeps of the flows.
const SWEEP_EVERY: u32 = 12;

static OBJECT: &[u8] = aya::include_bytes_aligned!("../../bpf/forward.o");

#[derive(Debug)]
pub struct FastPath {
    folder: PathBuf,
    pub hooks: Hooks,
    pods: Mirror<Ipv6Addr, PodValue>,
    policy: PolicyMaps,
    exceptions: Mirror<BlockKey, u32>,
    /// As last written. None = the next write has every flow judged again.
    config: Option<Config>,
    /// What the map `config` says.
    is_enabled: bool,
    adoption: Adoption,
    rounds: u32,
}

pub fn folder(bpf_dir: &Path) -> PathBuf {
    bpf_dir.join(FOLDERS[0])
}

/// After the node's rules have changed: the next datagram or ping of every flow passes them.
pub fn resample(bpf_dir: &Path) -> Result<(), Error> {
    flows::end_datagrams(&folder(bpf_dir))
}

/// Removes all of DataPath V2 from the calling thread's network namespace, and its pins. Whether there was something.
pub fn remove(bpf_dir: &Path) -> Result<bool, Error> {
    let mut was_there = remove_forwarding(bpf_dir)?;
    was_there |= remove_pins(&bpf_dir.join(FOLDERS[1]))?;
    // `berth-operator prepare-node` notes there whose pins these are.
    was_there |=
        bpf::is_on_bpf_file_system(bpf_dir) && fs::remove_file(bpf_dir.join("owner")).is_ok();
    // It stays if it is a mount point, or has somebody else's pins.
    if was_there {
        drop(fs::remove_dir(bpf_dir));
    }
    Ok(was_there)
}

/// The same, but Services stay.
pub fn remove_forwarding(bpf_dir: &Path) -> Result<bool, Error> {
    let folder = folder(bpf_dir);
    // First, so that both directions of a flow change their path together. The map may not exist.
    if CONFIG.read(&folder).is_ok() {
        let pause = || drop(CONFIG.write(&folder, Config::default().encode(0)));
        handover::around(&folder, |_, flow| flow.is_open(flows::now_seconds()), pause);
    }
    Ok(clsact::remove_all(&mut Kernel::open()?)? | remove_pins(&folder)?)
}

fn remove_pins(folder: &Path) -> Result<bool, Error> {
    if !folder.exists() || !bpf::is_on_bpf_file_system(folder) {
        return Ok(false);
    }
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        removed => (removed.map(|()| true)).during(format_args!("remove {}", folder.display())),
    }
}

/// Runs `attach`, which replaces an earlier run's programs. Those of an earlier release carried flows that conntrack must know now.
pub fn take_over<T>(bpf_dir: &Path, attach: impl FnOnce() -> T) -> T {
    let folder = folder(bpf_dir);
    // An earlier release's map. Its programs keep it while they need it.
    drop(fs::remove_file(folder.join("client_ports")));
    handover::around(
        &folder,
        |key, _| key.protocol == u32::from(conntrack::UDP),
        attach,
    )
}

fn load_object(folder: &Path) -> Result<Object, Error> {
    // A probe that fails decides nothing: loading then names the cause.
    let lacks =
        |helper| is_helper_supported(ProgramType::SchedClassifier, helper).is_ok_and(|has| !has);
    bpf::allow_locked_memory();
    if lacks(BpfHelper::BPF_FUNC_redirect_neigh) {
        return Err(Error::Config(
            "the kernel lacks the eBPF function bpf_redirect_neigh; use Linux 5.10 or later".into(),
        ));
    }
    let has_coarse_clock = !lacks(BpfHelper::BPF_FUNC_ktime_get_coarse_ns);
    // No probe shows this.
    let counts_peer_redirects =
        KernelVersion::current().is_ok_and(|own| own >= KernelVersion::new(6, 7, 0));
    let constants = [
        ("has_coarse_clock", u32::from(has_coarse_clock)),
        ("counts_peer_redirects", u32::from(counts_peer_redirects)),
    ];
    // An LRU map holds back up to 128 free entries for each processor.
    let spare = 128 * nr_cpus().unwrap_or(256) as u32;
    let sizes = [
        (RECENT.name, 16_384 + spare),
        (UDP_LEASES.name, 8_192 + spare),
    ];
    Object::load(OBJECT, folder, &constants, &sizes)
}

impl FastPath {
    /// Takes over the maps of an earlier run as they are. It attaches nothing yet.
    pub fn load(bpf_dir: &Path) -> Result<Self, Error> {
        let folder = folder(bpf_dir);
        let object = load_object(&folder)?;
        Ok(Self {
            hooks: Hooks::load(object, &folder)?,
            pods: Mirror::new(PODS.open(&folder)?),
            policy: PolicyMaps::open(&folder)?,
            exceptions: Mirror::new(EXCEPTIONS.open(&folder)?),
            config: None,
            rounds: 0,
            is_enabled: CONFIG.read(&folder)?.is_enabled != 0,
            adoption: Adoption::default(),
            folder,
        })
    }

    /// Whether the map has this address as a fast pod on this veth.
    pub fn is_fast(&self, address: IpAddr, link: u32) -> bool {
        let known = self.pods.get(&bpf::mapped(address));
        known.is_some_and(|pod| pod.link == link && pod.mode() != PodMode::Ordinary)
    }

    /// Whether the programs write VXLAN headers themselves now.
    pub fn writes_tunnel(&self) -> bool {
        CONFIG
            .read(&self.folder)
            .is_ok_and(|config| config.tunnel_source != [0; 4])
    }

    /// Without `exceptions` the last ones stay. If it fails, all packets take the ordinary path: an outdated map could allow too much.
    pub fn write(
        &mut self,
        mut config: Config,
        pods: &BTreeMap<IpAddr, Pod>,
        lists: &Lists,
        exceptions: Option<&BTreeSet<Exception>>,
    ) -> Result<(), Error> {
        let slowed = pods.iter().filter(|(address, pod)| {
            pod.mode == PodMode::Ordinary && self.is_fast(**address, pod.link)
        });
        let slowed = BTreeSet::from_iter(slowed.map(|(_, pod)| pod.link));
        let excepted = exceptions.map_or(Ok(()), |wanted| self.write_exceptions(wanted));
        let written = excepted.and(self.hand_over(&slowed, |own| own.write_maps(pods, lists)));
        if written.as_ref().is_ok_and(|has_changed| *has_changed) || written.is_err() {
            self.config = None;
        }
        config.is_enabled &= written.is_ok();
        if !self.policy.is_complete && config.on_denied == OnDenied::Drop {
            config.on_denied = OnDenied::Ordinary;
        }
        if self.config != Some(config) {
            let value = config.encode(CONFIG.read(&self.folder)?.generation.wrapping_add(1));
            // The cause of a pause cannot wait for the handover. TCP repeats what a policy drops meanwhile.
            CONFIG.write(&self.folder, value)?;
            if self.is_enabled && !config.is_enabled {
                self.adoption.wait();
                handover::around(
                    &self.folder,
                    |_, flow| flow.is_open(flows::now_seconds()),
                    || (),
                );
            }
            (self.config, self.is_enabled) = (Some(config), config.is_enabled);
        }
        written.map(drop)
    }

    /// Runs `switch`, which takes the pods with these veths off the fast path.
    fn hand_over<T>(&mut self, veths: &BTreeSet<u32>, switch: impl FnOnce(&mut Self) -> T) -> T {
        if veths.is_empty() {
            return switch(self);
        }
        self.adoption.wait();
        let folder = self.folder.clone();
        handover::around(
            &folder,
            |_, flow| flow.links.iter().any(|link| veths.contains(link)),
            || switch(self),
        )
    }

    /// Begins to take over the connections of pods that have become fast. `own`: the node's addresses.
    pub fn adopt(&mut self, own: impl Iterator<Item = IpAddr>) {
        let fast = self
            .pods
            .values()
            .filter(|pod| self.is_enabled && pod.mode() != PodMode::Ordinary);
        let fast = fast.map(|pod| (pod.address, pod.link)).collect();
        self.adoption.update(&self.folder, &fast, own);
    }

    /// Whether anything has changed. No pod ever points to a list that is not there.
    fn write_maps(&mut self, pods: &BTreeMap<IpAddr, Pod>, lists: &Lists) -> Result<bool, Error> {
        let pods = pods
            .iter()
            .map(|(address, pod)| (bpf::mapped(*address), pod.encode(*address)));
        let pods = pods.collect();
        let mut has_changed = self.policy.add(lists)?;
        has_changed |= self.pods.retain(&pods)?;
        has_changed |= self.pods.add(&pods)?;
        Ok(has_changed | self.policy.retain(lists)?)
    }

    /// One round of the upkeep. All flows are judged again, because a packet may have read its pod just before a change.
    pub fn keep_up(&mut self) {
        self.config = None;
        self.rounds += 1;
        self.adoption.next_round();
        if self.rounds % SWEEP_EVERY == 1 {
            let links = self.pods.values().map(|pod| pod.link);
            if let Err(reason) = flows::sweep(&self.folder, &links.collect()) {
                warn!(%reason, "cannot remove deleted pods' connections from DataPath V2's flow table; berth-agent retries by itself");
            }
        }
    }
}
