//! Refuses new sandboxes on a drained node that waits to move into another pool. A DaemonSet replaces its pod at once, so the node
//! would never be empty otherwise. A node that has not been drained serves pods as before.

use super::AdmissionGate;
use berth_domain::Ledger;
use berth_domain::id::{NodeId, NodeName};
use berth_domain::outcome::Refusal;
use berth_domain::row::Allocation;
use berthd_facts::Lookup;
use berthd_replica::failure::Failure;
use berthd_replica::request::Allocate;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError, RwLock};

/// An event's message has at most 1,024 bytes.
const NAMED_MAX: usize = 8;

/// The relabelled nodes, as the leader last saw them.
#[derive(Default)]
pub(crate) struct Moves(RwLock<BTreeMap<NodeName, Move>>);

#[derive(Clone, Debug)]
pub(crate) struct Move {
    /// The node gets a new id when it moves.
    pub node: NodeId,
    /// What differs, as a clause.
    pub change: String,
    /// Why it could not join as its Node says now.
    pub obstacle: Option<String>,
    /// It moves once it is empty.
    pub is_pending: bool,
    /// It is empty, too.
    pub is_due: bool,
}

// === impl Moves ===

impl Moves {
    pub fn get(&self, node: &NodeName) -> Option<Move> {
        let moves = self.0.read().unwrap_or_else(PoisonError::into_inner);
        moves.get(node).cloned()
    }

    pub fn replace(&self, moves: Vec<(NodeName, Move)>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = moves.into_iter().collect();
    }
}

// === impl AdmissionGate ===

impl AdmissionGate {
    /// Whether these are only pods that `kubectl drain` leaves: those of DaemonSets, and static ones. Deleted pods do not count.
    pub(crate) fn is_drained(&self, pods: &[Arc<Allocation>]) -> bool {
        let stays = |owner: &str| owner.starts_with("DaemonSet/") || owner.starts_with("Node/");
        pods.iter().all(|row| {
            let fact = self
                .reads
                .pod_facts(&row.key.cluster, &row.pod.namespace, &row.pod.name);
            matches!(fact, Lookup::Known(fact, _) if stays(&fact.owner))
                || self.reads.pod_deleted_at(row).is_some()
        })
    }

    pub(super) async fn check_move(&self, request: &Allocate) -> Result<(), Failure> {
        match self.moves.get(&request.node).filter(|one| one.is_pending) {
            // Rare, so it stays out of every other ADD's future.
            Some(pending) => Box::pin(self.refuse_if_drained(request, pending.node)).await,
            None => Ok(()),
        }
    }

    async fn refuse_if_drained(&self, request: &Allocate, node: NodeId) -> Result<(), Failure> {
        let look = move |ledger: &Ledger| {
            ledger
                .node(node)
                .map(|_| Vec::from_iter(ledger.node_allocations(node).cloned()))
        };
        let Some(pods) = self.reads.read(look).await? else {
            return Ok(());
        };
        let is_running = pods
            .iter()
            .any(|row| row.key.container == request.key.container);
        if is_running || !self.is_drained(&pods) {
            return Ok(());
        }
        let is_neighbour = |row: &Arc<Allocation>| {
            row.key.cluster == request.key.cluster && row.pod.namespace == request.pod.namespace
        };
        let until = if pods.is_empty() {
            "within 30 s".to_owned()
        } else if pods.iter().all(is_neighbour) {
            format!("once you have deleted these pods: {}", pod_names(&pods))
        } else {
            // The pod's namespace reads this in an event.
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
            .note_refusal(&request.key.cluster, &request.pod, &failure);
        Err(failure)
    }
}

/// "shop/db-0, shop/web-1 and 3 more".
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
