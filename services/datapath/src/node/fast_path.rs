//! Keeps the eBPF programs and maps of the fast path (DataPath V2) in sync with the node's pods and
//! their NetworkPolicies.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;

use ipnet::IpNet;
use tracing::{info, warn};

use super::Node;
use crate::features::fast_path::limits::{Source, Traffic};
use crate::features::fast_path::steering::tunnel::HEADERS_BYTES;
use crate::features::fast_path::{self, Config, FastPath, Lists, OnDenied, Pod, PodMode, Role};
use crate::kernel::{ChangedLinks, Kernel, Link};
use crate::model::attachment::{Address, Attachment, Mode};
use crate::pods::plan::NodeLinks;
use crate::{DEVICE, Error, PolicyMode, Problem, Request};

/// The state of the node's eBPF fast path.
#[derive(Debug, Default)]
pub struct State {
    /// The loaded programs and maps. It is `None` if the fast path is disabled or could not be
    /// loaded.
    loaded: Option<FastPath>,
    /// The overlay's VXLAN device.
    device: Option<Link>,
    /// The error that currently makes packets use ordinary kernel routing.
    error: Option<String>,
    /// True once the servers have told this agent process which static addresses the node still
    /// holds.
    pub is_confirmed: bool,
}

impl Node {
    /// Loads the fast path, replacing the programs of an earlier agent process. If the fast path is
    /// disabled or the kernel rejects it, removes those programs instead.
    pub fn start_fast_path(&mut self, bpf_dir: &Path) {
        if self.settings.bpf_dir.is_none() {
            return log_removal(fast_path::remove(bpf_dir));
        }
        match FastPath::load(bpf_dir) {
            Ok(loaded) => self.fast_path.loaded = Some(loaded),
            Err(error) => {
                self.fast_path.error = Some(error.to_string());
                return log_removal(fast_path::remove_forwarding(bpf_dir));
            }
        }
        self.filters.policies.trust_fast_path();
        let attached = Kernel::open().and_then(|mut kernel| self.attach_all_programs(&mut kernel));
        if let Err(reason) = attached {
            warn!(%reason, "cannot attach the eBPF programs of DataPath V2; retrying");
        }
    }

    /// Returns true if the fast path's eBPF programs are loaded.
    pub fn has_fast_path(&self) -> bool {
        self.fast_path.loaded.is_some()
    }

    /// Returns the reason why some or all traffic uses ordinary kernel routing although the fast
    /// path is enabled.
    pub fn fast_path_problem(&self) -> Option<Problem> {
        let State { loaded, error, .. } = &self.fast_path;
        let of_hooks = loaded.as_ref().and_then(|loaded| loaded.hooks.problem());
        let fault = error
            .as_deref()
            .or(of_hooks)
            .map(crate::features::fast_path::steering::fallback);
        fault.or_else(|| self.limits.problem())
    }

    /// Moves new pods to the fast path once they are older than
    /// [`HOOK_PODS_AFTER`](crate::HOOK_PODS_AFTER).
    pub fn hook_new_pods(&mut self) -> Result<(), Error> {
        self.attach_programs(&mut Kernel::open()?, &ChangedLinks::default())?;
        self.write_fast_path()
    }

    /// Reads the settings of the `changed` interfaces again, and updates the fast path so that it
    /// does not bypass them.
    pub fn observe_links(&mut self, changed: &ChangedLinks) -> Result<(), Error> {
        let mut loaded = self.fast_path.loaded.iter();
        if !loaded.any(|loaded| loaded.hooks.observes_any(changed)) {
            return Ok(());
        }
        let hooked = self.attach_programs(&mut Kernel::open()?, changed);
        self.write_fast_path().and(hooked)
    }

    pub(super) fn repair_fast_path(&mut self, kernel: &mut Kernel) -> Result<(), Error> {
        self.fast_path
            .loaded
            .iter_mut()
            .for_each(FastPath::run_maintenance);
        let hooked = self.attach_all_programs(kernel);
        self.write_fast_path().and(hooked)
    }

    fn attach_all_programs(&mut self, kernel: &mut Kernel) -> Result<(), Error> {
        self.attach_programs(kernel, &ChangedLinks::all())?;
        self.fast_path
            .loaded
            .iter()
            .try_for_each(|loaded| loaded.hooks.remove_outdated(kernel))
    }

    fn attach_programs(
        &mut self,
        kernel: &mut Kernel,
        changed: &ChangedLinks,
    ) -> Result<(), Error> {
        if self.has_fast_path() && self.settings.overlay.is_some() {
            self.fast_path.device = kernel.link(DEVICE)?;
        }
        let roles = self.link_roles();
        let Some(loaded) = &mut self.fast_path.loaded else {
            return Ok(());
        };
        let attached = loaded.hooks.attach(kernel, &roles, changed, |index| {
            let found = self
                .links
                .iter()
                .find(|(_, links)| links.veth.iter().any(|veth| veth.index == index));
            found
                .and_then(|(owner, _)| self.attachments.get(owner))
                .is_some_and(has_traffic)
        });
        let vxlan = self
            .fast_path
            .device
            .as_ref()
            .and_then(|device| device.vxlan);
        let skips_driver = vxlan.is_some_and(|vxlan| vxlan.local.is_ipv4());
        let limits = loaded
            .hooks
            .limits()
            .filter(|limit| skips_driver || limit.traffic != Traffic::Tunnel);
        self.limits.set(Source::Links, limits.collect());
        attached
    }

    fn link_roles(&self) -> BTreeMap<u32, Role> {
        let mut roles = BTreeMap::new();
        let mut add = |link: &Link, role: Role| {
            let known = roles.entry(link.index).or_insert(role);
            *known = role.max(*known);
        };
        for request in self.requests() {
            if let Some(links) = self.links.get(&request.owner)
                && let Some((veth, out)) = veth_and_outgoing_link(request.mode, links)
            {
                add(veth, Role::Pod);
                if self.is_always_tunnelled(request.mode) {
                    add(out, Role::Underlay);
                } else {
                    add(out, Role::Outside);
                }
                self.fast_path
                    .device
                    .iter()
                    .for_each(|device| add(device, Role::Device));
                links
                    .uplink
                    .iter()
                    .for_each(|uplink| add(uplink, Role::Watched));
            }
        }
        roles
    }

    /// Writes the current pods, policy rules and restrictions to the fast path's eBPF maps. This
    /// runs after every change to a pod or to its rules.
    pub(super) fn write_fast_path(&mut self) -> Result<(), Error> {
        let Some(mut loaded) = self.fast_path.loaded.take() else {
            return Ok(());
        };
        self.check_steering_of_new_traffic(self.fast_path.device.clone());
        let exceptions = self.apply_foreign_rules(self.fast_path.device.clone());
        let mut pods = BTreeMap::new();
        let mut lists = Lists::default();
        for attachment in self.attachments() {
            let mut pod = self.fast_pod(&mut loaded, attachment, &mut lists);
            if exceptions.is_none()
                && !attachment
                    .request
                    .ips()
                    .all(|address| loaded.is_fast(address, pod.link))
            {
                pod.mode = PodMode::Ordinary;
            }
            for address in &attachment.request.addresses {
                let mtu = self.fast_mtu(&loaded, attachment, address.address);
                pods.insert(
                    address.address.addr(),
                    Pod {
                        mtu,
                        ..with_address(&pod, address)
                    },
                );
            }
        }
        let mut config = self.fast_config();
        if exceptions.is_none() && !loaded.writes_tunnel() {
            config.tunnel_source = None;
        }
        let written = loaded.write(config, &pods, &lists, exceptions.as_ref());
        loaded.adopt(self.addresses.iter().map(|(_, own)| own.addr()));
        self.fast_path.loaded = Some(loaded);
        self.fast_path.error = written.as_ref().err().map(Error::to_string);
        written
    }

    fn fast_config(&self) -> Config {
        let device = self.fast_path.device.clone().unwrap_or_default();
        Config {
            // Disable the fast path while the record of any pod is lost. That pod would be missing
            // from the eBPF maps, so the programs would mistake it for a pod on another node.
            is_enabled: !self.has_unrecorded
                && self.knows_the_kernels_rules()
                && !self.limits.has(Traffic::Node),
            on_denied: match self.settings.policy {
                Some(PolicyMode::Audit) => OnDenied::Pass,
                _ => OnDenied::Drop,
            },
            device: device.index,
            device_mac: device.mac,
            tunnel_source: device.vxlan.and_then(|vxlan| match vxlan.local {
                IpAddr::V4(local) if !self.limits.has(Traffic::Tunnel) => Some(local),
                _ => None,
            }),
            tunnel_port: device.vxlan.map_or(0, |vxlan| vxlan.port),
        }
    }

    fn fast_pod(&self, loaded: &mut FastPath, attachment: &Attachment, lists: &mut Lists) -> Pod {
        let request = &attachment.request;
        let container = &request.owner.container_id;
        let is_sibling = |other: &&Request| other.owner.container_id == *container;
        let mut pod = Pod {
            name: request.pod.clone(),
            is_only_link: self.requests().filter(is_sibling).count() == 1,
            ..Pod::default()
        };
        let links = self.links.get(&request.owner);
        let Some((veth, out)) = links.and_then(|links| veth_and_outgoing_link(request.mode, links))
        else {
            return pod;
        };
        loaded.hooks.record_first_seen(veth.index);
        let device = self
            .fast_path
            .device
            .as_ref()
            .filter(|_| request.mode == Mode::Overlay);
        let used = || [veth, out].into_iter().chain(device);
        pod.link = veth.index;
        pod.link_mac = veth.mac;
        pod.out = out.index;
        if self.settings.policy.is_some() {
            let policies = &self.filters.policies;
            let isolation = policies.link(attachment, String::new()).isolation;
            pod.ingress = lists.add(policies, isolation.ingress);
            pod.egress = lists.add(policies, isolation.egress);
        }
        let is_held = if request.is_static && !self.fast_path.is_confirmed {
            // The servers have not yet confirmed that this node still has the static address. An
            // earlier agent process may have withdrawn it. So keep the pod on the fast path only if
            // it is already there.
            request
                .ips()
                .all(|address| loaded.is_fast(address, veth.index))
        } else {
            !self.withdrawn.contains(&request.owner)
        };
        let is_limited = request.ips().any(|address| self.limits.has_pod(address))
            || used().any(|link| self.limits.has(Traffic::Link(link.index)));
        if is_held && !is_limited && used().all(|link| loaded.hooks.is_usable(link)) {
            pod.mode = self.fast_mode(attachment);
        }
        pod
    }

    /// Returns the size of the largest packet that the fast path forwards for a pod's address.
    /// Larger packets go through the kernel's network stack, which fragments or rejects them as
    /// usual.
    fn fast_mtu(&self, loaded: &FastPath, attachment: &Attachment, address: IpNet) -> u32 {
        let mode = attachment.request.mode;
        let Some((veth, out)) = self
            .links
            .get(&attachment.request.owner)
            .and_then(|links| veth_and_outgoing_link(mode, links))
        else {
            return 0;
        };
        let mtu_of = |link: &Link| loaded.hooks.mtu(link, address.addr().is_ipv6());
        let outside = match &self.fast_path.device {
            Some(device) if mode == Mode::Overlay => {
                mtu_of(device).min(mtu_of(out).saturating_sub(HEADERS_BYTES))
            }
            _ => mtu_of(out),
        };
        let of_routes = self.steering.found.mtus.get(&address.trunc()).copied();
        [mtu_of(veth), outside]
            .into_iter()
            .chain(of_routes)
            .fold(attachment.mtu, u32::min)
    }

    fn fast_mode(&self, attachment: &Attachment) -> PodMode {
        let has_gateways = attachment
            .request
            .addresses
            .iter()
            .all(|own| own.gateway.is_some());
        match attachment.request.mode {
            // An overlay pod can use the fast path only if this node has the overlay enabled.
            // Otherwise the eBPF map of routes is not kept up to date.
            Mode::Overlay if self.settings.overlay.is_some() => PodMode::Overlay,
            Mode::Routed => PodMode::Routed,
            Mode::Shared(_) if has_gateways => PodMode::Shared,
            _ => PodMode::Ordinary,
        }
    }
}

fn with_address(pod: &Pod, address: &Address) -> Pod {
    Pod {
        gateway: address.gateway,
        subnet: address.address.trunc(),
        ..pod.clone()
    }
}

/// Returns the pod's veth and the interface through which its packets leave the node. Returns
/// `None` if the pod's packets bypass the node's network stack.
pub(super) fn veth_and_outgoing_link(mode: Mode, links: &NodeLinks) -> Option<(&Link, &Link)> {
    let out = match mode {
        Mode::Routed | Mode::Overlay => &links.uplink,
        Mode::Shared(_) => &links.eni,
        Mode::Ipvlan(_) | Mode::Exclusive(_) | Mode::Trunk { .. } => return None,
    };
    links.veth.as_ref().zip(out.as_ref())
}

/// Returns true if the pod has sent or received any TCP or UDP packet.
fn has_traffic(pod: &Attachment) -> bool {
    let read = || std::fs::read_to_string("/proc/thread-self/net/snmp");
    let Some(Ok(Ok(text))) = pod.namespace().map(|namespace| namespace.run(read)) else {
        return false;
    };
    // In `/proc/net/snmp`, each line of counter names is followed by a line of their values.
    let words = |first| {
        text.lines()
            .skip(first)
            .step_by(2)
            .flat_map(str::split_whitespace)
    };
    let counters = ["InSegs", "OutSegs", "InDatagrams", "OutDatagrams"];
    words(0)
        .zip(words(1))
        .any(|(name, value)| counters.contains(&name) && value != "0")
}

fn log_removal(outcome: Result<bool, Error>) {
    match outcome {
        Ok(false) => {}
        Ok(true) => info!("removed the DataPath V2 programs and maps of an earlier run"),
        Err(reason) => {
            warn!(%reason, "cannot remove the DataPath V2 programs and maps of an earlier run; run `berth-agent --remove-data-path` as \
                root, or reboot the node")
        }
    }
}
