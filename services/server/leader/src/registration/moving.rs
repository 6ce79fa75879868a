//! Moves a relabelled node once it has no sandbox, or has rebooted: it is removed, which returns its ENIs, and joins again.
//!
//! 1. Each second the leader looks for such nodes, and checks that they could join. One that could not stays as it is.
//! 2. Once the node is drained, the gate refuses new sandboxes, and the agent returns its lent addresses.
//! 3. Once it is empty, its next renewal is refused. The agent opens a new session, and that moves the node. The leader moves one without an agent.

use super::joined::{Joined, Relabelled, Zones};
use super::joining::{check_zone, unregistered};
use super::{Known, Opening, Registration};
use crate::admission::{Move, pod_names};
use berth_domain::Ledger;
use berth_domain::command::RegisterNode;
use berth_domain::id::{NodeId, NodeName};
use berth_domain::row::{Allocation, Node};
use berthd_allocator::sessions::Lent;
use berthd_facts::NodePlace;
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// While no node moves, the leader skips one look for every so many nodes that it has compared.
const NODES_PER_LOOK: usize = 1_000;

impl Registration {
    /// Keeps the gate's list of relabelled nodes, until the process ends.
    pub async fn watch_labels(self: Arc<Self>) {
        let mut ticks = berthd_replica::ticker::every(LOOK_EVERY);
        loop {
            ticks.tick().await;
            let skipped = self.find_moves().await.unwrap_or_else(|failure| {
                tracing::debug!(%failure, "cannot look for relabelled nodes; trying again");
                0
            });
            for _ in 0..skipped {
                ticks.tick().await;
            }
        }
    }

    /// Returns the number of looks to skip.
    async fn find_moves(self: &Arc<Self>) -> Result<usize, Failure> {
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
        let found = blocking(move || {
            let mut nodes = Joined::movable(&frozen);
            let compared = nodes.len();
            nodes.retain(|one| one.relabelled(&facts).is_some() || one.fallback().is_some());
            Ok((nodes, compared))
        });
        let (nodes, compared) = found.await?;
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
            compared / NODES_PER_LOOK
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
        // A whole fleet may wait for its drain for days, and must not ask the cloud all that time.
        let obstacle = match was_checked && !is_drained {
            true => None,
            false => self
                .check_target(&ledger, &node, &relabelled.place)
                .await
                .err(),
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
        place: &NodePlace,
    ) -> Result<(), Failure> {
        let name = &node.name;
        let Some(pool) = &place.pool else {
            let zone = Zones::of(ledger).serving(place.zone.as_ref()).cloned();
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

    /// Whether the node waits for its last sandbox to end, and should get no new pods.
    pub fn is_moving(&self, node: &NodeName) -> bool {
        self.admission
            .moves
            .get(node)
            .is_some_and(|one| one.is_pending)
    }

    /// Whether a new session would move the node, once its agent has returned the lent addresses.
    pub(crate) fn is_due(&self, joined: &Joined) -> bool {
        let found = self.admission.moves.get(&joined.node.name);
        found.is_some_and(|one| one.is_due && one.node == joined.node.id)
    }

    /// Why the node is not where its labels say, if so.
    pub fn relabelled_warning(&self, ledger: &Ledger, node: NodeId) -> Option<String> {
        self.move_warning(
            &Joined::of(ledger, node)?,
            ledger.node_allocations(node).cloned(),
        )
    }

    /// What a relabelled node with these pods waits for.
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
        let (name, pods) = (&joined.node.name, Vec::from_iter(pods));
        let found = self
            .admission
            .moves
            .get(name)
            .filter(|one| one.change == change);
        Some(match found.and_then(|one| one.obstacle) {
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

    /// Removes a relabelled node that can move now, and returns its new registration.
    pub(super) async fn leave_if_relabelled(
        &self,
        known: &Known,
        opening: &Opening,
    ) -> Result<Option<RegisterNode>, Failure> {
        let (Some(last), Some(joined)) = (&known.last, &known.joined) else {
            return Ok(None);
        };
        let has_rebooted = last.boot != opening.boot;
        if !(has_rebooted || self.is_due(joined)) || joined.relabelled(self.reads.facts()).is_none()
        {
            return Ok(None);
        }
        // The node's warning says why it cannot join.
        let Ok(register) = self
            .registration_from_facts(opening, Some(&last.boot))
            .await
        else {
            return Ok(None);
        };
        let why = "the node has no pods left, and registers again with its Node's current zone, pool and instance";
        match self.leave(opening, &known.node, has_rebooted, why).await {
            // A pod has come meanwhile, or the agent still has lent addresses.
            Err(Failure::Refused(_)) if !has_rebooted => Ok(None),
            left => left.map(|()| Some(register)),
        }
    }
}

/// After a restore, pods may run that the ledger has no allocation for.
fn is_empty(ledger: &Ledger, node: NodeId) -> bool {
    ledger.node_allocations(node).next().is_none()
        && ledger.node_strays(node).next().is_none()
        && !ledger.is_recovering()
}
