//! Routes by source: packets from an announced address leave by the router through which it is reached.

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
use crate::kernel::{ChangedLinks, Kernel, Protocol, set};
use crate::{Announce, Error, Host, Problem, Settings};
pub use input::{BgpRouter, Input, SessionState};
use liveness::Liveness;
use plan::Plan;
pub use problems::WARNINGS;
use routers::Candidates;
use routing::Routing;
pub(crate) use tables::{Tables, retain};

/// No event tells of a silent router.
const CHECK_EVERY: Duration = Duration::from_secs(5);
const CHECK_IN_DOUBT_EVERY: Duration = Duration::from_secs(1);
/// A later answer counts in the next round.
const ANSWERED_WITHIN: Duration = Duration::from_millis(50);
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// Keeps the routes by source of the calling thread's namespace.
#[derive(Debug, Default)]
pub struct SourceRoutes {
    liveness: Liveness,
    marks: ManagedTable,
    /// All on which it has looked for a router. A link that is down has none, but must still be watched.
    links: BTreeSet<u32>,
    follows_pods: bool,
}

impl SourceRoutes {
    /// One round. Returns what an administrator should know. Blocks.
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
        self.follows_pods = !is_pod_network;
        let mut all = Vec::new();
        for (&subnet, outside) in &input.subnets {
            if !is_pod_network && routing.pods_in(subnet).next().is_none() {
                continue;
            }
            let link = if outside.announce == Announce::Link {
                // The announcer reports a missing link.
                let found = Interface::of_subnet(settings, &input.subnets, subnet);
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
        self.ask_routers(kernel, &all, &routing, &present);
        let mut plans = Vec::new();
        for one in &all {
            let routers = one.choose(&self.liveness, &present.routers(one.subnet));
            if !routers.is_empty() {
                self.follows_pods |= routing.has_address_in(one.subnet);
                plans.push(Plan::new(one.subnet, one.outside, routers, input, &routing));
            }
        }
        loosen_filters(kernel, &plans, &routing)?;
        self.marks.repair(marks::table(&plans, &routing))?;
        present.write(kernel, &plans)?;
        let mut found = Vec::new();
        for one in &all {
            let plan = plans.iter().find(|plan| plan.subnet == one.subnet);
            found.extend(problems::of_way_out(
                kernel,
                one,
                plan,
                &self.liveness,
                &routing,
            ));
        }
        found.extend(problems::of_foreign_rules(host, kernel, input, &routing)?);
        Ok(found)
    }

    /// Until the next round, if nothing changes.
    pub fn pause(&self) -> Duration {
        if self.liveness.is_in_doubt() {
            CHECK_IN_DOUBT_EVERY
        } else {
            CHECK_EVERY
        }
    }

    /// Whether a pod's start or end needs a round.
    pub fn follows_pods(&self) -> bool {
        self.follows_pods
    }

    /// Whether a change of these links needs a round, because routes go with their link.
    pub fn uses_any(&self, changed: &ChangedLinks) -> bool {
        self.links.iter().any(|link| changed.contains(*link))
    }

    fn ask_routers(
        &mut self,
        kernel: &mut Kernel,
        all: &[Candidates<'_>],
        routing: &Routing,
        present: &Tables,
    ) {
        let now = Instant::now();
        let mut carries_pods = BTreeMap::<Neighbour, bool>::new();
        for one in all {
            for router in one.neighbours() {
                *carries_pods.entry(router).or_default() |=
                    routing.pods_in(one.subnet).next().is_some();
            }
        }
        let in_use = all.iter().flat_map(|one| present.routers(one.subnet));
        self.liveness
            .watch(carries_pods.keys().copied(), &in_use.collect());
        self.links
            .extend(carries_pods.keys().map(|router| router.link));
        let mut asked = Vec::new();
        for (router, carries_pods) in carries_pods {
            let entry = kernel.reachability(router);
            self.liveness
                .note(router, entry.is_confirmed(), entry.mac, now);
            // The other nodes keep the kernel's slower pace, so that a large cluster does not flood its router.
            if !entry.is_confirmed() || carries_pods && self.liveness.is_due(router, now) {
                kernel.solicit(router);
                self.liveness.note_request(router, now);
                asked.push(router);
            }
        }
        while !asked.is_empty() && now.elapsed() < ANSWERED_WITHIN {
            thread::sleep(LOOK_EVERY);
            asked.retain(|&router| {
                let entry = kernel.reachability(router);
                self.liveness
                    .note(router, entry.is_confirmed(), entry.mac, now);
                !entry.is_confirmed()
            });
        }
    }
}

/// Removes all routes by source.
pub fn remove() -> Result<(), Error> {
    retain(&BTreeSet::new())
}

/// A call to a node port enters by one link, while the way back from the pod seems to be another.
fn loosen_filters(kernel: &mut Kernel, plans: &[Plan<'_>], routing: &Routing) -> Result<(), Error> {
    for plan in plans
        .iter()
        .filter(|plan| plan.subnet.addr().is_ipv4() && plan.lans.len() > 1)
    {
        for link in plan.lans.iter().filter_map(|link| routing.names.get(link)) {
            if is_strict(link) {
                kernel.add(&set("ipv4/conf", link, "rp_filter", "2"))?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
