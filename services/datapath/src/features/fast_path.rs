//! The eBPF fast path (DataPath V2). This module keeps the tc programs from `bpf/forward.c`
//! attached, and keeps their maps up to date. All methods block.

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
pub mod samples;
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
use crate::kernel::Kernel;
use crate::kernel::bpf::{self, Object};
use crate::model::error::{During, Error};
use adoption::Adoption;
use hooks::Hooks;
use layout::{BlockKey, CONFIG, EXCEPTIONS, PODS, PodValue, RECENT, UDP_LEASES};
use mirror::Mirror;
use policy::PolicyMaps;

/// The subdirectories of `--bpf-dir` in which Berth pins its eBPF objects. Berth does not touch any
/// other subdirectory.
const FOLDERS: [&str; 2] = ["forward", "services"];
/// How often stale flows are removed from the eBPF maps: once in this many calls to
/// `run_maintenance`.
const SWEEP_EVERY: u32 = 12;

static OBJECT: &[u8] = aya::include_bytes_aligned!("../../bpf/forward.o");

/// The loaded eBPF forwarding programs and their maps.
#[derive(Debug)]
pub struct FastPath {
    folder: PathBuf,
    pub hooks: Hooks,
    pods: Mirror<Ipv6Addr, PodValue>,
    policy: PolicyMaps,
    exceptions: Mirror<BlockKey, u32>,
    /// The configuration that was last written to the eBPF map.
    ///
    /// Setting this to `None` forces the next write. Each write increments a generation number,
    /// which makes the eBPF programs check every flow again.
    config: Option<Config>,
    /// True if the fast path is currently switched on in the eBPF map `config`.
    is_enabled: bool,
    adoption: Adoption,
    rounds: u32,
}

pub fn folder(bpf_dir: &Path) -> PathBuf {
    bpf_dir.join(FOLDERS[0])
}

/// Removes the UDP and ping flows from the fast path, so that the next packet of each flow passes
/// through netfilter. Call this after the node's netfilter rules have changed.
pub fn resample(bpf_dir: &Path) -> Result<(), Error> {
    flows::end_datagrams(&folder(bpf_dir))
}

/// Removes all of DataPath V2 from the calling thread's network namespace, including its pinned
/// eBPF objects. Returns true if there was anything to remove.
pub fn remove(bpf_dir: &Path) -> Result<bool, Error> {
    let mut was_there = remove_forwarding(bpf_dir)?;
    was_there |= remove_pins(&bpf_dir.join(FOLDERS[1]))?;
    // Also remove the `owner` entry, in which `berth-operator prepare-node` records who owns the
    // pinned objects.
    was_there |=
        bpf::is_on_bpf_file_system(bpf_dir) && fs::remove_file(bpf_dir.join("owner")).is_ok();
    // Try to remove the directory itself. This fails harmlessly if it is a mount point or contains
    // another program's pinned objects.
    if was_there {
        drop(fs::remove_dir(bpf_dir));
    }
    Ok(was_there)
}

/// Removes DataPath V2's forwarding programs and their pinned maps, but keeps the programs that
/// translate Service addresses. Returns true if there was anything to remove.
pub fn remove_forwarding(bpf_dir: &Path) -> Result<bool, Error> {
    let folder = folder(bpf_dir);
    // Switch the programs off before detaching them, so that both directions of a flow leave the
    // fast path at the same moment. Skip this if the `config` map does not exist.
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

fn load_object(folder: &Path) -> Result<Object, Error> {
    // Treat an eBPF helper function as missing only if the kernel says so. If the query itself
    // fails, carry on, because loading the programs will then report the real cause.
    let lacks =
        |helper| is_helper_supported(ProgramType::SchedClassifier, helper).is_ok_and(|has| !has);
    bpf::allow_locked_memory();
    if lacks(BpfHelper::BPF_FUNC_redirect_neigh) {
        return Err(Error::Config(
            "the kernel lacks the eBPF function bpf_redirect_neigh; use Linux 5.10 or later".into(),
        ));
    }
    let has_coarse_clock = !lacks(BpfHelper::BPF_FUNC_ktime_get_coarse_ns);
    // Only newer kernels include packets that are redirected to a veth's peer in the interface
    // statistics. This cannot be probed, so check the kernel version.
    let counts_peer_redirects =
        KernelVersion::current().is_ok_and(|own| own >= KernelVersion::new(6, 7, 0));
    let constants = [
        ("has_coarse_clock", u32::from(has_coarse_clock)),
        ("counts_peer_redirects", u32::from(counts_peer_redirects)),
    ];
    // An LRU map keeps up to 128 free entries in reserve for each CPU, so enlarge these maps by
    // that amount.
    let spare = 128 * nr_cpus().unwrap_or(256) as u32;
    let sizes = [
        (RECENT.name, 16_384 + spare),
        (UDP_LEASES.name, 8_192 + spare),
    ];
    Object::load(OBJECT, folder, &constants, &sizes)
}

impl FastPath {
    /// Loads the eBPF programs, but does not attach them yet. Maps pinned by an earlier agent
    /// process are reused with their contents.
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

    /// Returns true if the eBPF map `pods` lists `address` as a pod that uses the fast path on the
    /// veth with index `link`.
    pub fn is_fast(&self, address: IpAddr, link: u32) -> bool {
        let known = self.pods.get(&bpf::mapped(address));
        known.is_some_and(|pod| pod.link == link && pod.mode() != PodMode::Ordinary)
    }

    /// Returns true if the eBPF programs are currently configured to add VXLAN headers themselves.
    pub fn writes_tunnel(&self) -> bool {
        CONFIG
            .read(&self.folder)
            .is_ok_and(|config| config.tunnel_source != [0; 4])
    }

    /// Writes the configuration, pods, policy rules and exceptions to the eBPF maps. If
    /// `exceptions` is `None`, the current exceptions are kept.
    ///
    /// If a write fails, the fast path is switched off and all packets use ordinary kernel routing,
    /// because an outdated map could allow forbidden traffic.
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
            // Write the configuration first, and only then hand open connections over to conntrack.
            // Whatever causes the fast path to be switched off is too urgent to wait for the
            // handover. A policy may drop some packets in between, but TCP retransmits them.
            CONFIG.write(&self.folder, value)?;
            if self.is_enabled && !config.is_enabled {
                self.adoption.wait();
                handover::around(
                    &self.folder,
                    |_, flow| flow.is_open(flows::now_seconds()),
                    || (),
                );
            }
            self.config = Some(config);
            self.is_enabled = config.is_enabled;
        }
        written.map(drop)
    }

    /// Runs `switch`, which takes some pods off the fast path. Also creates conntrack entries for
    /// the connections of those pods. `veths` holds the interface indexes of the pods' veths.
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

    /// Starts moving existing connections to the fast path, for pods that have recently been put on
    /// it. `own` lists the node's addresses, whose connections are skipped.
    pub fn adopt(&mut self, own: impl Iterator<Item = IpAddr>) {
        let fast = self
            .pods
            .values()
            .filter(|pod| self.is_enabled && pod.mode() != PodMode::Ordinary)
            .map(|pod| (pod.address, pod.link))
            .collect();
        self.adoption.update(&self.folder, &fast, own);
    }

    /// Writes the pods and their policy rule lists to the eBPF maps, and returns true if anything
    /// changed. New lists are added first and old lists are removed last, so that a pod never
    /// refers to a missing list.
    fn write_maps(&mut self, pods: &BTreeMap<IpAddr, Pod>, lists: &Lists) -> Result<bool, Error> {
        let pods = pods
            .iter()
            .map(|(address, pod)| (bpf::mapped(*address), pod.encode(*address)))
            .collect();
        let mut has_changed = self.policy.add(lists)?;
        has_changed |= self.pods.retain(&pods)?;
        has_changed |= self.pods.add(&pods)?;
        Ok(has_changed | self.policy.retain(lists)?)
    }

    /// Runs one round of periodic maintenance, which now and then removes stale flows.
    ///
    /// It also makes the eBPF programs check all flows again after the next write. This covers a
    /// race: a program may have approved a flow using a pod's map entry just before that entry
    /// changed.
    pub fn run_maintenance(&mut self) {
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
