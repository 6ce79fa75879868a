//! Keeps [the guard](crate::features::guard) of the isolated pods in step with the node's
//! NetworkPolicy table.

use std::collections::BTreeSet;

use ipnet::{IpNet, Ipv6Net};

use crate::features::guard::{self, Guard, Guarded, Kind, Placement, Plan, marks};
use crate::kernel::nftables::{ManagedTable, Table};
use crate::{Attachment, Error, Node, Owner, PolicyMode, Problem, Request};

#[derive(Debug)]
pub struct PolicyGuard {
    routing: Guard,
    arp: ManagedTable,
    /// The attachments whose packets the policy table marks. It is `None` while the kernel has the
    /// table of an earlier agent process.
    marked: Option<BTreeSet<Owner>>,
    /// The reason why the last write of the policy table left the isolated pods unmarked.
    obstacle: Option<Problem>,
    /// The error from the last change of the routes and rules.
    failure: Option<Problem>,
}

impl Default for PolicyGuard {
    fn default() -> Self {
        Self {
            routing: Guard::new(Kind::Policy),
            arp: ManagedTable::default(),
            marked: None,
            obstacle: None,
            failure: None,
        }
    }
}

impl Node {
    /// Returns a problem if a flush of nftables would open isolated pods.
    pub fn guard_problem(&self) -> Option<Problem> {
        let guard = &self.filters.guard;
        guard.obstacle.clone().or_else(|| guard.failure.clone())
    }

    /// Writes the node's policy table, and guards the pods that it isolates. An error of the guard
    /// is only reported, because the table works without a guard.
    pub(super) fn write_guarded(&mut self, mut table: Table) -> Result<(), Error> {
        let prepared = self.prepare_guard();
        let obstacle = prepared.as_ref().err();
        self.filters.guard.obstacle = obstacle.map(|error| guard::problem(Kind::Policy, error));
        let wanted = prepared.unwrap_or_default();
        let mut addresses = BTreeSet::new();
        let mut links = Vec::new();
        for request in self.requests_of(&wanted) {
            addresses.extend(request.ips());
            let link = request.node_link().filter(|_| has_ipv6(request));
            links.extend(link.map(|(name, _)| name));
        }
        marks::add_to(&mut table, &addresses, &links);
        let shrunk = self
            .plan_guard(&wanted)
            .and_then(|plan| self.filters.guard.routing.shrink(&plan));
        let written = self.filters.node.write(table);
        let marked = &mut self.filters.guard.marked;
        if written.is_ok() {
            *marked = Some(wanted);
        } else if let Some(marked) = marked {
            marked.retain(|owner| wanted.contains(owner));
        }
        let updated = shrunk.and(self.try_update_guard());
        self.record_guard_outcome(updated);
        written
    }

    /// Returns the attachments that need a guard, after checking that the node can have one.
    fn prepare_guard(&mut self) -> Result<BTreeSet<Owner>, Error> {
        let is_isolated = |attachment: &&Attachment| {
            let link = self.filters.policies.link(attachment, String::new());
            self.settings.policy == Some(PolicyMode::Enforce)
                && attachment.request.veth().is_some()
                && !link.isolation.is_open()
        };
        let isolated = self.attachments().filter(is_isolated);
        let isolated = BTreeSet::from_iter(isolated.map(|pod| pod.request.owner.clone()));
        if !isolated.is_empty() {
            Placement::among(&self.host.routing_rules()?)?;
            self.filters.guard.arp.write(marks::arp_table())?;
        }
        Ok(isolated)
    }

    /// Adapts the guard to the pods' current veths and addresses, without writing the policy table.
    pub(in crate::node) fn update_guard(&mut self) {
        // With policies off, only the removal of an earlier guard may have to be repeated.
        if self.settings.policy.is_some() || self.filters.guard.failure.is_some() {
            let updated = self.try_update_guard();
            self.record_guard_outcome(updated);
        }
    }

    /// Like [`Self::update_guard`], but also restores what another program has removed.
    pub(in crate::node) fn repair_guard(&mut self) {
        self.filters.guard.routing.invalidate();
        self.update_guard();
    }

    /// Makes the next write of the policy table restore the guard's ARP table if it is damaged.
    pub(super) fn verify_guard_table(&mut self) {
        self.filters.guard.arp.verify();
    }

    fn try_update_guard(&mut self) -> Result<(), Error> {
        let Some(marked) = self.filters.guard.marked.clone() else {
            let withdrawn = self.requests_of(&self.withdrawn).flat_map(Request::ips);
            let withdrawn = withdrawn.collect();
            return self.filters.guard.routing.prune(&withdrawn);
        };
        let plan = self.plan_guard(&marked)?;
        let guard = &mut self.filters.guard;
        guard.routing.shrink(&plan)?;
        if marked.is_empty() {
            return guard.arp.write(Table::empty(marks::arp_id()));
        }
        guard.routing.grow(&plan)
    }

    fn record_guard_outcome(&mut self, outcome: Result<(), Error>) {
        let error = outcome.err();
        self.filters.guard.failure = error.map(|error| guard::problem(Kind::Policy, &error));
    }

    fn plan_guard(&mut self, owners: &BTreeSet<Owner>) -> Result<Plan, Error> {
        if owners.is_empty() {
            return Ok(Plan::default());
        }
        let placement = Placement::among(&self.host.routing_rules()?)?;
        let installed = self.filters.guard.routing.installed()?.clone();
        let mut guarded = Guarded::new(Kind::Policy, &placement);
        for request in self.requests_of(owners) {
            // Skip a pod whose ADD has not brought its veth up yet.
            let links = self.links.get(&request.owner);
            let links = links.filter(|_| self.planned.contains_key(&request.owner));
            let Some(veth) = links.and_then(|links| links.veth.as_ref()) else {
                continue;
            };
            if has_ipv6(request) {
                guarded.add_senders(IpNet::V6(Ipv6Net::default()), &veth.name);
            }
            // A side link has this setting for as long as it exists.
            if request.side_link().is_none() && request.ips().any(|ip| ip.is_ipv4()) {
                guarded.check_mark_on(&veth.name);
            }
            // The guard's route to the pod must follow the pod's other routes. While the agent is
            // unsure of a static address, it neither adds nor removes them.
            let is_routed = |address: &_| {
                self.is_routed(request)
                    || !self.withdrawn.contains(&request.owner) && installed.has_route_to(*address)
            };
            for address in request.ips().filter(is_routed) {
                guarded.add_destination(address, None, veth.index);
            }
        }
        Ok(guarded.finish())
    }

    fn requests_of<'a>(&'a self, owners: &'a BTreeSet<Owner>) -> impl Iterator<Item = &'a Request> {
        self.requests()
            .filter(|request| owners.contains(&request.owner))
    }
}

fn has_ipv6(request: &Request) -> bool {
    request.ips().any(|address| address.is_ipv6())
}
