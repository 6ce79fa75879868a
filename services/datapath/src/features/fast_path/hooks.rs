//! Attaches the fast path's tc programs to interfaces, and records which other qdiscs, filters and
//! settings those interfaces have.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use super::clsact;
use super::obstacles::{Observed, Role};
use super::tcx::{self, Tcx};
use crate::kernel::bpf::{Classifier, Object};
use crate::kernel::offloads::Offloads;
use crate::kernel::tc::{QdiscKind, Side};
use crate::kernel::{ChangedLinks, Kernel, Link, read_sysctl};
use crate::{Error, Limit};

/// How long to wait before attaching the eBPF programs to a new pod's veth.
///
/// The chained CNI plugin `bandwidth` runs after Berth's ADD. The delay gives that plugin time to
/// install its rate limit, so that no packet bypasses the limit.
pub const HOOK_PODS_AFTER: Duration = Duration::from_secs(1);
/// The time after which the kubelet abandons a sandbox whose CNI plugins are still running. No
/// chained plugin will change the pod's veth after that.
const SANDBOX_TIMEOUT: Duration = Duration::from_secs(240);

/// The fast path's tc programs, and the state of the interfaces that they are attached to.
#[derive(Debug)]
pub struct Hooks {
    from_pod: Classifier,
    from_link: Classifier,
    from_stack: Classifier,
    /// Attaches the programs with tcx. It also owns the programs' file descriptors.
    tcx: Tcx,
    /// Maps the index of each interface that pods use to its role in the fast path.
    roles: BTreeMap<u32, Role>,
    observed: BTreeMap<u32, Observed>,
    /// Maps the index of each interface that could not be set up to the error message. These
    /// interfaces are missing from `observed`.
    refused: BTreeMap<u32, String>,
    first_seen: BTreeMap<u32, Instant>,
}

impl Hooks {
    pub fn load(mut object: Object, folder: &Path) -> Result<Self, Error> {
        Ok(Self {
            from_pod: object.classifier("from_pod")?,
            from_link: object.classifier("from_link")?,
            from_stack: object.classifier("from_stack")?,
            tcx: Tcx::new(object, folder),
            roles: BTreeMap::new(),
            observed: BTreeMap::new(),
            refused: BTreeMap::new(),
            first_seen: BTreeMap::new(),
        })
    }

    /// Returns true if the eBPF programs are attached to `link`, or if a [`Limit`] already keeps
    /// the affected traffic off the fast path.
    pub fn is_usable(&self, link: &Link) -> bool {
        let known = self
            .observed
            .get(&link.index)
            .zip(self.roles.get(&link.index));
        known.is_some_and(|(seen, role)| seen.is_ready(*role) || seen.limit(*role).is_some())
    }

    pub fn limits(&self) -> impl Iterator<Item = Limit> {
        self.roles
            .iter()
            .filter_map(|(link, role)| self.observed.get(link)?.limit(*role))
    }

    /// Returns the size of the largest packet that the node forwards through `link`, or 0 if it
    /// forwards nothing there.
    pub fn mtu(&self, link: &Link, is_ipv6: bool) -> u32 {
        self.observed
            .get(&link.index)
            .map_or(0, |seen| seen.mtus[usize::from(is_ipv6)])
    }

    pub fn observes_any(&self, changed: &ChangedLinks) -> bool {
        self.observed.keys().any(|link| changed.contains(*link))
    }

    pub fn problem(&self) -> Option<&str> {
        self.refused.values().next().map(String::as_str)
    }

    /// Records when a new pod's veth was first seen. The delay before attaching the eBPF programs
    /// counts from this time.
    pub fn record_first_seen(&mut self, veth: u32) {
        self.first_seen.entry(veth).or_insert_with(Instant::now);
    }

    /// Attaches the eBPF programs to the interfaces that lack them, and reads the settings of the
    /// `changed` interfaces again. `has_traffic` returns true if the pod behind a veth has used its
    /// network.
    pub fn attach(
        &mut self,
        kernel: &mut Kernel,
        links: &BTreeMap<u32, Role>,
        changed: &ChangedLinks,
        has_traffic: impl Fn(u32) -> bool,
    ) -> Result<(), Error> {
        let qdiscs = kernel.qdiscs()?;
        let mut offloads = Offloads::open();
        self.roles.clone_from(links);
        self.first_seen.retain(|index, _| links.contains_key(index));
        self.observed.retain(|index, _| links.contains_key(index));
        self.refused.clear();
        for (&index, &role) in links {
            if !changed.contains(index)
                && self.observed.get(&index).is_some_and(|seen| seen.has_hooks)
            {
                continue;
            }
            self.observed.remove(&index);
            let Some(link) = kernel.link_at(index)? else {
                continue;
            };
            let on_link = qdiscs.iter().filter(|qdisc| qdisc.link == index);
            let mut seen = Observed {
                qdiscs: on_link.map(|qdisc| qdisc.kind.clone()).collect(),
                missing_offload: offloads.as_mut().and_then(|all| all.missing_offload(index)),
                mtus: forwarded_mtus(&link, role),
                link,
                ..Observed::default()
            };
            let outcome = self
                .attach_to(kernel, &seen, role, || has_traffic(index))
                .and_then(|has_hooks| {
                    seen.has_hooks = has_hooks;
                    self.find_filters(kernel, &mut seen, role)
                });
            match outcome {
                Ok(()) => drop(self.observed.insert(index, seen)),
                // Ignore the error if the interface carries no fast-path traffic, or if it has just
                // been deleted with its pod.
                Err(_) if role == Role::Watched || kernel.link_at(index)?.is_none() => {}
                Err(error) => drop(
                    self.refused
                        .insert(index, format!("interface {}: {error}", seen.link.name)),
                ),
            }
        }
        Ok(())
    }

    fn program(&self, role: Role, side: Side) -> Classifier {
        match side {
            Side::Egress => self.from_stack,
            Side::Ingress if role == Role::Pod => self.from_pod,
            Side::Ingress => self.from_link,
        }
    }

    /// Attaches the eBPF programs to one interface if it is ready for them. Returns true if they
    /// are now attached.
    fn attach_to(
        &mut self,
        kernel: &mut Kernel,
        seen: &Observed,
        role: Role,
        has_traffic: impl Fn() -> bool,
    ) -> Result<bool, Error> {
        let link = &seen.link;
        self.record_first_seen(link.index);
        let age = self.first_seen[&link.index].elapsed();
        let has_clsact = seen.has_qdisc(&QdiscKind::Clsact);
        let has_tcx = self.tcx.is_attached(link.index, role);
        let is_new_pod = role == Role::Pod && !has_clsact && !has_tcx;
        if !seen.is_ethernet() || is_new_pod && (age < HOOK_PODS_AFTER || seen.shaper().is_some()) {
            return Ok(false);
        }
        let ingress = self.program(role, Side::Ingress);
        match self.tcx.attach(link, role, Side::Ingress, ingress) {
            Ok(()) => {
                // If an earlier attempt fell back to `clsact`, remove its filters before attaching
                // the egress program, because `from_stack` must not see a packet twice.
                if has_clsact {
                    clsact::detach(kernel, link.index)?;
                }
                self.tcx.attach(link, role, Side::Egress, self.from_stack)?;
                return Ok(true);
            }
            Err(error) if has_tcx => return Err(error),
            Err(reason) => tracing::debug!(%reason, "cannot use tcx; using clsact"),
        }
        // Without tcx we need the `clsact` qdisc, but the `bandwidth` CNI plugin fails if that
        // qdisc exists. So wait until a new pod has traffic. Containers start only after all CNI
        // plugins have run, so traffic proves that `bandwidth` has had its turn.
        if seen.has_qdisc(&QdiscKind::Ingress)
            || is_new_pod && age < SANDBOX_TIMEOUT && !has_traffic()
        {
            return Ok(false);
        }
        if !has_clsact {
            kernel.add_clsact(link.index)?;
        }
        clsact::attach(kernel, link.index, Side::Egress, self.from_stack)?;
        clsact::attach(kernel, link.index, Side::Ingress, ingress)?;
        Ok(true)
    }

    fn find_filters(
        &self,
        kernel: &mut Kernel,
        seen: &mut Observed,
        role: Role,
    ) -> Result<(), Error> {
        for side in Side::BOTH {
            // One element for each attached program, in execution order. It is true if the program
            // is not Berth's.
            let mut is_foreign = Vec::new();
            if self.tcx.is_attached(seen.link.index, role) {
                let own = self.program(role, side).id;
                is_foreign.extend(tcx::programs(&seen.link, side)?.iter().map(|id| *id != own));
            }
            if seen.has_qdisc(&QdiscKind::Clsact)
                || side == Side::Ingress && seen.has_qdisc(&QdiscKind::Ingress)
            {
                is_foreign.extend(
                    kernel
                        .filters(seen.link.index, side)?
                        .iter()
                        .map(|filter| filter.own_program.is_none()),
                );
            }
            match side {
                Side::Ingress => seen.has_ingress_filter = is_foreign.contains(&true),
                Side::Egress => {
                    seen.has_egress_filter = is_foreign.contains(&true);
                    seen.is_preceded = is_foreign.first() == Some(&true);
                }
            }
        }
        Ok(())
    }

    /// Detaches outdated eBPF programs from interfaces that no pod uses any more.
    ///
    /// A tc filter that an earlier agent process added is removed, because it may read maps that
    /// are no longer updated. A filter that this process added may stay.
    pub fn remove_outdated(&self, kernel: &mut Kernel) -> Result<(), Error> {
        self.tcx.retain(&self.roles);
        let current = [self.from_pod.id, self.from_link.id];
        for link in clsact::links(kernel)? {
            if !self.observed.contains_key(&link)
                && clsact::programs(kernel, link, Side::Ingress)?
                    .iter()
                    .any(|id| !current.contains(id))
            {
                clsact::remove(kernel, link)?;
            }
        }
        Ok(())
    }
}

/// Returns the size of the largest IPv4 and IPv6 packet, in that order, that the node forwards
/// through `link`. A value of 0 means that the node does not forward that family.
fn forwarded_mtus(link: &Link, role: Role) -> [u32; 2] {
    // The forwarding sysctls do not matter for an interface that carries only VXLAN. The node sends
    // and receives the tunnel's packets itself, and does not forward them.
    if role == Role::Underlay {
        return [link.mtu; 2];
    }
    let name = &link.name;
    let number = |path: &str| {
        read_sysctl(path)
            .and_then(|text| text.parse::<u32>().ok())
            .unwrap_or(0)
    };
    let mut mtus = [0; 2];
    // Return 0 for a pod's veth that is down. Other interfaces need no such check, because they
    // reject fast-path packets by themselves while they are down.
    if role == Role::Pod && !link.is_up {
        return mtus;
    }
    if number(&format!("ipv4/conf/{name}/forwarding")) != 0 {
        mtus[0] = link.mtu;
    }
    if number("ipv6/conf/all/forwarding") != 0
        && number(&format!("ipv6/conf/{name}/disable_ipv6")) == 0
    {
        mtus[1] = number(&format!("ipv6/conf/{name}/mtu"));
    }
    mtus
}
