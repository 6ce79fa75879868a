//! The journal's state: the queued commands, the raft entries in flight, and the proposers that
//! wait for their outcomes.

use super::{LedgerClock, StepDetector};
use crate::codec::{Entry, encode_entry};
use crate::failure::Failure;
use crate::planted::{self, Planted};
use crate::request::proposal;
use crate::spans;
use berth_actors::Reply;
use berth_domain::command::{Command, Header, Live, Proposal};
use berth_domain::id::Principal;
use berth_domain::outcome::{Answer, Refusal};
use berth_domain::version::{ClusterVersion, LOWEST_SERVED};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use tracing::Span;

/// The most commands in one raft entry. Applying that many takes under 2 ms, which is far less than
/// the heartbeat interval.
pub(crate) const COMMANDS_MAX: usize = 512;
/// The target size limit for a raft entry. It is half of what raft accepts, so the estimates of
/// command sizes need not be exact.
const ENTRY_TARGET_BYTES: usize = 512 * 1024;
/// The assumed size of an encoded command. Few commands are larger. For commands that contain
/// lists, [`estimated_bytes`] adds an estimate for the list.
const COMMAND_ESTIMATED_BYTES: usize = 512;
/// The most raft entries in flight at once: one being synced and sent, and one being packed or
/// applied. Allowing more would only make each entry smaller.
pub(crate) const ENTRIES_MAX: usize = 2;
/// The most commands that may wait in the journal's queue, which is about one second of work at
/// full speed. Further commands fail with `Busy`.
pub(crate) const QUEUE_MAX: usize = 16_384;
/// How many times the journal proposes an entry that raft cannot accept. The attempts are 5 ms
/// apart. After the last one, the entry's commands fail with `Busy`.
const OFFERS_MAX: u32 = 200;
/// The retry delay suggested to a caller whose command failed with `Busy`.
const RETRY_AFTER_MS: u64 = 50;

/// The result that a command's proposer receives: the ledger's answer, or the reason why there is
/// none.
pub type Committed = Result<Answer, Failure>;

/// A message that asks the journal to commit one command.
#[derive(Debug)]
pub struct Propose {
    /// The command, together with who requested it and why.
    pub proposal: Proposal,
    /// The tracing span of the request. The time from queueing to commit is recorded as a child
    /// span.
    pub span: Span,
    /// The monotonic time at which the proposer stops waiting. If the command is not in an entry by
    /// then, it is dropped without effect. `None` means no deadline.
    pub until_ms: Option<u64>,
    /// Receives the result exactly once: the ledger's answer, or the reason why there is none.
    pub reply: Reply<Committed>,
}

#[derive(Debug)]
pub struct JournalState {
    boot: [u8; 16],
    limits: Limits,
    batch: u64,
    term: Option<Term>,
    pub(super) steps: StepDetector,
    queue: VecDeque<Propose>,
    under_way: BTreeMap<u64, InFlight>,
}

/// The limits on the size of the journal's entries and of its queue.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The most commands in one raft entry, from 1 to [`COMMANDS_MAX`].
    pub commands: usize,
    /// The most raft entries that may be in flight at once.
    pub entries: usize,
    /// The most commands that may wait to be packed into an entry.
    pub queue: usize,
}

#[derive(Debug)]
struct Term {
    clock: LedgerClock,
    /// The cluster version that new entries are written with.
    version: ClusterVersion,
}

#[derive(Debug)]
struct InFlight {
    data: Bytes,
    offers: u32,
    waiting: Vec<Waiting>,
}

#[derive(Debug)]
struct Waiting {
    reply: Reply<Committed>,
    /// The command's `journal.commit` tracing span, which ends when the reply is sent.
    commit: Span,
}

// === impl Limits ===

impl Default for Limits {
    fn default() -> Self {
        Self {
            commands: COMMANDS_MAX,
            entries: ENTRIES_MAX,
            queue: QUEUE_MAX,
        }
    }
}

// === impl JournalState ===

impl JournalState {
    /// Creates an empty journal state. `boot` is the UUID of this start of the process. It ensures
    /// that another process's entry is never mistaken for one of ours.
    pub fn new(boot: [u8; 16]) -> Self {
        Self {
            boot,
            limits: Limits::default(),
            batch: 0,
            term: None,
            steps: StepDetector::default(),
            queue: VecDeque::new(),
            under_way: BTreeMap::new(),
        }
    }

    /// Replaces the default limits on entry size and queue length.
    pub fn with_limits(mut self, limits: Limits) -> Self {
        self.limits = limits;
        self
    }

    /// Starts a term in which this replica is the leader. `version` is the ledger's cluster
    /// version. Any commands left from an earlier term are failed.
    pub fn begin(&mut self, clock: LedgerClock, version: ClusterVersion) {
        self.fail_all_pending();
        self.term = Some(Term { clock, version });
    }

    /// Records that the cluster version has risen, so that new entries are written with that
    /// version.
    pub(crate) fn raise_version(&mut self, version: ClusterVersion) {
        if let Some(term) = &mut self.term {
            term.version = term.version.max(version);
        }
    }

    /// Fails all pending commands because the leadership was lost. Those already proposed to raft
    /// fail with an unknown outcome. Those still queued had no effect, and fail with `NotLeader`.
    pub fn fail_all_pending(&mut self) {
        self.term = None;
        for (_, entry) in std::mem::take(&mut self.under_way) {
            for waiting in entry.waiting {
                waiting.reply.answer(Err(leadership_lost()));
            }
        }
        for pending in self.queue.drain(..) {
            pending.reply.answer(Err(not_leader()));
        }
    }

    /// Queues a command. Rejects it at once if this replica is not the leader, the cluster version
    /// is too low for it, or the queue is full.
    pub fn propose(&mut self, propose: Propose) {
        let Some(term) = &self.term else {
            return propose.reply.answer(Err(not_leader()));
        };
        if let Some(refusal) = version_refusal(&propose.proposal, term.version) {
            return propose.reply.answer(Err(Failure::Refused(refusal)));
        }
        if self.queue.len() >= self.limits.queue {
            return propose.reply.answer(Err(busy()));
        }
        let span = spans::commit(&propose.span);
        self.queue.push_back(Propose { span, ..propose });
    }

    /// Packs queued commands into the next raft entry, and returns its batch number and encoded
    /// bytes. Returns `None` if no command is waiting or too many entries are in flight.
    pub fn pack(&mut self, now_ms: u64, wall_ms: u64) -> Option<(u64, Bytes)> {
        if self.under_way.len() >= self.limits.entries {
            return None;
        }
        let version = self.term.as_ref()?.version;
        // No command may precede the one that raises an old ledger. A server of 0.9.0 could refuse
        // it at the old version, while this release would apply it.
        if let Some(step) = self.steps.read(now_ms, wall_ms)
            && version >= LOWEST_SERVED
        {
            // Record the clock jump as the entry's first command. Events before that command's
            // revision were then dated by the old clock, and later events by the new one.
            // The name is a short constant, so it is always valid.
            let principal = Principal::new("berthd/clock").expect("plain");
            self.queue.push_front(Propose {
                proposal: proposal(&principal, None, None, Command::NoteClockStep(step)),
                span: Span::none(),
                until_ms: None,
                reply: Reply::call(|_| {}),
            });
        }
        let (proposals, waiting) = self.take_next_batch(now_ms);
        if proposals.is_empty() {
            return None;
        }
        let term = self.term.as_ref()?;
        let header = Header {
            ledger_time_ms: if planted::has(Planted::WallClock) {
                term.clock.ledger_ms(now_ms) + planted::wall_jump_ms(wall_ms, now_ms)
            } else {
                term.clock.ledger_ms(now_ms)
            },
            wall_time_ms: wall_ms,
        };
        self.batch += 1;
        let batch = self.batch;
        for entry in &waiting {
            spans::record_batch(&entry.commit, batch, waiting.len());
        }
        // Copy the bytes into an allocation of exactly the right size, because the raft log keeps
        // them in memory for a long time.
        let data = Bytes::copy_from_slice(&encode_entry(&Entry {
            header,
            leader_boot: self.boot,
            batch,
            version: written_at(term.version, &proposals),
            proposals,
        }));
        let under_way = InFlight {
            data: data.clone(),
            offers: 1,
            waiting,
        };
        self.under_way.insert(batch, under_way);
        Some((batch, data))
    }

    fn take_next_batch(&mut self, now_ms: u64) -> (Vec<Proposal>, Vec<Waiting>) {
        let count = self.queue.len().min(self.limits.commands);
        let mut proposals = Vec::with_capacity(count);
        let mut waiting = Vec::with_capacity(count);
        let mut bytes = 0;
        while proposals.len() < self.limits.commands && bytes < ENTRY_TARGET_BYTES {
            let next = self
                .queue
                .front()
                .map(|next| estimated_bytes(&next.proposal));
            // Leave a command for the next entry if it would make this one too large, because raft
            // rejects oversized entries. A very large command thus gets an entry of its own.
            if next.is_some_and(|next| bytes > 0 && bytes + next > ENTRY_TARGET_BYTES) {
                break;
            }
            let Some(pending) = self.queue.pop_front() else {
                break;
            };
            if pending.until_ms.is_some_and(|until_ms| until_ms < now_ms) {
                pending.reply.answer(Err(busy()));
                continue;
            }
            bytes += next.unwrap_or_default();
            proposals.push(pending.proposal);
            waiting.push(Waiting {
                reply: pending.reply,
                commit: pending.span,
            });
        }
        (proposals, waiting)
    }

    /// Handles an applied log entry. If this process proposed it and its proposers are still
    /// waiting, sends each of them its answer.
    pub fn applied(&mut self, leader_boot: [u8; 16], batch: u64, index: u64, answers: Vec<Answer>) {
        if leader_boot != self.boot {
            return;
        }
        let Some(entry) = self.under_way.remove(&batch) else {
            return;
        };
        for (waiting, answer) in entry.waiting.into_iter().zip(answers) {
            spans::record_log_index(&waiting.commit, index);
            waiting.reply.answer(Ok(answer));
        }
    }

    /// Returns the bytes of an entry that raft could not accept, so that it can be proposed again.
    /// After `OFFERS_MAX` attempts, fails the entry's commands with `Busy` and returns `None`.
    pub fn next_retry(&mut self, batch: u64) -> Option<Bytes> {
        let entry = self.under_way.get_mut(&batch)?;
        if entry.offers < OFFERS_MAX {
            entry.offers += 1;
            return Some(entry.data.clone());
        }
        self.fail(batch, &raft_busy());
        None
    }

    /// Returns true if no later batch than `batch` is in flight.
    pub(crate) fn is_last(&self, batch: u64) -> bool {
        self.under_way.range(batch + 1..).next().is_none()
    }

    /// Fails all commands of a batch with `failure`. Call this only if the entry is certain to have
    /// no effect.
    pub fn fail(&mut self, batch: u64, failure: &Failure) {
        let Some(entry) = self.under_way.remove(&batch) else {
            return;
        };
        for waiting in entry.waiting {
            waiting.reply.answer(Err(failure.clone()));
        }
    }

    /// Returns the number of commands that wait to be packed into an entry.
    pub(crate) fn queued(&self) -> usize {
        self.queue.len()
    }

    /// Returns the number of entries that were proposed and have no outcome yet.
    pub fn under_way(&self) -> usize {
        self.under_way.len()
    }
}

/// Returns a refusal if the command needs a higher cluster version than the current one. Some
/// member might still run a release that cannot apply such a command.
fn version_refusal(proposal: &Proposal, current: ClusterVersion) -> Option<Refusal> {
    let needed = proposal.command.min_version();
    (needed > current).then(|| Refusal::VersionTooLow {
        command: proposal.command.name(),
        needed,
        current,
    })
}

fn written_at(current: ClusterVersion, proposals: &[Proposal]) -> ClusterVersion {
    let written = |version, proposal: &Proposal| proposal.command.written_at(version);
    proposals.iter().fold(current, written)
}

/// Estimates the encoded size of a command, in bytes.
fn estimated_bytes(proposal: &Proposal) -> usize {
    let addresses = match &proposal.command {
        Command::Stock(stock) => stock.addresses.len(),
        Command::Reclaim(reclaim) => reclaim.addresses.len(),
        Command::Forget(forget) => forget.addresses.len(),
        Command::CreateVSwitch(create) => 2 * create.exclusions.len(),
        _ => 0,
    };
    let living = match &proposal.command {
        Command::ConfirmNode(confirm) => confirm.live.iter().map(estimated_live_bytes).sum(),
        _ => 0,
    };
    let binds = match &proposal.command {
        Command::BindAll(all) => all.binds.len(),
        _ => 1,
    };
    if let Command::Import(import) = &proposal.command {
        return COMMAND_ESTIMATED_BYTES + import.size_bytes();
    }
    // An encoded address takes at most 20 bytes, including its protobuf tags.
    COMMAND_ESTIMATED_BYTES * binds + addresses * 20 + living
}

fn estimated_live_bytes(live: &Live) -> usize {
    let key = &live.key;
    let pod = &live.pod;
    let names = [
        key.cluster.as_str(),
        key.network.as_str(),
        key.container.as_str(),
        key.interface.as_str(),
        pod.namespace.as_str(),
        pod.name.as_str(),
        pod.uid.as_str(),
        live.boot.as_str(),
    ];
    // Add 80 bytes for everything besides the names and addresses: protobuf tags and lengths, a
    // timestamp and an ENI id.
    let names: usize = names.iter().map(|name| name.len()).sum();
    names + 80 + live.addresses.len() * 20
}

fn leadership_lost() -> Failure {
    if planted::has(Planted::UnknownIsFailure) {
        not_leader()
    } else {
        Failure::Unknown {
            reason: "the leader changed during the request",
        }
    }
}

/// Returns the failure for a command that had no effect because the queue was full, or because its
/// deadline passed while it was queued.
fn busy() -> Failure {
    Failure::Busy {
        what: "too many changes are waiting to be written",
        retry_after_ms: RETRY_AFTER_MS,
    }
}

/// Returns the failure for a command whose entry raft did not accept, so that the command had no
/// effect. Either all retries failed, or the entry could not be retried because a later one was
/// already in flight.
pub(super) fn raft_busy() -> Failure {
    Failure::Busy {
        what: "raft replication to the other servers cannot accept more changes yet",
        retry_after_ms: RETRY_AFTER_MS,
    }
}

pub(super) fn not_leader() -> Failure {
    Failure::NotLeader {
        leader_endpoint: None,
    }
}
