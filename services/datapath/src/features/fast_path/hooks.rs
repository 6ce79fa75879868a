//! Attaches the tc programs to links, and observes what else is set there.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use super::clsact;
use super::obstacles::{Observed, Role};
use super::tcx::{self, Tcx};
use crate::kernel::bpf::{Classifier, Object};
use crate::kernel::offloads::Offloads;
use crate::kernel::tc::{CLSACT, Side};
use crate::kernel::{ChangedLinks, Kernel, Link, setting};
use crate::{Error, Limit};

/// The chained plugin `bandwidth` runs after Berth's ADD, and a limit should hold from the first packet. So it gets this head start.
pub const HOOK_PODS_AFTER: Duration = Duration::from_secs(1);
/// By then the kubelet has given up a sandbox whose plugins still run.
const SANDBOX_TIMEOUT: Duration = Duration::from_secs(240);

#[derive(Debug)]
pub struct Hooks {
    from_pod: Classifier,
    from_link: Classifier,
    from_stack: Classifier,
    /// It owns the programs' descriptors.
    tcx: Tcx,
    /// By index: the links that pods use.
    roles: BTreeMap<u32, Role>,
    observed: BTreeMap<u32, Observed>,
    /// Why links are not among those observed.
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

    /// Whether the link has the programs, or a limit makes up for them.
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

    /// 0 = the node forwards nothing there.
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

    /// Starts the clock of a new pod's veth.
    pub fn note(&mut self, veth: u32) {
        self.first_seen.entry(veth).or_insert_with(Instant::now);
    }

    /// Before all else: an earlier release's program would take the new fast packets for the stack's, and end their flows.
    pub fn replace_egress_filters(&self, kernel: &mut Kernel) -> Result<(), Error> {
        for link in clsact::links(kernel)? {
            if !clsact::programs(kernel, link, Side::Egress)?.is_empty() {
                clsact::attach(kernel, link, Side::Egress, self.from_stack)?;
            }
        }
        Ok(())
    }

    /// Attaches what is missing, and observes the changed links again. `has_traffic` says whether the pod behind a veth has used its network.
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
            let own = qdiscs.iter().filter(|qdisc| qdisc.link == index);
            let mut seen = Observed {
                qdiscs: own.map(|qdisc| qdisc.kind.clone()).collect(),
                missing_offload: offloads.as_mut().and_then(|all| all.missing(index)),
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
                // Nobody needs it, or its pod has just gone.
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

    /// Whether the link has the programs now.
    fn attach_to(
        &mut self,
        kernel: &mut Kernel,
        seen: &Observed,
        role: Role,
        has_traffic: impl Fn() -> bool,
    ) -> Result<bool, Error> {
        let link = &seen.link;
        self.note(link.index);
        let age = self.first_seen[&link.index].elapsed();
        let has_clsact = seen.has_qdisc(CLSACT);
        let has_tcx = self.tcx.is_attached(link.index, role);
        let is_new_pod = role == Role::Pod && !has_clsact && !has_tcx;
        if !seen.is_ethernet() || is_new_pod && (age < HOOK_PODS_AFTER || seen.shaper().is_some()) {
            return Ok(false);
        }
        let ingress = self.program(role, Side::Ingress);
        match self.tcx.attach(link, role, Side::Ingress, ingress) {
            Ok(()) => {
                // An earlier release's. They go first, because `from_stack` must not see a packet twice.
                if has_clsact {
                    clsact::detach(kernel, link.index)?;
                }
                self.tcx.attach(link, role, Side::Egress, self.from_stack)?;
                return Ok(true);
            }
            Err(error) if has_tcx => return Err(error),
            Err(reason) => tracing::debug!(%reason, "cannot use tcx; using clsact"),
        }
        // `bandwidth` fails beside `clsact`. Containers start only after all plugins, so their traffic shows that it will not come.
        if seen.has_qdisc("ingress") || is_new_pod && age < SANDBOX_TIMEOUT && !has_traffic() {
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
            // For each program in the order in which they run: whether it is somebody else's.
            let mut is_foreign = Vec::new();
            if self.tcx.is_attached(seen.link.index, role) {
                let own = self.program(role, side).id;
                is_foreign.extend(tcx::programs(&seen.link, side)?.iter().map(|id| *id != own));
            }
            if seen.has_qdisc(CLSACT) || side == Side::Ingress && seen.has_qdisc("ingress") {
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

    /// This run's filters stay on links that no pod uses now. Those of an earlier run may read maps that nobody updates any more.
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

/// For IPv4 and IPv6.
fn forwarded_mtus(link: &Link, role: Role) -> [u32; 2] {
    // The node forwards nothing to or from an underlay: the tunnel's packets are its own.
    if role == Role::Underlay {
        return [link.mtu; 2];
    }
    let name = &link.name;
    let number = |path: &str| {
        setting(path)
            .and_then(|text| text.parse::<u32>().ok())
            .unwrap_or(0)
    };
    let mut mtus = [0; 2];
    // Other links that are down refuse fast packets by themselves.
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
