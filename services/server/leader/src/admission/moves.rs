//! Refuses new sandboxes on a drained node that is waiting to move into another pool. A node that
//! has not been drained accepts pods as usual.
//!
//! A node can only move once it has no pods. Without this refusal it would never be empty, because
//! a DaemonSet replaces its pod immediately.

use super::AdmissionGate;
use berth_conventions::kind::Kind;
use berth_domain::Ledger;
use berth_domain::id::{NodeId, NodeName};
use berth_domain::outcome::Refusal;
use berth_domain::row::Allocation;
use berthd_facts::Lookup;
use berthd_replica::failure::Failure;
use berthd_replica::request::Allocate;
use parking_lot::RwLock;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum number of pods named in one message, because a Kubernetes event's message is limited
/// to 1,024 bytes.
const NAMED_MAX: usize = 8;

/// The nodes whose zone or pool in their Kubernetes labels differs from the one recorded in the
/// ledger, as of the leader's last check.
#[derive(Default)]
pub(crate) struct Moves(RwLock<BTreeMap<NodeName, Move>>);

#[derive(Clone, Debug)]
pub(crate) struct Move {
    /// The node's current ID. It gets a new one when it moves.
    pub node: NodeId,
    /// Describes how the node's labels differ from its registration, as a clause for use in
    /// messages.
    pub change: String,
    /// Why the node could not be registered again with its current labels, or `None` if it could.
    pub obstacle: Option<String>,
    /// True if the node will move as soon as it has no pods.
    pub is_pending: bool,
    /// True if the node is waiting to move and is already empty, so that it can move now.
    pub is_due: bool,
}

// === impl Moves ===

impl Moves {
    pub fn get(&self, node: &NodeName) -> Option<Move> {
        let moves = self.0.read();
        moves.get(node).cloned()
    }

    pub fn replace(&self, moves: Vec<(NodeName, Move)>) {
        *self.0.write() = moves.into_iter().collect();
    }
}

// === impl AdmissionGate ===

impl AdmissionGate {
    /// Returns true if the list has only pods that `kubectl drain` leaves on a node: DaemonSet pods
    /// and static pods. Pods that Kubernetes has already deleted are ignored.
    pub(crate) fn is_drained(&self, pods: &[Arc<Allocation>]) -> bool {
        let survives_drain = |owner: &str| matches!(Kind::of(owner), Kind::DaemonSet | Kind::Node);
        pods.iter().all(|row| {
            let fact = self
                .reads
                .pod_facts(&row.key.cluster, &row.pod.namespace, &row.pod.name);
            matches!(fact, Lookup::Known(fact, _) if survives_drain(&fact.owner))
                || self.reads.pod_deleted_at(row).is_some()
        })
    }

    pub(super) async fn check_move(&self, request: &Allocate) -> Result<(), Failure> {
        match self
            .moves
            .get(&request.node)
            .filter(|node_move| node_move.is_pending)
        {
            // Box this rare case, so that it does not enlarge the future of every other ADD.
            Some(pending) => Box::pin(self.refuse_if_drained(request, pending.node)).await,
            None => Ok(()),
        }
    }

    async fn refuse_if_drained(&self, request: &Allocate, node: NodeId) -> Result<(), Failure> {
        let query = move |ledger: &Ledger| {
            ledger
                .node(node)
                .map(|_| Vec::from_iter(ledger.node_allocations(node).cloned()))
        };
        let Some(pods) = self.reads.read(query).await? else {
            return Ok(());
        };
        let is_running = pods
            .iter()
            .any(|row| row.key.container == request.key.container);
        if is_running || !self.is_drained(&pods) {
            return Ok(());
        }
        let is_same_namespace = |row: &Arc<Allocation>| {
            row.key.cluster == request.key.cluster && row.pod.namespace == request.pod.namespace
        };
        let until = if pods.is_empty() {
            "within 30 s".to_owned()
        } else if pods.iter().all(is_same_namespace) {
            format!("once you have deleted these pods: {}", pod_names(&pods))
        } else {
            // Do not name pods of other namespaces, because this message appears in an event in the
            // pod's namespace.
            "once its other pods are deleted; `berthctl check` names them".to_owned()
        };
        let failure = Failure::Refused(Refusal::InUse {
            what: "node",
            name: request.node.to_string(),
            by: format!(
                "it was relabelled and is about to move, so it starts no new pods; it moves {until}"
            ),
        });
        self.reads
            .facts()
            .record_refusal(&request.key.cluster, &request.pod, &failure);
        Err(failure)
    }
}

/// Formats the pods' names for a message, such as "shop/db-0, shop/web-1 and 3 more".
pub(crate) fn pod_names(pods: &[Arc<Allocation>]) -> String {
    let name = |row: &Arc<Allocation>| match row.pod.name.as_str() {
        "" => format!("container {}", row.key.container),
        name => format!("{}/{name}", row.pod.namespace),
    };
    let names: BTreeSet<String> = pods.iter().map(name).collect();
    let first = Vec::from_iter(names.iter().take(NAMED_MAX).cloned()).join(", ");
    match names.len().saturating_sub(NAMED_MAX) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}
