//! Source-based routing for subnets that Berth announces by ARP, ND or BGP. Packets from such a
//! subnet leave through the same router that delivers traffic to the subnet.

mod input;
mod liveness;
mod marks;
mod plan;
mod problems;
mod routers;
mod routing;
mod tables;

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::{Duration, Instant};

use crate::features::announce::Interface;
use crate::host::uplink::is_strict;
use crate::kernel::nftables::ManagedTable;
use crate::kernel::reachability::Neighbour;
use crate::kernel::{ChangedLinks, Kernel, Protocol, link_sysctl};
use crate::{Announce, Error, Host, Problem, Settings};
pub use input::{BgpRouter, Input, SessionState};
use liveness::Liveness;
use plan::Plan;
pub use problems::WARNINGS;
use routers::Candidates;
use routing::Routing;
pub(crate) use tables::{Tables, retain};

/// The interval between checks of the routers. Polling is necessary because the kernel sends no
/// notification when a router stops responding.
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// The shorter interval between checks that applies while a router's ARP or ND reply is
/// outstanding.
const CHECK_AWAITING_REPLY_EVERY: Duration = Duration::from_secs(1);
/// How long one reconciliation waits for routers to reply to ARP or ND probes. A later reply is
/// picked up by the next reconciliation.
const PROBE_TIMEOUT: Duration = Duration::from_millis(50);
/// How often to read the kernel's neighbour table while waiting for routers to reply.
const PROBE_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Maintains the source-based routes of announced subnets in the calling thread's network
/// namespace.
#[derive(Debug, Default)]
pub struct SourceRoutes {
    liveness: Liveness,
    marks: ManagedTable,
    /// The indexes of all interfaces on which a router has been probed. An interface that is down
    /// has no router, but stays in this set because it must still be watched.
    links: BTreeSet<u32>,
    depends_on_pods: bool,
}

impl SourceRoutes {
    /// Probes the routers, and updates the kernel's source-based routes and rules to match. Returns
    /// the problems to report to an administrator. This call blocks.
    pub fn reconcile(
        &mut self,
        host: &Host,
        settings: &Settings,
        input: &Input,
    ) -> Result<Vec<Problem>, Error> {
        if input.subnets.is_empty() {
            *self = Self::default();
            return remove().map(|()| Vec::new());
        }
        let kernel = &mut Kernel::open_as(Protocol::Announce)?;
        let routing = Routing::read(host, kernel, settings)?;
        let present = Tables::read(kernel)?;
        let is_pod_network = settings.overlay.is_some() || !settings.pod_cidrs.is_empty();
        self.depends_on_pods = !is_pod_network;
        let mut all = Vec::new();
        for (&subnet, outside) in &input.subnets {
            if !is_pod_network && routing.pods_in(subnet).next().is_none() {
                continue;
            }
            let link = if outside.announce == Announce::Link {
                // Skip the subnet if its interface is missing or down. That problem is already
                // reported by the module `announce`.
                let found = Interface::for_subnet(settings, &input.subnets, subnet);
                let Some(link) = found.ok().filter(Interface::is_up) else {
                    continue;
                };
                Some(link.index())
            } else {
                None
            };
            all.push(Candidates::new(
                subnet,
                outside,
                link,
                &input.peers,
                &routing,
            ));
        }
        self.probe_routers(kernel, &all, &routing, &present);
        let mut plans = Vec::new();
        for candidates in &all {
            let routers = candidates.choose(&self.liveness, &present.routers(candidates.subnet));
            if !routers.is_empty() {
                self.depends_on_pods |= routing.has_address_in(candidates.subnet);
                plans.push(Plan::new(
                    candidates.subnet,
                    candidates.outside,
                    routers,
                    input,
                    &routing,
                ));
            }
        }
        loosen_filters(kernel, &plans, &routing)?;
        self.marks.repair(marks::table(&plans, &routing))?;
        present.write(kernel, &plans)?;
        let mut found = Vec::new();
        for candidates in &all {
            let plan = plans.iter().find(|plan| plan.subnet == candidates.subnet);
            found.extend(problems::check_outgoing_route(
                kernel,
                candidates,
                plan,
                &self.liveness,
                &routing,
            ));
        }
        found.extend(problems::check_foreign_rules(
            host, kernel, input, &routing,
        )?);
        Ok(found)
    }

    /// Returns how long to wait before the next call to `reconcile` if nothing changes in the
    /// meantime.
    pub fn pause(&self) -> Duration {
        if self.liveness.is_awaiting_reply() {
            CHECK_AWAITING_REPLY_EVERY
        } else {
            CHECK_EVERY
        }
    }

    /// Returns true if `reconcile` must run again whenever a pod starts or stops.
    pub fn depends_on_pods(&self) -> bool {
        self.depends_on_pods
    }

    /// Returns true if any of the `changed` interfaces is used to reach a router. `reconcile` must
    /// then run again, because the kernel deletes routes when their interface goes down.
    pub fn uses_any(&self, changed: &ChangedLinks) -> bool {
        self.links.iter().any(|link| changed.contains(*link))
    }

    fn probe_routers(
        &mut self,
        kernel: &mut Kernel,
        all: &[Candidates<'_>],
        routing: &Routing,
        present: &Tables,
    ) {
        let now = Instant::now();
        let mut carries_pods = BTreeMap::<Neighbour, bool>::new();
        for candidates in all {
            for router in candidates.neighbours() {
                *carries_pods.entry(router).or_default() |=
                    routing.pods_in(candidates.subnet).next().is_some();
            }
        }
        let in_use = all
            .iter()
            .flat_map(|candidates| present.routers(candidates.subnet));
        self.liveness
            .watch(carries_pods.keys().copied(), &in_use.collect());
        self.links
            .extend(carries_pods.keys().map(|router| router.link));
        let mut asked = Vec::new();
        for (router, carries_pods) in carries_pods {
            let entry = kernel.reachability(router);
            self.liveness
                .record_entry(router, entry.is_confirmed(), entry.mac, now);
            // Always probe a router whose neighbour entry is unconfirmed. If the entry is
            // confirmed, probe periodically, but only if this node has pods that use the router.
            // Other nodes rely on the kernel's slower timers, so that a large cluster does not
            // flood its router.
            if !entry.is_confirmed() || carries_pods && self.liveness.is_probe_due(router, now) {
                kernel.solicit(router);
                self.liveness.record_probe(router, now);
                asked.push(router);
            }
        }
        while !asked.is_empty() && now.elapsed() < PROBE_TIMEOUT {
            thread::sleep(PROBE_POLL_INTERVAL);
            asked.retain(|&router| {
                let entry = kernel.reachability(router);
                self.liveness
                    .record_entry(router, entry.is_confirmed(), entry.mac, now);
                !entry.is_confirmed()
            });
        }
    }
}

/// Removes all source-based routes and routing rules.
pub fn remove() -> Result<(), Error> {
    retain(&BTreeSet::new())
}

/// Switches reverse-path filtering from strict to loose mode if an IPv4 subnet's traffic uses
/// several interfaces.
///
/// A request to a NodePort can then arrive on one interface, while the route back from the pod
/// points to another. Strict mode would drop that request.
fn loosen_filters(kernel: &mut Kernel, plans: &[Plan<'_>], routing: &Routing) -> Result<(), Error> {
    for plan in plans
        .iter()
        .filter(|plan| plan.subnet.addr().is_ipv4() && plan.lans.len() > 1)
    {
        for link in plan.lans.iter().filter_map(|link| routing.names.get(link)) {
            if is_strict(link) {
                kernel.add(&link_sysctl("ipv4/conf", link, "rp_filter", "2"))?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
