//! The audit compares the ledger with the addresses that nodes and Kubernetes report as in use.
//! This module does no I/O: it takes reports and the current time, and returns ledger commands and
//! a list of problems. The leader keeps one [`Audit`] per Raft term.

mod findings;
mod index;
mod judge;
mod ledger_changes;
mod limits;
mod reports;
mod services;
mod withheld;
mod witnesses;

pub use findings::{Finding, Object};
pub use reports::{Kind, PodKey, Sighting};
pub use services::ExternalAddresses;
pub use witnesses::{Gap, ReporterStatus};

use crate::pod::PodFact;
use berth_domain::Ledger;
use berth_domain::command::Command;
use berth_domain::event::EventGroup;
use berth_domain::id::{ClaimName, ClusterName, NodeName, VSwitchId};
use berth_domain::row::VSwitch;
use berthd_replica::planted::{self, Planted};
use index::{Index, Source};
use ledger_changes::LedgerChanges;
use services::Services;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use withheld::{User, Withheld};
use witnesses::Reporters;

/// The state of the audit, which repeatedly compares the addresses reported as in use with the
/// ledger. An address that is in use without an allocation is "withheld", so that no pod can get
/// it. All times are from a monotonic clock.
#[derive(Debug, Default)]
pub struct Audit {
    index: Index,
    ledger_changes: LedgerChanges,
    services: Services,
    witnesses: Reporters,
    withheld: Withheld,
    /// A copy of each vSwitch, taken when all of its addresses were last scheduled for comparison.
    /// If a vSwitch differs from its copy, its addresses are compared again.
    vswitches: BTreeMap<VSwitchId, Arc<VSwitch>>,
    findings: BTreeMap<IpAddr, Vec<Finding>>,
    last_round_ms: u64,
}

/// The result of one round of comparing reported addresses with the ledger.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RoundOutcome {
    /// The commands that the leader should propose to the ledger. If a command does not take
    /// effect, the next round returns it again.
    pub commands: Vec<Command>,
    /// Addresses that appear to be in use, but that the ledger cannot block yet. They are lent to a
    /// node's agent, which may assign them while the servers have no leader. They can only be
    /// blocked once the agent has returned them. Until then, no ADD may get them.
    pub lent: BTreeSet<IpAddr>,
    /// The number of addresses that the round compared.
    pub compared: usize,
}

impl Audit {
    /// Records a node's complete scan of the addresses in use on it, replacing its previous report.
    pub fn report_node(&mut self, node: NodeName, sightings: Vec<Sighting>, now_ms: u64) {
        self.witnesses
            .record_agent_report(&node, String::new(), now_ms);
        self.index.set_node(node, sightings, |_| false);
    }

    /// Records an incomplete scan of the addresses in use on a node. `why` explains what the agent
    /// could not see.
    ///
    /// The node's earlier report may have listed addresses that Berth did not assign. Those entries
    /// are kept, because the addresses may still be in use.
    pub fn report_partial_scan(
        &mut self,
        node: NodeName,
        sightings: Vec<Sighting>,
        why: String,
        now_ms: u64,
    ) {
        self.witnesses.record_agent_report(&node, why, now_ms);
        self.index
            .set_node(node, sightings, |earlier| earlier.kind == Kind::Foreign);
    }

    /// Records all addresses in the `host-local` plugin's lease files for one network, on a node
    /// that has no agent.
    pub fn report_leases(&mut self, node: NodeName, network: &str, addresses: &[IpAddr]) {
        let user = format!("host-local's file in /var/lib/cni/networks/{network}");
        let lease = |address: &IpAddr| Sighting {
            address: *address,
            sandbox: 0,
            kind: Kind::Lease,
            user: user.clone(),
        };
        self.witnesses.record_plugin_report(&node);
        self.index
            .set_node(node, addresses.iter().map(lease).collect(), |earlier| {
                earlier.user != user
            });
    }

    /// Records the addresses that Kubernetes shows for a pod. `fact` is `None` if the pod is gone.
    pub fn report_pod(&mut self, key: PodKey, fact: Option<Arc<PodFact>>) {
        self.index.set_pod(key, fact);
    }

    /// Records the changes of one ledger revision. The next audit round then rechecks the addresses
    /// that those changes affect. If the caller skips a revision, the audit rechecks all addresses.
    pub fn report_ledger_change(&mut self, group: &EventGroup) {
        self.ledger_changes.record(group);
    }

    /// Replaces the recorded load balancer addresses and externalIPs of all Services.
    pub fn report_services(&mut self, all: BTreeMap<ClusterName, ExternalAddresses>) {
        self.services.set(all);
    }

    /// Forgets the pods of `cluster` for which `exists` returns false. Called when a new full list
    /// of the cluster's pods arrives.
    pub(crate) fn retain_pods(&mut self, cluster: &ClusterName, exists: impl Fn(&PodKey) -> bool) {
        self.index
            .retain_pods(|key| key.cluster != *cluster || exists(key));
    }

    /// Records how up to date each Kubernetes cluster's reports are. The pods of a cluster that is
    /// not in `sources` are treated as up to date.
    pub fn report_sources(&mut self, sources: BTreeMap<ClusterName, ReporterStatus>) {
        self.witnesses.clusters = sources;
    }

    /// Sets the lifetime of the agents' sessions. An agent sends its report whenever it renews its
    /// session, which is four times per lifetime. With a longer lifetime, the audit therefore waits
    /// longer before it considers a report overdue.
    pub fn set_session_ttl(&mut self, ttl_ms: u64) {
        self.witnesses.session_ttl_ms = ttl_ms;
    }

    /// Returns true if the audit has started and currently has no addresses to compare, so that a
    /// round can be skipped.
    pub fn is_idle(&self) -> bool {
        self.witnesses.began_ms.is_some()
            && self.index.is_empty()
            && self.withheld.is_empty()
            && self.services.is_empty()
    }

    /// Allows an import to allocate `address` on `node`, although the audit has blocked (withheld)
    /// that address because it is in use. Returns false if the address is not blocked, or is in use
    /// on another node.
    pub fn allow_import(&mut self, address: IpAddr, node: &NodeName, now_ms: u64) -> bool {
        let is_local = self.index.users(address).all(|user| user.node() == node);
        is_local && self.withheld.pause(address, now_ms)
    }

    /// Allows a new claim to take `address`, although the audit has blocked (withheld) that address
    /// because it is in use. Kubernetes must show that the address is used by the pod that the
    /// claim is for. Returns true if the claim may take it.
    pub fn allow_claim(&mut self, address: IpAddr, claim: &ClaimName, now_ms: u64) -> bool {
        let own = self.index.users(address).find(|user| user.is_pod_of(claim));
        if let Some(node) = own.map(|user| user.node().clone()) {
            return self.allow_import(address, &node, now_ms);
        }
        claim.pod().is_some_and(|name| {
            let pod = PodKey {
                cluster: claim.cluster.clone(),
                namespace: claim.namespace.clone(),
                name: name.clone(),
            };
            self.allow_pod(address, &pod, None, now_ms)
        })
    }

    /// Allows a pod to take `address` if the audit has blocked (withheld) it only because that same
    /// pod appears to use it. Returns true if the pod may take it.
    ///
    /// The pod appears to use an address if its annotation or its status shows that address. For
    /// the status, the pod must start on the same node as before (`starts_on`), since the new
    /// sandbox then replaces the old one.
    ///
    /// If another pod has released the address, the waiting period before its reuse must also be
    /// over.
    pub fn allow_pod(
        &mut self,
        address: IpAddr,
        pod: &PodKey,
        starts_on: Option<&NodeName>,
        now_ms: u64,
    ) -> bool {
        let is_own = |user: &Source| {
            user.pod().is_some_and(|reported| reported.key == *pod)
                && (user.is_annotation() || Some(user.node()) == starts_on)
        };
        let is_only_user = self.index.users(address).all(is_own)
            && !self.withheld.is_inherited(address)
            && self.services.user(address).is_none();
        let has_cooled =
            self.withheld.has_cooled(address, now_ms) || self.index.is_last_holder(address, pod);
        is_only_user && has_cooled && self.withheld.pause(address, now_ms)
    }

    /// Returns why `addresses` are withheld from pods, such as "Service shop/web has it". Returns
    /// `None` if the audit knows no user of any of them.
    pub fn withheld_reason(&self, addresses: &[IpAddr]) -> Option<String> {
        self.withheld.reason(addresses)
    }

    /// Runs one round of the audit, and should be called once per second. A round compares these
    /// addresses with the ledger:
    ///
    /// - addresses whose reports, subnets or ledger rows have changed,
    /// - addresses on which the previous round could not decide yet, and
    /// - a share of the other unsettled addresses, whose result may change as time passes.
    ///
    /// An address is "settled" if only a change to its reports or to the ledger can change its
    /// result. Nearly all addresses are settled, so a round costs little if nothing has changed.
    pub fn compare(&mut self, ledger: &Ledger, now_ms: u64) -> RoundOutcome {
        if self.witnesses.began_ms.is_none() {
            self.witnesses.began_ms = Some(now_ms);
            self.withheld.inherit(ledger);
        }
        self.last_round_ms = now_ms;
        self.track_ledger_changes(ledger, now_ms);
        let mut round = withheld::Round::new(ledger, now_ms);
        let due = self.index.take_due();
        let compared = due.len();
        for address in due {
            let judged =
                judge::compare_address(ledger, &self.witnesses, address, &mut self.index, now_ms);
            self.index.set_settled(address, judged.is_settled);
            let mut users = Vec::from_iter(judged.users.into_iter().map(User::Reported));
            users.extend(self.services.user(address).map(User::Service));
            let is_pending = self.withheld.decide(&mut round, address, users);
            if is_pending || judged.is_undecided {
                self.index.schedule_comparison(address);
            }
            if judged.findings.is_empty() {
                self.findings.remove(&address)
            } else {
                self.findings.insert(address, judged.findings)
            };
        }
        round.into_outcome(compared)
    }

    /// Returns the problems found as of the last round, with the most severe first.
    pub fn findings(&self, ledger: &Ledger) -> Vec<Finding> {
        let mut all: Vec<Finding> = self.findings.values().flatten().cloned().collect();
        all.extend(self.services.findings(ledger));
        all.extend(self.withheld.findings(ledger));
        if let Some(address) = self.withheld.address_awaiting_reports(ledger)
            && let Some(node) = self.witnesses.overdue_node(ledger, self.last_round_ms)
        {
            all.push(findings::awaits_node(address, node));
        }
        // Sorting by reason puts the most severe problems first, because the reasons are declared
        // in that order.
        all.sort_by_key(|finding| finding.reason.clone());
        all
    }

    /// Returns the parts of the cluster that cannot be compared with the ledger, because their
    /// reports are missing or outdated.
    pub fn gaps(&self, ledger: &Ledger, now_ms: u64) -> Vec<Gap> {
        self.witnesses.gaps(ledger, now_ms)
    }

    fn track_ledger_changes(&mut self, ledger: &Ledger, now_ms: u64) {
        self.ledger_changes
            .schedule_comparisons(ledger.revision(), &mut self.index);
        self.vswitches.retain(|id, _| ledger.vswitch(*id).is_some());
        for row in ledger.vswitches() {
            if self.vswitches.insert(row.id, Arc::clone(row)).as_ref() != Some(row) {
                self.index.schedule_vswitch_comparison(row);
            }
        }
        if ledger.is_recovering() {
            // Forget the vSwitches, so that all their addresses are compared again once the
            // recovery has finished.
            self.vswitches.clear();
            return;
        }
        for address in self.services.refresh(ledger) {
            self.index.schedule_comparison(address);
        }
        for node in self.witnesses.take_removed(ledger) {
            self.index.set_node(node, Vec::new(), |_| false);
        }
        if self.withheld.has_inherited()
            && (self.witnesses.have_all_reported(ledger, now_ms)
                || planted::has(Planted::WithheldForgotten))
        {
            self.withheld
                .take_inherited()
                .into_iter()
                .for_each(|address| self.index.schedule_comparison(address));
        }
    }
}
