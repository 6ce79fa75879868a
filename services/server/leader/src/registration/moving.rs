//! Moves a node to another zone or pool after its Kubernetes labels have changed. The move happens
//! once the node has no sandboxes, or has rebooted. The node is removed, which returns its ENIs,
//! and is then registered again.
//!
//! 1. Every second, the leader finds relabelled nodes and checks whether they could be registered
//!    with their new labels. A node that fails this check stays as it is.
//! 2. Once the node is drained, the leader refuses new sandboxes on it, and the agent returns the
//!    addresses lent to it.
//! 3. Once the node is empty, its next session renewal is refused. The agent then opens a new
//!    session, which moves the node. If the node has no agent, the leader moves it directly.

use super::joined::{Joined, Relabelled, Zones};
use super::joining::{check_zone, unregistered};
use super::{KnownNode, Opening, Registration};
use crate::admission::{Move, pod_names};
use berth_domain::Ledger;
use berth_domain::command::RegisterNode;
use berth_domain::id::{NodeId, NodeName};
use berth_domain::row::{Allocation, Node};
use berthd_allocator::sessions::Lent;
use berthd_facts::{NodeRegistrationDetails, Stamp};
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// How often the leader checks for nodes whose labels have changed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Makes the check for relabelled nodes less frequent in large clusters. While no node needs to
/// move, `node count / NODES_PER_SKIPPED_CHECK` checks are skipped after each check that runs.
const NODES_PER_SKIPPED_CHECK: usize = 1_000;

impl Registration {
    /// Periodically updates the list of relabelled nodes that admission uses. Never returns.
    pub async fn watch_labels(self: Arc<Self>) {
        let mut ticks = berthd_replica::ticker::every(CHECK_INTERVAL);
        let mut unchanged_at = None;
        loop {
            ticks.tick().await;
            let skipped = self
                .find_moves(&mut unchanged_at)
                .await
                .unwrap_or_else(|failure| {
                    tracing::debug!(%failure, "cannot look for relabelled nodes; trying again");
                    0
                });
            for _ in 0..skipped {
                ticks.tick().await;
            }
        }
    }

    /// Finds the nodes whose labels have changed. Moves any of them that have no agent and are
    /// ready to move. Returns how many of the next periodic checks to skip.
    ///
    /// `unchanged_at` is the stamp of the last check that found no node to move. The nodes are not
    /// compared again while the stamp stays the same.
    async fn find_moves(
        self: &Arc<Self>,
        unchanged_at: &mut Option<Stamp>,
    ) -> Result<usize, Failure> {
        if !self.reads.role().leads() {
            self.admission.moves.replace(Vec::new());
            return Ok(0);
        }
        let any_joined = |ledger: &Ledger| ledger.nodes().any(|node| node.joined);
        let ledger = self
            .reads
            .read_stale(move |ledger, _| any_joined(ledger).then(|| Arc::new(ledger.clone())));
        let Some(ledger) = ledger.await? else {
            self.admission.moves.replace(Vec::new());
            return Ok(0);
        };
        let frozen = Arc::clone(&ledger);
        let facts = self.reads.facts().clone();
        let stamp = facts.stamp(&ledger);
        if stamp.is_some() && stamp == *unchanged_at {
            return Ok(ledger.nodes().count() / NODES_PER_SKIPPED_CHECK);
        }
        let found = blocking(move || {
            let mut nodes = Joined::movable(&frozen);
            let compared = nodes.len();
            nodes.retain(|joined| {
                joined.relabelled(&facts).is_some() || joined.fallback().is_some()
            });
            Ok((nodes, compared))
        });
        let (nodes, compared) = found.await?;
        *unchanged_at = stamp.filter(|_| nodes.is_empty());
        let mut moves = JoinSet::new();
        for joined in &nodes {
            if let Some(relabelled) = joined.relabelled(self.reads.facts()) {
                let node = Arc::clone(&joined.node);
                moves.spawn(Arc::clone(self).prepare(Arc::clone(&ledger), node, relabelled));
            }
        }
        self.admission.moves.replace(moves.join_all().await);
        for joined in nodes.iter().filter(|joined| !joined.has_agent) {
            if let Err(failure) = self.follow_labels(&ledger, joined).await {
                tracing::debug!(node = %joined.node.name, %failure, "cannot move the node yet; trying again");
            }
        }
        Ok(if nodes.is_empty() {
            compared / NODES_PER_SKIPPED_CHECK
        } else {
            0
        })
    }

    async fn prepare(
        self: Arc<Self>,
        ledger: Arc<Ledger>,
        node: Arc<Node>,
        relabelled: Relabelled,
    ) -> (NodeName, Move) {
        let pods: Vec<_> = ledger.node_allocations(node.id).cloned().collect();
        let is_drained = self.admission.is_drained(&pods);
        let before = self.admission.moves.get(&node.name);
        let was_checked = before
            .is_some_and(|before| before.change == relabelled.change && before.obstacle.is_none());
        // While the node waits to be drained, check its target zone or pool only once. The check
        // calls the cloud, and many nodes may wait for days.
        let obstacle = if was_checked && !is_drained {
            None
        } else {
            self.check_target(&ledger, &node, &relabelled.place)
                .await
                .err()
        };
        let is_pending = obstacle.is_none() && !relabelled.needs_reboot;
        if is_pending && is_drained {
            self.sessions.recall(Lent::To(node.name.clone()));
        }
        let found = Move {
            node: node.id,
            change: relabelled.change,
            obstacle: obstacle.map(|failure| match failure {
                Failure::Unregistered { why, .. } => why,
                other => other.to_string(),
            }),
            is_pending,
            is_due: is_pending && is_empty(&ledger, node.id),
        };
        (node.name.clone(), found)
    }

    async fn check_target(
        &self,
        ledger: &Ledger,
        node: &Node,
        place: &NodeRegistrationDetails,
    ) -> Result<(), Failure> {
        let name = &node.name;
        let Some(pool) = &place.pool else {
            let zone = Zones::of(ledger)
                .zone_for_label(place.zone.as_ref())
                .cloned();
            return check_zone(ledger, zone)
                .map(drop)
                .map_err(|why| unregistered(name, why(name)));
        };
        let boot = match ledger.last_session(node.id) {
            Some(session) => session.boot.clone(),
            None => self.on_behalf_of(name).boot,
        };
        self.in_pool(name, place, pool, &boot).await.map(drop)
    }

    /// Returns true if the node will move to another zone or pool once its last sandbox has ended,
    /// and should therefore get no new pods.
    pub fn is_moving(&self, node: &NodeName) -> bool {
        self.admission
            .moves
            .get(node)
            .is_some_and(|node_move| node_move.is_pending)
    }

    /// Returns true if the node is ready to move. Its next session then moves it, provided that its
    /// agent has returned the addresses lent to it.
    pub(crate) fn is_ready_to_move(&self, joined: &Joined) -> bool {
        let found = self.admission.moves.get(&joined.node.name);
        found.is_some_and(|node_move| node_move.is_due && node_move.node == joined.node.id)
    }

    /// Returns a warning if the node's Kubernetes labels differ from its registration.
    pub fn relabelled_warning(&self, ledger: &Ledger, node: NodeId) -> Option<String> {
        self.move_warning(
            &Joined::of(ledger, node)?,
            ledger.node_allocations(node).cloned(),
        )
    }

    /// Returns a warning that explains what a relabelled node is waiting for before it can move, or
    /// `None` if its labels have not changed. `pods` are the node's allocations.
    pub(crate) fn move_warning(
        &self,
        joined: &Joined,
        pods: impl Iterator<Item = Arc<Allocation>>,
    ) -> Option<String> {
        let Relabelled {
            change,
            needs_reboot,
            ..
        } = joined.relabelled(self.reads.facts())?;
        let name = &joined.node.name;
        let pods = Vec::from_iter(pods);
        let found = self
            .admission
            .moves
            .get(name)
            .filter(|node_move| node_move.change == change);
        Some(match found.and_then(|node_move| node_move.obstacle) {
            Some(why) => format!("{change}; it stays as it is, because {why}"),
            None if needs_reboot => format!(
                "{change}; the change takes effect at its next reboot, and its pods keep their addresses until then. Run `kubectl drain \
                 {name}` and reboot it, or revert the label"
            ),
            None if pods.is_empty() && !joined.has_agent => {
                format!("{change}; it has no pods, and moves within 30 s")
            }
            None if pods.is_empty() => {
                format!("{change}; it has no pods, and moves within 30 s if its berth-agent runs")
            }
            None => format!(
                "{change}; it moves once these pods are gone: {}. Run `kubectl drain {name} --ignore-daemonsets` and delete the pods \
                 that remain, or revert the label",
                pod_names(&pods)
            ),
        })
    }

    /// Removes a relabelled node if it can move now, and returns the command that registers it
    /// again. Returns `None` if the node stays.
    pub(super) async fn leave_if_relabelled(
        &self,
        known: &KnownNode,
        opening: &Opening,
    ) -> Result<Option<RegisterNode>, Failure> {
        let (Some(last), Some(joined)) = (&known.last, &known.joined) else {
            return Ok(None);
        };
        let has_rebooted = last.boot != opening.boot;
        if !(has_rebooted || self.is_ready_to_move(joined))
            || joined.relabelled(self.reads.facts()).is_none()
        {
            return Ok(None);
        }
        // Removing the node would free the addresses of a machine that may still run.
        let node = Arc::clone(&known.node);
        let boot = opening.boot.clone();
        let has_other_machine = self.reads.read(move |ledger| {
            let mut rows = ledger.node_allocations(node.id);
            rows.any(|row| node.may_run_side_by_side(&row.boot, &boot))
        });
        if has_other_machine.await? {
            return Ok(None);
        }
        // If the node cannot be registered with its new labels, leave it as it is. Its warning
        // already explains the reason.
        let Ok(register) = self
            .registration_from_facts(opening, Some(&last.boot))
            .await
        else {
            return Ok(None);
        };
        let why = "the node has no pods left, and registers again with its Node's current zone, pool and instance";
        match self.leave(opening, &known.node, has_rebooted, why).await {
            // The ledger refused the removal, because a pod has started in the meantime or the
            // agent still has lent addresses.
            Err(Failure::Refused(_)) if !has_rebooted => Ok(None),
            left => left.map(|()| Some(register)),
        }
    }
}

/// Returns true if the node certainly has no pods.
///
/// Having no allocations is not enough, because after a restore the node may run pods that the
/// ledger lacks. So the recovery must be over, and must have found no such pods ("strays") on the
/// node.
fn is_empty(ledger: &Ledger, node: NodeId) -> bool {
    ledger.node_allocations(node).next().is_none()
        && ledger.node_strays(node).next().is_none()
        && !ledger.is_recovering()
}
