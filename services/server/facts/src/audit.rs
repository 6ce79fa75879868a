//! Compares the ledger with the addresses that nodes and Kubernetes report. Pure: reports and time come in, commands and findings go
//! out. The leader has one [`Audit`] per term.

mod findings;
mod index;
mod judge;
mod limits;
mod reports;
mod services;
mod withheld;
mod witnesses;

pub use findings::{Finding, Object};
pub use reports::{Kind, PodKey, PodReport, Sighting, has_own_kernel};
pub use services::ExternalAddresses;
pub use witnesses::{Gap, Kubernetes};

use berth_domain::Ledger;
use berth_domain::command::Command;
use berth_domain::id::{ClaimName, ClusterName, NodeName, VSwitchId};
use berth_domain::row::VSwitch;
use berthd_replica::planted::{self, Planted};
use index::{Index, Source};
use services::Services;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use withheld::{User, Withheld};
use witnesses::Witnesses;

/// Times are monotonic.
#[derive(Debug, Default)]
pub struct Audit {
    index: Index,
    services: Services,
    witnesses: Witnesses,
    withheld: Withheld,
    /// As they were when all their addresses were last compared.
    vswitches: BTreeMap<VSwitchId, Arc<VSwitch>>,
    findings: BTreeMap<IpAddr, Vec<Finding>>,
    last_round_ms: u64,
}

/// The result of one round.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// To propose. The next round repeats what has not taken effect.
    pub commands: Vec<Command>,
    /// Addresses that cannot be withheld before their agents return them. No ADD may get them.
    pub lent: BTreeSet<IpAddr>,
}

impl Audit {
    /// Replaces the addresses that a node reports.
    pub fn report_node(&mut self, node: NodeName, sightings: Vec<Sighting>, now_ms: u64) {
        self.witnesses.hear(&node, String::new(), now_ms);
        self.index.set_node(node, sightings, |_| false);
    }

    /// The same from a node that cannot see everything. The foreign addresses of its earlier reports may still be there.
    pub fn report_part(
        &mut self,
        node: NodeName,
        sightings: Vec<Sighting>,
        why: String,
        now_ms: u64,
    ) {
        self.witnesses.hear(&node, why, now_ms);
        self.index
            .set_node(node, sightings, |earlier| earlier.kind == Kind::Foreign);
    }

    /// All that `host-local`'s files name for one network, on a node without an agent.
    pub fn report_leases(&mut self, node: NodeName, network: &str, addresses: &[IpAddr]) {
        let user = format!("host-local's file in /var/lib/cni/networks/{network}");
        let lease = |address: &IpAddr| Sighting {
            address: *address,
            sandbox: 0,
            kind: Kind::Lease,
            user: user.clone(),
        };
        self.witnesses.hear_plugin(&node);
        self.index
            .set_node(node, addresses.iter().map(lease).collect(), |earlier| {
                earlier.user != user
            });
    }

    /// What Kubernetes says of one pod; none = it has no addresses of its own, or is gone.
    pub fn report_pod(&mut self, key: PodKey, report: Option<PodReport>) {
        self.index.set_pod(key, report);
    }

    /// Replaces the addresses that Services have from load balancers, or as externalIPs.
    pub fn report_services(&mut self, all: BTreeMap<ClusterName, ExternalAddresses>) {
        self.services.set(all);
    }

    /// After a new list of a cluster: forgets the pods that it lacks.
    pub(crate) fn retain_pods(&mut self, cluster: &ClusterName, exists: impl Fn(&PodKey) -> bool) {
        self.index
            .retain_pods(|key| key.cluster != *cluster || exists(key));
    }

    /// The state of each cluster's source. The pods of a cluster that is not listed count as current.
    pub fn report_sources(&mut self, sources: BTreeMap<ClusterName, Kubernetes>) {
        self.witnesses.clusters = sources;
    }

    /// Agents renew four times in a session's lifetime, so a longer one makes their silence count later.
    pub fn set_session_ttl(&mut self, ttl_ms: u64) {
        self.witnesses.session_ttl_ms = ttl_ms;
    }

    /// Whether a round would have nothing to look at.
    pub fn is_idle(&self) -> bool {
        self.witnesses.began_ms.is_some()
            && self.index.is_empty()
            && self.withheld.is_empty()
            && self.services.is_empty()
    }

    /// Lets an import on this node take a withheld address, unless it has a user elsewhere.
    pub fn allow_import(&mut self, address: IpAddr, node: &NodeName, now_ms: u64) -> bool {
        let is_local = self.index.users(address).all(|one| one.node() == node);
        is_local && self.withheld.pause(address, now_ms)
    }

    /// The same for a new claim, if Kubernetes says that the claim's own pod is the user.
    pub fn allow_claim(&mut self, address: IpAddr, claim: &ClaimName, now_ms: u64) -> bool {
        let own = self.index.users(address).find(|one| one.is_pod_of(claim));
        if let Some(node) = own.map(|one| one.node().clone()) {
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

    /// Lets a pod take an address that only its own word withholds: its annotation, or its status if it `starts_on` the same node
    /// again, which ends its former sandbox. Another pod's cooling period still holds.
    pub fn allow_pod(
        &mut self,
        address: IpAddr,
        pod: &PodKey,
        starts_on: Option<&NodeName>,
        now_ms: u64,
    ) -> bool {
        let is_own = |user: &Source| {
            user.pod().is_some_and(|its| its.key == *pod)
                && (user.is_annotation() || Some(user.node()) == starts_on)
        };
        let is_only_user = self.index.users(address).all(is_own)
            && !self.withheld.is_inherited(address)
            && self.services.user(address).is_none();
        let has_cooled =
            self.withheld.has_cooled(address, now_ms) || self.index.is_last_holder(address, pod);
        is_only_user && has_cooled && self.withheld.pause(address, now_ms)
    }

    /// One round; call it each second. It judges the addresses whose reports or subnets have changed, those that still differ, and a
    /// part of all others, whose state in the ledger may have changed.
    pub fn compare(&mut self, ledger: &Ledger, now_ms: u64) -> Verdict {
        if self.witnesses.began_ms.is_none() {
            self.witnesses.began_ms = Some(now_ms);
            self.withheld.inherit(ledger);
        }
        self.last_round_ms = now_ms;
        self.follow(ledger, now_ms);
        let mut round = withheld::Round::new(ledger, now_ms);
        for address in self.index.take_due() {
            let judged = judge::address(ledger, &self.witnesses, address, &mut self.index, now_ms);
            let mut users = Vec::from_iter(judged.users.into_iter().map(User::Reported));
            users.extend(self.services.user(address).map(User::Service));
            let is_pending = self.withheld.decide(&mut round, address, users);
            if is_pending || judged.is_undecided {
                self.index.mark(address);
            }
            match judged.findings.is_empty() {
                true => self.findings.remove(&address),
                false => self.findings.insert(address, judged.findings),
            };
        }
        round.verdict()
    }

    /// What is wrong as of the last round, the worst first.
    pub fn findings(&self, ledger: &Ledger) -> Vec<Finding> {
        let mut all: Vec<Finding> = self.findings.values().flatten().cloned().collect();
        all.extend(self.services.findings(ledger));
        all.extend(self.withheld.findings(ledger));
        if let Some(address) = self.withheld.awaiting_witness(ledger)
            && let Some(node) = self.witnesses.overdue_node(ledger, self.last_round_ms)
        {
            all.push(findings::awaits_node(address, node));
        }
        // The table lists the worst first.
        all.sort_by_key(|finding| finding.reason.clone());
        all
    }

    /// What the ledger cannot be compared with.
    pub fn gaps(&self, ledger: &Ledger, now_ms: u64) -> Vec<Gap> {
        self.witnesses.gaps(ledger, now_ms)
    }

    fn follow(&mut self, ledger: &Ledger, now_ms: u64) {
        self.vswitches.retain(|id, _| ledger.vswitch(*id).is_some());
        for row in ledger.vswitches() {
            if self.vswitches.insert(row.id, Arc::clone(row)).as_ref() != Some(row) {
                self.index.mark_vswitch(row);
            }
        }
        if ledger.is_recovering() {
            // So that everything is compared when the recovery has closed.
            self.vswitches.clear();
            return;
        }
        for address in self.services.follow(ledger) {
            self.index.mark(address);
        }
        for node in self.witnesses.take_removed(ledger) {
            self.index.set_node(node, Vec::new(), |_| false);
        }
        if self.withheld.has_inherited()
            && (self.witnesses.have_all_spoken(ledger, now_ms)
                || planted::has(Planted::WithheldForgotten))
        {
            self.withheld
                .take_inherited()
                .into_iter()
                .for_each(|address| self.index.mark(address));
        }
    }
}
