//! Checks each call of an agent against the ledger that it has served, and begins a recovery if the ledger has gone back.

mod verdict;

use crate::admission::AdmissionGate;
use berth_domain::Ledger;
use berth_domain::apply::JUMP_MIN;
use berth_domain::command::{Command, Recover};
use berth_domain::event::Chain;
use berth_domain::id::{ClusterId, NodeName, Revision, SessionEpoch};
use berth_domain::ledger::Position;
use berth_domain::row::{RecoveryKind, UNKNOWN_NODES};
use berth_domain::version::LIFE_CYCLE;
use berth_proto::v1::LedgerPosition;
use berthd_replica::failure::Failure;
use berthd_replica::journal::WallClock;
use berthd_replica::planted::{self, Planted};
use berthd_replica::versions::server_proposal;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, timeout};
use verdict::{Verdict, newest};

/// The history is usually milliseconds behind. If it stalls, revisions alone decide.
const HISTORY_WITHIN: Duration = Duration::from_millis(500);
/// Whoever makes names up gets no more memory.
const NODES_MAX: usize = 10_000;

/// How a node stands to this ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The ledger has all that the node has seen.
    Current,
    /// It may run pods that the ledger lacks. It must report them before it is told anything.
    Ahead,
}

/// Why a node is not served at all.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denial {
    #[error(
        "cluster {own} was replaced by cluster {by} in a recovery, so agents refuse it; switch its servers off. If the recovery was a \
         mistake, stop the new servers, and run `berthctl recover reinstate {own}`. If this machine only served a copy in a \
         drill, drain it, stop its agent, empty the agent's --state-dir, and start it again"
    )]
    Replaced { own: ClusterId, by: ClusterId },
    #[error(
        "the servers have lost data that this node has seen, and can recover by themselves only from cluster version {LIFE_CYCLE} on; run \
         `berthctl version raise --to {LIFE_CYCLE}`"
    )]
    VersionTooLow,
}

/// What the guard needs of its server.
#[derive(Clone)]
pub(crate) struct Process {
    pub boot: [u8; 16],
    pub position: Arc<Mutex<Position>>,
    pub wall: WallClock,
}

/// Its memory lasts as long as the process: disks go back only while their server is down.
pub struct LedgerGuard {
    admission: Arc<AdmissionGate>,
    process: Process,
    /// When this process first answered an agent.
    serves_since: OnceLock<Instant>,
    votes: Mutex<Votes>,
}

#[derive(Default)]
struct Votes {
    /// The nodes that were ahead of the ledger.
    ahead: BTreeSet<NodeName>,
    /// The most nodes that one of them remembers.
    nodes: usize,
    /// The newest revision that any of them, or a denied node, has seen.
    newest: Revision,
    /// The ledger's revision when this process last proposed a recovery.
    proposed_at: Option<Revision>,
    /// The founding times of the installations whose empty machines found this ledger empty. Their other machines may have pods.
    predecessors: BTreeSet<u64>,
    denied: BTreeMap<NodeName, Denied>,
}

/// A denial, which ends with the ledger's next recovery, or with the node's next session or removal. Followers see these too.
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
        }
    }

    /// Whether the position needs no lookup. That is the guard's only cost for an ordinary call.
    pub fn is_current(&self, seen: &LedgerPosition) -> bool {
        let own = self.position();
        seen.revision == 0
            || planted::has(Planted::PositionIgnored)
            || seen.server == self.server()
                && seen.recovered_revision == own.recovered.0
                && newest(seen) <= own.revision
    }

    /// The position for a successful answer. A node that was ahead has reported by now, and switches to this history.
    pub fn answer(&self, seen: &LedgerPosition, standing: Standing) -> LedgerPosition {
        self.serves_since.get_or_init(Instant::now);
        LedgerPosition {
            switches: seen
                .switches
                .saturating_add(u64::from(standing == Standing::Ahead)),
            server: self.server(),
            ..encode(&self.position())
        }
    }

    /// Whether this leader's history has another hash at the position. False if it cannot tell.
    pub async fn has_forked(&self, seen: &LedgerPosition) -> bool {
        let history = self.admission.reads.history();
        let revision = Revision(seen.revision);
        if revision > self.position().revision {
            return false;
        }
        if history.through() < revision {
            drop(timeout(HISTORY_WITHIN, history.whole_from(revision)).await);
        }
        let whole_through = history.whole_through();
        match history.chain_at(revision).await {
            Ok(Some(chain)) => seen.chain != short_hash(chain),
            // A recovery has skipped it.
            Ok(None) => (history.floor()..=whole_through).contains(&revision),
            Err(_) => false,
        }
    }

    /// Whether the ledger has all that a copy from this position has.
    pub async fn includes(&self, ledger: &Ledger, copy: &LedgerPosition) -> bool {
        verdict::includes(ledger, copy, self.has_forked(copy).await)
    }

    /// Judges a position that is not [current](Self::is_current). If that begins a recovery, it has begun when this returns.
    pub async fn admit(
        self: &Arc<Self>,
        node: NodeName,
        seen: LedgerPosition,
        has_forked: impl Future<Output = bool>,
    ) -> Result<Result<Standing, Denial>, Failure> {
        let reads = &self.admission.reads;
        let witness = Witness {
            guard: Arc::clone(self),
            node,
            seen,
        };
        // Followers say it too, because their hints would lead the agent away from its own cluster.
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
        Ok(Ok(Standing::Ahead))
    }

    /// The command that makes agents accept this cluster again.
    pub fn reinstatement(&self, cluster: ClusterId) -> Command {
        let own = self.position().revision;
        // The restored cluster has jumped from here, even if no agent has said so yet.
        let seen = self
            .votes()
            .newest
            .max(Revision(own.0.saturating_add(JUMP_MIN)));
        Command::Recover(Recover {
            cluster,
            kind: RecoveryKind::Reinstated,
            revision_jump: verdict::jump(own, seen, (self.process.wall)()),
            unknown_nodes: true,
        })
    }

    /// Whether a recovery in place waits only for unknown nodes, and the agents remember none.
    pub(crate) fn has_all_reports(&self, ledger: &Ledger) -> bool {
        let votes = self.votes();
        let is_last = ledger
            .recovery()
            .is_some_and(|row| row.kind.is_in_place() && row.waiting.iter().eq([&UNKNOWN_NODES]));
        is_last
            && (1..=ledger.position().nodes).contains(&votes.nodes)
            && votes
                .ahead
                .iter()
                .all(|name| ledger.node_named(name).is_some())
    }

    /// The nodes that this server has turned away, and has not served since.
    pub fn denials(&self, ledger: &Ledger) -> Vec<(NodeName, Denial)> {
        let recovered = ledger.position().recovered;
        let denied = &mut self.votes().denied;
        denied.retain(|node, one| {
            one.recovered == recovered && one.session == last_session(ledger, node)
        });
        denied
            .iter()
            .map(|(node, one)| (node.clone(), one.denial.clone()))
            .collect()
    }

    /// Ends the denial of a node that has opened or resumed its session.
    pub(crate) fn forget_denial(&self, node: &NodeName) {
        self.votes().denied.remove(node);
    }

    fn position(&self) -> Position {
        self.process
            .position
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    fn server(&self) -> u64 {
        let boot = u128::from_be_bytes(self.process.boot);
        (boot >> 64) as u64 ^ boot as u64
    }

    fn votes(&self) -> MutexGuard<'_, Votes> {
        // Each field is valid by itself.
        self.votes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One node's word about the ledger.
#[derive(Clone)]
struct Witness {
    guard: Arc<LedgerGuard>,
    node: NodeName,
    seen: LedgerPosition,
}

enum Step {
    Answer(Result<Standing, Denial>),
    Recover(Box<Command>),
}

impl Witness {
    fn replaced(&self, ledger: &Ledger) -> Option<Denial> {
        let denial = Denial::Replaced {
            own: ledger.cluster().clone(),
            by: ClusterId::new(&self.seen.cluster_id).ok()?,
        };
        verdict::is_replaced(ledger, &self.node, &self.seen)
            .then(|| self.deny(ledger, &mut self.guard.votes(), denial))
    }

    fn deny(&self, ledger: &Ledger, votes: &mut Votes, denial: Denial) -> Denial {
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
        // The first look may have come while a starting server still replayed its log.
        if let Some(denial) = self.replaced(ledger) {
            return Step::Answer(Err(denial));
        }
        let verdict = verdict::compare(ledger, &self.seen, has_forked);
        let mut votes = self.guard.votes();
        // Such a machine has nothing that the ledger could have lost, so it has no vote.
        if self.seen.is_empty && !verdict::is_same_installation(ledger, &self.seen) {
            if ledger.allocations_len() == 0 && votes.predecessors.len() < NODES_MAX {
                votes.predecessors.insert(self.seen.founded_wall_ms);
            }
            return Step::Answer(Ok(Standing::Ahead));
        }
        let is_too_old = verdict == Verdict::NewLoss && ledger.version() < LIFE_CYCLE;
        if !is_too_old {
            votes.denied.remove(&self.node);
        }
        if verdict == Verdict::Current {
            return Step::Answer(Ok(Standing::Current));
        }
        votes.nodes = votes.nodes.max(self.seen.nodes as usize);
        votes.newest = votes.newest.max(newest(&self.seen));
        // A planned restore's nodes are no votes for a later rollback.
        let is_in_place = ledger
            .recovery()
            .is_some_and(|row| row.is_open() && row.kind.is_in_place());
        if (verdict == Verdict::NewLoss || is_in_place) && votes.ahead.len() < NODES_MAX {
            votes.ahead.insert(self.node.clone());
        }
        if is_too_old {
            // The version waits for this agent, which gets no session before it has risen.
            self.guard
                .admission
                .reads
                .versions()
                .hear_agent(&self.node, true);
            return Step::Answer(Err(self.deny(ledger, &mut votes, Denial::VersionTooLow)));
        }
        if verdict == Verdict::KnownLoss || self.is_outvoted(ledger, &votes) {
            return Step::Answer(Ok(Standing::Ahead));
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

    /// A process recovers once, and not for a single node after the others have agreed with it for a whole session.
    fn is_outvoted(&self, ledger: &Ledger, votes: &Votes) -> bool {
        if votes
            .proposed_at
            .is_some_and(|at| at < ledger.position().recovered)
        {
            return true;
        }
        let ttl = Duration::from_millis(self.guard.admission.sessions.times().ttl_ms);
        let is_stranger = !verdict::is_same_installation(ledger, &self.seen);
        // The servers may have been emptied under this node's pods, and have heard only empty nodes so far.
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

/// As an agent remembers it, but from no server process.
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

/// Enough to tell two histories apart.
pub fn short_hash(chain: Chain) -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = chain.0;
    u64::from_be_bytes([a, b, c, d, e, f, g, h])
}
