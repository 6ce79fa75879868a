//! The controller for egress claims. An egress claim gives selected pods a shared source address
//! for outgoing connections. Each node gets its own blocks of source ports. Some nodes, called
//! announcers, announce the address to the network and forward the replies.
//!
//! The controller works in rounds. Each round compares the ledger and the Kubernetes state with the
//! nodes' reports. It then publishes a [`Plan`] and proposes the necessary commands. Agents and
//! ADDs wait for that plan.

mod claim;
mod node_networks;
mod plan;

pub use node_networks::NodeNetworks;
pub use plan::{ClaimStatus, Input, Plan, Report, Verdict};

use crate::admission::AdmissionGate;
use berth_domain::Ledger;
use berth_domain::command::{Command, EgressChange, SetEgress};
use berth_domain::id::{ClaimName, ClusterName, Namespace, NodeId, NodeName, SessionEpoch};
use berth_domain::outcome::Refusal;
use berth_domain::row::{Allocation, Claim, Node, PortRange};
use berth_proto::v1::{NodeEgress, PortBlock, SyncEgressRequest};
use berthd_facts::NodeGone;
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;
use berthd_replica::journal::LedgerClock;
use berthd_replica::request::Allocated;
use berthd_replica::versions::server_proposal;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The longest time between two planning rounds. A change of a pod's labels only takes effect with
/// the next round.
const ROUND_EVERY: Duration = Duration::from_secs(1);
/// How often a waiting ADD triggers a planning round. It is shorter than the normal interval,
/// because the pod's labels may arrive at any moment.
const ROUND_FOR_ADD_EVERY: Duration = Duration::from_millis(200);
/// The minimum pause after a planning round. The actual pause grows with the number of nodes,
/// because each new plan wakes every node's pending `SyncEgress` call.
const PAUSE_MIN: Duration = Duration::from_millis(2);
/// How much the pause after a planning round grows for each node that has reported.
const PAUSE_PER_NODE: Duration = Duration::from_micros(100);
/// The longest time that a `SyncEgress` call waits for a change before it returns. It is documented
/// in sessions.proto.
const SYNC_WAIT_MAX: Duration = Duration::from_secs(5);
/// How long a status query waits for the nodes to confirm a change. After this time, the query
/// reports the change as unfinished. Nodes normally confirm within milliseconds.
const SETTLES_WITHIN: Duration = Duration::from_secs(3);

pub struct EgressController {
    admission: Arc<AdmissionGate>,
    reports: Mutex<Reports>,
    round_requested: Notify,
    published: watch::Sender<Arc<Published>>,
}

/// The egress reports that the nodes have sent during one raft term.
#[derive(Clone, Default)]
struct Reports {
    term: u64,
    began_ms: u64,
    /// Estimates the current ledger time. The time stored in the ledger is not enough, because it
    /// only advances when a log entry is applied.
    clock: Option<LedgerClock>,
    /// Counts the reports that differed from the same node's previous report.
    changes: u64,
    nodes: BTreeMap<NodeId, Report>,
}

/// The result of a planning round. `term` and `changes` identify which node reports the plan takes
/// into account.
#[derive(Default)]
struct Published {
    term: u64,
    changes: u64,
    plan: Plan,
}

impl EgressController {
    pub(crate) fn new(admission: Arc<AdmissionGate>) -> Self {
        Self {
            admission,
            reports: Mutex::default(),
            round_requested: Notify::new(),
            published: watch::Sender::default(),
        }
    }

    /// Runs planning rounds while this replica is the leader. Never returns.
    pub async fn run(self: Arc<Self>) {
        loop {
            drop(timeout(ROUND_EVERY, self.round_requested.notified()).await);
            if self.admission.reads.require_leader().is_ok()
                && let Err(reason) = self.round().await
            {
                tracing::debug!(%reason, "cannot update the egress claims; trying again");
            }
            let nodes = self.reports().nodes.len() as u32;
            sleep(PAUSE_MIN.max(PAUSE_PER_NODE * nodes)).await;
        }
    }

    async fn round(&self) -> Result<(), Failure> {
        let reads = &self.admission.reads;
        let reports = self.reports().clone();
        let has_claims = reads.read_stale(|ledger, _| ledger.egress_claims().next().is_some());
        let mut plan = Plan::default();
        let term = reports.term;
        let changes = reports.changes;
        if has_claims.await? || !reports.nodes.is_empty() {
            let ledger = reads.read(Ledger::clone).await?;
            let admission = Arc::clone(&self.admission);
            let ledger_ms = self.ledger_time_ms(&ledger);
            plan = blocking(move || Ok(new_plan(&admission, &ledger, &reports, ledger_ms))).await?;
            let now_ms = reads.facts().now_ms();
            self.reports()
                .nodes
                .retain(|node, report| plan.needs_report(*node, report, now_ms));
        }
        let commands = std::mem::take(&mut plan.commands);
        self.published.send_replace(Arc::new(Published {
            term,
            changes,
            plan,
        }));
        let before = reads.read_stale(|ledger, _| ledger.revision()).await?;
        for command in commands {
            let reason = reason(&command.change);
            let proposal = server_proposal(reason, Command::SetEgress(command));
            let answer = self.admission.propose(proposal).await?;
            if answer.result.is_ok() && answer.revision > before {
                self.round_requested.notify_one();
            }
        }
        Ok(())
    }

    /// Records a node's egress report, and returns the egress configuration that the node should
    /// apply. Waits up to `SYNC_WAIT_MAX` for a configuration that differs from the one the node
    /// already has.
    pub async fn sync(
        &self,
        name: NodeName,
        request: SyncEgressRequest,
    ) -> Result<NodeEgress, Failure> {
        let reads = &self.admission.reads;
        let epoch = SessionEpoch(request.epoch);
        let node = reads
            .read(move |ledger| node_of_open_session(ledger, name, epoch))
            .await??;
        let applied = request.applied.clone().unwrap_or_default();
        let (term, changes) = self.record_report(node, request);
        let has_report = |now: &Published| now.term == term && now.changes >= changes;
        let orders = |now: &Published| {
            has_report(now)
                .then(|| now.plan.node_config(node))
                .flatten()
        };
        let mut published = self.published.subscribe();
        let is_new = |new: NodeEgress| {
            new.claims != applied.claims || new.node_addresses != applied.node_addresses
        };
        let differs = published.wait_for(|now| orders(now).is_some_and(is_new));
        tokio::select! {
            _ = timeout(SYNC_WAIT_MAX, differs) => {}
            failure = reads.wait_until_not_leader() => return Err(failure),
        }
        let latest = orders(&self.published.borrow());
        Ok(latest.unwrap_or(applied))
    }

    /// Stores a node's report, and triggers a planning round if the report differs from the node's
    /// previous one.
    ///
    /// Returns the raft term and the current count of changed reports. A plan includes this report
    /// once its `changes` has reached that count.
    fn record_report(&self, node: NodeId, request: SyncEgressRequest) -> (u64, u64) {
        let report = Report {
            request: Arc::new(request),
            received_at_ms: self.admission.reads.facts().now_ms(),
        };
        let mut reports = self.reports();
        let earlier = reports.nodes.insert(node, report.clone());
        if earlier.is_none_or(|earlier| !earlier.has_same_content(&report)) {
            reports.changes += 1;
            self.round_requested.notify_one();
        }
        (reports.term, reports.changes)
    }

    /// Returns true if the namespace has an egress claim, so that its pods may need an egress
    /// address. Normally checks the latest plan. A new leader has no plan yet, so it checks the
    /// ledger instead.
    pub async fn has_claim_in_namespace(
        &self,
        cluster: &ClusterName,
        namespace: &Namespace,
    ) -> Result<bool, Failure> {
        let is_in_namespace =
            |name: &ClaimName| name.cluster == *cluster && name.namespace == *namespace;
        let reads = &self.admission.reads;
        {
            let published = self.published.borrow();
            if published.term == reads.role().term {
                return Ok(published.plan.claims.keys().any(is_in_namespace));
            }
        }
        let names = reads.read_stale(|ledger, _| {
            Vec::from_iter(ledger.egress_claims().map(|(row, _)| row.name.clone()))
        });
        Ok(names.await?.iter().any(is_in_namespace))
    }

    /// Delays the reply to an ADD until the pod's outgoing connections will have the right source
    /// address.
    ///
    /// If no egress claim selects the pod, the wait ends as soon as that is known. Otherwise, the
    /// pod's node and the nodes that announce the egress address must have applied their rules.
    /// Fails if the deadline passes first.
    pub async fn admit(&self, allocated: &Allocated, deadline: Instant) -> Result<(), Failure> {
        let row: &Allocation = &allocated.allocation;
        if !self
            .has_claim_in_namespace(&row.key.cluster, &row.pod.namespace)
            .await?
        {
            return Ok(());
        }
        let term = self.admission.reads.role().term;
        let verdict = |now: &Published| {
            let is_current = now.term == term && now.plan.revision >= allocated.revision;
            is_current.then(|| now.plan.verdict(row.generation))
        };
        let mut published = self.published.subscribe();
        let is_decided =
            |now: &Arc<Published>| !matches!(verdict(now), None | Some(Verdict::Wait(_)));
        while Instant::now() < deadline && !is_decided(&published.borrow_and_update()) {
            self.round_requested.notify_one();
            let until = deadline.min(Instant::now() + ROUND_FOR_ADD_EVERY);
            drop(timeout_at(until, published.wait_for(is_decided)).await);
        }
        let last = verdict(&published.borrow());
        match last {
            Some(Verdict::Start) => Ok(()),
            Some(Verdict::Wait(why) | Verdict::Refuse(why)) => Err(Failure::ObjectAwaited { why }),
            None => Err(Failure::ObjectAwaited {
                why: "the leader has not compared it with the namespace's egress claims yet; try again".into(),
            }),
        }
    }

    /// Waits until all nodes have applied an egress claim's current spec, and returns the claim's
    /// status. After `SETTLES_WITHIN`, returns the status without waiting further. Returns `None`
    /// on a follower.
    pub async fn wait_for_status(&self, claim: &Claim) -> Option<ClaimStatus> {
        self.admission.reads.require_leader().ok()?;
        let spec = &claim.egress.as_ref()?.spec;
        let revision = self
            .admission
            .reads
            .read_stale(|ledger, _| ledger.revision());
        let revision = revision.await.ok()?;
        self.round_requested.notify_one();
        let mut published = self.published.subscribe();
        let is_settled = |now: &Arc<Published>| {
            let status = now.plan.claims.get(&claim.name);
            status.is_some_and(|status| {
                status.revision >= revision && status.spec == *spec && status.pending.is_none()
            })
        };
        drop(timeout(SETTLES_WITHIN, published.wait_for(is_settled)).await);
        let status = self.statuses().remove(&claim.name);
        status.filter(|status| status.spec == *spec)
    }

    /// Waits up to `SETTLES_WITHIN` for a deleted egress claim to be removed. Returns the nodes
    /// that have yet to confirm, or `None` if the claim is gone.
    pub async fn wait_for_deletion(&self, name: &ClaimName) -> Option<Vec<NodeName>> {
        self.round_requested.notify_one();
        let mut published = self.published.subscribe();
        let is_over = published.wait_for(|now| !now.plan.claims.contains_key(name));
        drop(timeout(SETTLES_WITHIN, is_over).await);
        Some(self.statuses().remove(name)?.holders)
    }

    /// Returns the status of each egress claim, as of the last planning round in the current raft
    /// term.
    pub fn statuses(&self) -> BTreeMap<ClaimName, ClaimStatus> {
        self.read(|plan| plan.claims.clone())
    }

    /// Calls `read` with the latest plan of the current raft term. Returns the default value if
    /// there is no such plan yet.
    pub fn read<T: Default>(&self, read: impl FnOnce(&Plan) -> T) -> T {
        let published = Arc::clone(&self.published.borrow());
        if published.term == self.admission.reads.role().term {
            read(&published.plan)
        } else {
            T::default()
        }
    }

    /// During a recovery, restores a node's egress port blocks in the ledger from what the node
    /// says it uses.
    ///
    /// Call this before applying the node's recovery report. Once that report is applied, the
    /// leader may grant port blocks to other nodes again.
    pub async fn adopt(&self, name: NodeName, applied: NodeEgress) -> Result<(), Failure> {
        if applied.claims.is_empty() {
            return Ok(());
        }
        let read = self
            .admission
            .reads
            .read(move |ledger| reported_blocks(ledger, &name, &applied));
        for command in read.await? {
            let proposal = server_proposal(reason(&command.change), Command::SetEgress(command));
            // Ignore a refusal by the ledger, because one invalid port block must not prevent the
            // node from reporting its pods.
            self.admission.propose(proposal).await?;
        }
        Ok(())
    }

    /// Estimates the current time on the ledger's clock. The estimate can lag behind that clock,
    /// but is never ahead of it.
    ///
    /// A released block of ports must wait for some time before another node can get it. An
    /// estimate that lags can only make that wait longer, which is safe.
    fn ledger_time_ms(&self, ledger: &Ledger) -> u64 {
        let now_ms = self.admission.reads.facts().now_ms();
        let mut reports = self.reports();
        let estimate_ms = reports.clock.map_or(0, |clock| clock.ledger_ms(now_ms));
        let ledger_ms = estimate_ms.max(ledger.ledger_time_ms());
        reports.clock = Some(LedgerClock::start(ledger_ms, now_ms));
        ledger_ms
    }

    /// Locks and returns the nodes' reports. Discards them first if they are from an earlier raft
    /// term.
    fn reports(&self) -> MutexGuard<'_, Reports> {
        let reads = &self.admission.reads;
        let term = reads.role().term;
        let mut reports = self.reports.lock();
        if reports.term != term {
            *reports = Reports {
                term,
                began_ms: reads.facts().now_ms(),
                ..Reports::default()
            };
        }
        reports
    }
}

fn new_plan(admission: &AdmissionGate, ledger: &Ledger, reports: &Reports, ledger_ms: u64) -> Plan {
    let facts = admission.reads.facts();
    let is_off = |node: &Node| {
        let mut clusters = facts.clusters_with_source().into_iter();
        clusters.any(|cluster| {
            let gone = facts.node_gone_evidence(&cluster, node.name.as_str(), |_| false);
            matches!(gone, Some(NodeGone::OutOfService(..)))
        })
    };
    Plan::new(&Input {
        ledger,
        reports: &reports.nodes,
        began_ms: reports.began_ms,
        now_ms: facts.now_ms(),
        ledger_ms,
        pod: &|row| facts.pod(&row.key.cluster, &row.pod.namespace, &row.pod.name),
        namespace: &|name| facts.namespace_uid(&name.cluster, &name.namespace),
        is_reported_since_bind: &|row| facts.is_current_since(&row.key.cluster, row.bound_wall_ms),
        is_out_of_service: &is_off,
        zone: &|node| facts.node_registration_details(&node.name)?.zone,
    })
}

/// Returns the ID of the named node, after checking that `epoch` identifies its open session.
fn node_of_open_session(
    ledger: &Ledger,
    name: NodeName,
    epoch: SessionEpoch,
) -> Result<NodeId, Refusal> {
    let node = ledger.node_named(&name).ok_or_else(|| Refusal::NotFound {
        what: "node",
        name: name.to_string(),
    })?;
    match ledger.open_session(node.id) {
        Some(session) if session.epoch == epoch => Ok(node.id),
        _ => Err(Refusal::SessionOver {
            node: name,
            reason: format!("has no open session {epoch}"),
        }),
    }
}

/// Returns the commands that restore a node's egress port blocks in the ledger, based on the
/// configuration that the node has applied.
pub fn reported_blocks(ledger: &Ledger, name: &NodeName, applied: &NodeEgress) -> Vec<SetEgress> {
    let Some(node) = ledger.node_named(name) else {
        return Vec::new();
    };
    let commands = ledger.egress_claims().filter_map(|(claim, _)| {
        let text = claim.name.to_string();
        let assignment = applied.claims.iter().find(|known| known.claim == text)?;
        let own = assignment
            .blocks
            .iter()
            .filter(|block| node.name.matches_lenient(&block.node));
        let blocks = Vec::from_iter(own.filter_map(port_range));
        let node = node.id;
        let change = EgressChange::ReportedAll { node, blocks };
        let claim = claim.id;
        Some(SetEgress { claim, change })
    });
    commands.collect()
}

/// Returns the ports of a block that a node has reported, or `None` if they are invalid.
fn port_range(block: &PortBlock) -> Option<PortRange> {
    PortRange::between(block.first_port, block.last_port.checked_add(1)?)
}

/// Returns the text that the history shows as the reason for this change.
fn reason(change: &EgressChange) -> &'static str {
    match change {
        EgressChange::Configure(_) => "the claim has a new spec",
        EgressChange::SetNamespace(_) => "Kubernetes reports the claim's namespace",
        EgressChange::Suspend(_) => "the claim's namespace was deleted",
        EgressChange::Grant(_) => "a node has a selected pod",
        EgressChange::Revoke(_) => "a node no longer needs its ports",
        EgressChange::Add { .. } => "a node needs ports for its selected pods",
        EgressChange::Drain { .. } => "other nodes need ports",
        EgressChange::Return { .. } => "no connection uses the ports any more",
        EgressChange::Announce(_) => "the claim needs other announcers",
        EgressChange::Confirm { .. } => "a node has given up its block or its announcement",
        EgressChange::NodeDead(_) => "a node is removed or out of service",
        EgressChange::Reported { .. } | EgressChange::ReportedAll { .. } => {
            "a node has reported its ports after a recovery"
        }
    }
}
