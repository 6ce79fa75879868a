//! Detects that the servers have lost data. Each call from an agent carries the last ledger
//! position that the agent has seen. The guard compares this position with the ledger, and starts a
//! recovery if the ledger has been rolled back.

mod copy;
mod verdict;

pub use copy::CopyVerdict;

use crate::admission::AdmissionGate;
use berth_domain::Ledger;
use berth_domain::apply::JUMP_MIN;
use berth_domain::command::{Command, Recover};
use berth_domain::event::Chain;
use berth_domain::id::{ClusterId, NodeName, Revision, SessionEpoch};
use berth_domain::ledger::Position;
use berth_domain::row::{RecoveryKind, UNKNOWN_NODES};
use berth_proto::v1::LedgerPosition;
use berthd_replica::failure::Failure;
use berthd_replica::journal::WallClock;
use berthd_replica::planted::{self, Planted};
use berthd_replica::versions::server_proposal;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::{Instant, timeout};
use verdict::{Verdict, newest};

/// How long to wait until the history has been written up to the revision that an agent reports.
/// The history's hash at that revision can then be compared with the agent's. The history is
/// usually only milliseconds behind. If the wait times out, only the revision numbers are compared.
const HISTORY_WITHIN: Duration = Duration::from_millis(500);
/// The maximum number of entries in each of the guard's per-node collections. It keeps a client
/// from exhausting memory by inventing node names.
const NODES_MAX: usize = 10_000;

/// How the ledger position that a node remembers compares with this ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PositionStatus {
    /// The ledger contains every change that the node has seen.
    Current,
    /// The node has seen changes that the ledger lacks, so it may run pods that are not recorded.
    /// It must report its pods before it receives any data from the servers.
    Ahead,
}

/// The reason why the servers refuse all calls from a node: the node belongs to a cluster that has
/// replaced this one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "cluster {own} was replaced by cluster {by} in a recovery, so agents refuse it; switch its servers off. If the recovery was a \
     mistake, stop the new servers, and run `berthctl recover reinstate {own}`. If this machine only served a copy in a \
     drill, drain it, stop its agent, empty the agent's --state-dir, and start it again"
)]
pub struct Denial {
    own: ClusterId,
    by: ClusterId,
}

/// The parts of the server process that the ledger guard needs: the ID of this run, the ledger's
/// current position, and the wall clock.
#[derive(Clone)]
pub(crate) struct Process {
    pub boot: [u8; 16],
    pub position: Arc<Mutex<Position>>,
    pub wall: WallClock,
}

/// Detects that the ledger was rolled back, by checking the ledger positions that agents send.
///
/// Its state lasts for the life of the process, and is not reset in a new raft term. A rollback
/// always involves a new process, because a disk can only be rolled back while its server is down.
pub struct LedgerGuard {
    admission: Arc<AdmissionGate>,
    process: Process,
    /// The time at which this process first sent a successful reply to an agent.
    serves_since: OnceLock<Instant>,
    votes: Mutex<Evidence>,
    /// Held while an operator's copy is merged, so that one loss begins only one recovery.
    merging: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Evidence {
    /// The nodes that have reported a position ahead of the ledger.
    ahead: BTreeSet<NodeName>,
    /// The number of nodes in the cluster, as remembered by the nodes in `ahead`. If they disagree,
    /// this is the largest number.
    nodes: usize,
    /// The newest revision reported by any node that was ahead of the ledger or was refused.
    newest: Revision,
    /// The ledger's revision at the time when this process last proposed a recovery.
    proposed_at: Option<Revision>,
    /// Earlier Berth installations whose pods may still be running, identified by their creation
    /// time.
    ///
    /// An installation is added when one of its nodes calls while that node has no pods and this
    /// ledger has no allocations. Its other nodes may still have pods, so their calls must be able
    /// to start a recovery later.
    predecessors: BTreeSet<u64>,
    denied: BTreeMap<NodeName, Denied>,
}

/// Records that a node was refused. The record expires when the next recovery starts, or when the
/// node opens a new session or is removed. Followers can expire their records too, because they see
/// all of these events in the ledger.
struct Denied {
    denial: Denial,
    recovered: Revision,
    session: Option<SessionEpoch>,
}

impl LedgerGuard {
    pub(crate) fn new(admission: Arc<AdmissionGate>, process: Process) -> Self {
        Self {
            admission,
            process,
            serves_since: OnceLock::new(),
            votes: Mutex::default(),
            merging: tokio::sync::Mutex::default(),
        }
    }

    /// A quick check that the agent has seen nothing that this ledger lacks. Returns true if that
    /// is clear without reading the history, for example because this process issued the agent's
    /// position.
    ///
    /// This check is the guard's only cost for an ordinary call.
    pub fn is_current(&self, seen: &LedgerPosition) -> bool {
        let own = self.position();
        seen.revision == 0
            || planted::has(Planted::PositionIgnored)
            || seen.server == self.server()
                && seen.recovered_revision == own.recovered.0
                && newest(seen) <= own.revision
    }

    /// Returns the ledger position to send to an agent with a successful reply.
    ///
    /// If the node was ahead of the ledger, it has reported its pods by now. In that case the
    /// position's `switches` counter is incremented, which tells the agent to replace its own
    /// position with this one.
    pub fn answer(&self, seen: &LedgerPosition, standing: PositionStatus) -> LedgerPosition {
        self.serves_since.get_or_init(Instant::now);
        LedgerPosition {
            switches: seen
                .switches
                .saturating_add(u64::from(standing == PositionStatus::Ahead)),
            server: self.server(),
            ..encode(&self.position())
        }
    }

    /// Returns true if the agent has seen a different history than this server. That is the case if
    /// their hashes differ at the agent's revision. Returns false if the hashes cannot be compared.
    pub async fn has_forked(&self, seen: &LedgerPosition) -> bool {
        let history = self.admission.reads.history();
        let revision = Revision(seen.revision);
        if revision > self.position().revision {
            return false;
        }
        if history.through() < revision {
            drop(timeout(HISTORY_WITHIN, history.wait_for_whole_history(revision)).await);
        }
        let whole_through = history.complete_through();
        match history.chain_at(revision).await {
            Ok(Some(chain)) => seen.chain != short_hash(chain),
            // The history has no entry for this revision. If the revision lies within the stored
            // range, a recovery skipped it, so the agent saw a different history.
            Ok(None) => (history.floor()..=whole_through).contains(&revision),
            Err(_) => false,
        }
    }

    /// Decides whether to serve an agent whose position has failed the quick check in
    /// [`Self::is_current`]. If the position shows that the servers have lost data, this starts a
    /// recovery before it returns.
    pub async fn admit(
        self: &Arc<Self>,
        node: NodeName,
        seen: LedgerPosition,
        has_forked: impl Future<Output = bool>,
    ) -> Result<Result<PositionStatus, Denial>, Failure> {
        let reads = &self.admission.reads;
        let witness = PositionReport {
            guard: Arc::clone(self),
            node,
            seen,
        };
        // Check whether this cluster has been replaced by one that was restored from its data.
        // Followers check this too. Otherwise they would redirect an agent of the new cluster to
        // the old cluster's leader.
        if witness.seen.cluster_id != self.position().cluster.as_str() {
            let witness = witness.clone();
            if let Some(denial) = reads
                .read_stale(move |ledger, _| witness.replaced(ledger))
                .await?
            {
                return Ok(Err(denial));
            }
        }
        reads.require_leader()?;
        let has_forked = has_forked.await;
        let node = witness.node.clone();
        let recover = match reads
            .read(move |ledger| witness.next_step(ledger, has_forked))
            .await?
        {
            Step::Answer(answer) => return Ok(answer),
            Step::Recover(recover) => *recover,
        };
        tracing::warn!(%node, "a node has seen more than the ledger has, so the servers' data were rolled back or lost; new pods wait \
            until the nodes have reported theirs. See `berthctl recover status`");
        let reason = format!(
            "node {:.200} has seen changes that the ledger lacks",
            node.as_str()
        );
        self.admission
            .propose(server_proposal(&reason, recover))
            .await?
            .result?;
        Ok(Ok(PositionStatus::Ahead))
    }

    /// Returns the recovery command that makes agents accept this cluster again. It is needed after
    /// the agents have switched to a cluster that was restored from this one's data.
    pub fn reinstatement(&self, cluster: ClusterId) -> Command {
        let own = self.position().revision;
        // Assume that the restored cluster's revisions are at least `JUMP_MIN` ahead of this
        // ledger, even if no agent has reported that yet.
        let seen = self
            .evidence()
            .newest
            .max(Revision(own.0.saturating_add(JUMP_MIN)));
        Command::Recover(Recover {
            cluster,
            kind: RecoveryKind::Reinstated,
            revision_jump: verdict::jump(own, seen, (self.process.wall)()),
            unknown_nodes: true,
        })
    }

    /// Returns true if a recovery of this same cluster (an "in-place" recovery) can end.
    ///
    /// Such a recovery also waits for any nodes that the ledger has lost. It can end once it waits
    /// for nothing else, the agents' reports show that no node is missing from the ledger, and
    /// every operator has offered its copy.
    pub(crate) fn has_all_reports(&self, ledger: &Ledger) -> bool {
        let facts = self.admission.reads.facts();
        let is_last = ledger.recovery().is_some_and(|row| {
            row.kind.is_in_place()
                && row.waiting.iter().eq([&UNKNOWN_NODES])
                && facts.awaited_operator(row, ledger.version()).is_none()
        });
        let votes = self.evidence();
        is_last
            && (1..=ledger.position().nodes).contains(&votes.nodes)
            && votes
                .ahead
                .iter()
                .all(|name| ledger.node_named(name).is_some())
    }

    /// Returns the nodes that this server has refused and has not served since, each with the
    /// reason.
    pub fn denials(&self, ledger: &Ledger) -> Vec<(NodeName, Denial)> {
        let recovered = ledger.position().recovered;
        let denied = &mut self.evidence().denied;
        denied.retain(|node, entry| {
            entry.recovered == recovered && entry.session == last_session(ledger, node)
        });
        denied
            .iter()
            .map(|(node, entry)| (node.clone(), entry.denial.clone()))
            .collect()
    }

    /// Removes the record that a node was refused. Called when the node has opened or resumed its
    /// session.
    pub(crate) fn forget_denial(&self, node: &NodeName) {
        self.evidence().denied.remove(node);
    }

    fn position(&self) -> Position {
        self.process.position.lock().clone()
    }

    fn server(&self) -> u64 {
        let boot = u128::from_be_bytes(self.process.boot);
        (boot >> 64) as u64 ^ boot as u64
    }

    fn evidence(&self) -> MutexGuard<'_, Evidence> {
        self.votes.lock()
    }
}

/// The ledger position that one node has reported, together with the guard that evaluates it.
#[derive(Clone)]
struct PositionReport {
    guard: Arc<LedgerGuard>,
    node: NodeName,
    seen: LedgerPosition,
}

enum Step {
    Answer(Result<PositionStatus, Denial>),
    Recover(Box<Command>),
}

impl PositionReport {
    fn replaced(&self, ledger: &Ledger) -> Option<Denial> {
        let denial = Denial {
            own: ledger.cluster().clone(),
            by: ClusterId::new(&self.seen.cluster_id).ok()?,
        };
        verdict::is_replaced(ledger, &self.node, &self.seen)
            .then(|| self.deny(ledger, &mut self.guard.evidence(), denial))
    }

    fn deny(&self, ledger: &Ledger, votes: &mut Evidence, denial: Denial) -> Denial {
        votes.newest = votes.newest.max(newest(&self.seen));
        if votes.denied.len() < NODES_MAX {
            let denied = Denied {
                denial: denial.clone(),
                recovered: ledger.position().recovered,
                session: last_session(ledger, &self.node),
            };
            if votes.denied.insert(self.node.clone(), denied).is_none() {
                tracing::warn!(node = %self.node, "{denial}");
            }
        }
        denial
    }

    fn next_step(&self, ledger: &Ledger, has_forked: bool) -> Step {
        // Check again whether this cluster was replaced. The first check may have run while the
        // server was still replaying its log at startup.
        if let Some(denial) = self.replaced(ledger) {
            return Step::Answer(Err(denial));
        }
        let verdict = verdict::compare(ledger, &self.seen, has_forked);
        let mut votes = self.guard.evidence();
        // This node comes from another Berth installation and has no pods. The ledger cannot be
        // missing any of its allocations, so the node must not start a recovery.
        if self.seen.is_empty && !verdict::is_same_installation(ledger, &self.seen) {
            if ledger.allocations_len() == 0 && votes.predecessors.len() < NODES_MAX {
                votes.predecessors.insert(self.seen.founded_wall_ms);
            }
            return Step::Answer(Ok(PositionStatus::Ahead));
        }
        votes.denied.remove(&self.node);
        if verdict == Verdict::Current {
            return Step::Answer(Ok(PositionStatus::Current));
        }
        votes.nodes = votes.nodes.max(self.seen.nodes as usize);
        votes.newest = votes.newest.max(newest(&self.seen));
        // Count this node as evidence of a rollback, unless it is only ahead because of a planned
        // restore from backup.
        let is_in_place = ledger
            .recovery()
            .is_some_and(|row| row.is_open() && row.kind.is_in_place());
        if (verdict == Verdict::NewLoss || is_in_place) && votes.ahead.len() < NODES_MAX {
            votes.ahead.insert(self.node.clone());
        }
        if verdict == Verdict::KnownLoss || self.must_not_start_recovery(ledger, &votes) {
            return Step::Answer(Ok(PositionStatus::Ahead));
        }
        votes.proposed_at = Some(ledger.revision());
        Step::Recover(Box::new(Command::Recover(Recover {
            cluster: ledger.cluster().clone(),
            kind: RecoveryKind::RolledBack,
            revision_jump: verdict::jump(
                ledger.revision(),
                votes.newest,
                (self.guard.process.wall)(),
            ),
            unknown_nodes: true,
        })))
    }

    /// Returns true if this node's report of lost data must not start a recovery. There are two
    /// such cases:
    /// - This process has already started a recovery.
    /// - Only this node is ahead of the ledger, while other nodes have open sessions and agree with
    ///   it. If the node belongs to this installation, the process must also have been serving
    ///   agents for a whole session lifetime.
    fn must_not_start_recovery(&self, ledger: &Ledger, votes: &Evidence) -> bool {
        if votes
            .proposed_at
            .is_some_and(|at| at < ledger.position().recovered)
        {
            return true;
        }
        let ttl = Duration::from_millis(self.guard.admission.sessions.times().ttl_ms);
        let is_stranger = !verdict::is_same_installation(ledger, &self.seen);
        // A node from another installation may start a recovery if this ledger was empty. The
        // servers' data may have been wiped while that installation's pods kept running. Other
        // nodes may already have accepted the new ledger, but only because they had no pods.
        let was_empty = ledger.allocations_len() == 0
            || votes.predecessors.contains(&self.seen.founded_wall_ms);
        if is_stranger && was_empty {
            return false;
        }
        let mut others = ledger.nodes().filter(|row| row.name != self.node);
        votes.ahead.len() == 1
            && self
                .guard
                .serves_since
                .get()
                .is_some_and(|since| is_stranger || since.elapsed() >= ttl)
            && others.any(|row| ledger.open_session(row.id).is_some())
    }
}

fn last_session(ledger: &Ledger, node: &NodeName) -> Option<SessionEpoch> {
    Some(ledger.last_session(ledger.node_named(node)?.id)?.epoch)
}

/// Converts a ledger position to the message that agents store. The `server` field, which
/// identifies the issuing server process, is left unset.
pub fn encode(position: &Position) -> LedgerPosition {
    LedgerPosition {
        cluster_id: position.cluster.to_string(),
        first_cluster_id: position.first_cluster.to_string(),
        founded_wall_ms: position.founded_wall_ms,
        restored_wall_ms: position.restored_wall_ms,
        recovered_revision: position.recovered.0,
        revision: position.revision.0,
        chain: short_hash(position.chain),
        nodes: u32::try_from(position.nodes).unwrap_or(u32::MAX),
        ..LedgerPosition::default()
    }
}

/// Returns the first 8 bytes of the history's chain hash, which are enough to tell two histories
/// apart.
pub fn short_hash(chain: Chain) -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = chain.0;
    u64::from_be_bytes([a, b, c, d, e, f, g, h])
}
