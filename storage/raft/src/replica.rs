//! One raft replica, written as a state machine that takes inputs and returns outputs.
//!
//! It does no IO, and uses no clock, no threads and no randomness other than its seed.
//! [`Replica::handle`] mostly just records an input, and [`Replica::outputs`] does the work. This
//! lets many inputs share one append message and one disk write.

pub mod input;
pub mod output;

mod peer;
mod wire;

mod change;
mod propose;
mod read;
mod transfer;

mod apply;
mod compact;
mod ready;
mod snapshot;
mod write;

mod election;
mod report;

mod cache;
mod convert;
mod logger;

#[cfg(feature = "testkit")]
mod probe;
#[cfg(feature = "testkit")]
pub use probe::{EntryMark, MessageKind, PromisedState};

use crate::log_store::{Loaded, Membership};
use crate::options::{
    APPEND_BYTES_MAX, APPENDS_IN_FLIGHT_MAX, APPLY_BYTES_MAX, Options, UNCOMMITTED_BYTES_MAX,
    broken,
};
use crate::state_machine::StateMachine;
use crate::status::Role;
use crate::{log_store, start, state_machine};
use cache::LogCache;
use input::Input;
use output::Output;
use raft::eraftpb::Entry;
use raft::{RawNode, ReadOnlyOption};
use std::collections::VecDeque;

/// One member of a raft cluster: its consensus state and its state machine.
pub struct Replica<M: StateMachine> {
    options: Options,
    node: RawNode<LogCache>,
    machine: M,
    /// The index of the last entry applied to the state machine. `applied_term` is that entry's
    /// term.
    applied: u64,
    applied_term: u64,
    /// The cluster's voters and learners as of the last applied entry.
    membership: Membership,
    role: Role,
    ticks: u64,
    peers: peer::Peers,
    proposals: propose::Proposals,
    reads: read::Reads,
    change: change::Changes,
    transfer: Option<transfer::Transfer>,
    writes: write::Writes,
    snapshots: snapshot::Snapshots,
    durable_elsewhere: u64,
    elections: election::Elections,
    outbox: Vec<Output<M>>,
    /// The entries that are committed but not yet applied, in log order.
    committed: VecDeque<Entry>,
    /// True once this member has been removed from the cluster. It then ignores all messages and
    /// refuses all requests.
    is_removed: bool,
}

/// An unrecoverable error of the replica. The operation is never retried, and the process stops.
#[derive(Debug, thiserror::Error)]
pub enum Fatal {
    /// The log store returned an error.
    #[error("cannot access the raft log on disk")]
    Store(#[from] log_store::Error),
    /// The state machine could not apply an entry or restore a snapshot.
    #[error("cannot update the ledger from the raft log")]
    Machine(#[from] state_machine::Error),
    /// The disk has lost log entries that this replica had acknowledged to the leader.
    #[error(
        "this server acknowledged raft log entry {acknowledged}, but its log ends at {last_index}: the data directory was rolled back or \
         emptied; start it with --rejoin to move the directory aside and join as a new member"
    )]
    RolledBack {
        /// The log index that this member acknowledged earlier, according to the leader.
        acknowledged: u64,
        /// The index of the last entry that is in the log now.
        last_index: u64,
    },
    /// The replica started with an empty store, but the cluster already lists its member id as a
    /// voter.
    #[error(
        "member {member} is already a voter, but its data directory was empty; start it with --rejoin to join as a new member"
    )]
    EmptiedVoter {
        /// This replica's member id.
        member: u64,
    },
    /// A committed membership change could not be decoded or applied.
    #[error(
        "cannot apply the membership change at raft log index {index} (this is a bug, please report it)"
    )]
    Membership {
        index: u64,
        #[source]
        source: raft::Error,
    },
    /// raft-rs asked to install a snapshot that was never downloaded. This is a bug in this crate.
    #[error(
        "cannot install the snapshot at index {index}, because it was never downloaded; this is a bug, please report it"
    )]
    SnapshotMissing { index: u64 },
    /// raft-rs rejected an option or the stored membership.
    #[error(
        "the raft library rejected this server's settings or stored member list (this is a bug, please report it)"
    )]
    Library(#[source] raft::Error),
}

// === impl Replica ===

impl<M: StateMachine> Replica<M> {
    /// Creates a replica from its stored state. Then replays the log entries that follow the
    /// snapshot, as far as they are known to be committed. `machine` must already be restored from
    /// `loaded.snapshot`.
    pub(crate) fn new(
        options: Options,
        loaded: Loaded,
        machine: M,
        replayed: start::Replayed<'_, M>,
    ) -> Result<Self, start::Error> {
        let snapshot = loaded.snapshot.clone().unwrap_or_default();
        let stored_membership = loaded.membership.clone();
        let last_index = loaded.truncated_index + loaded.entries.len() as u64;
        let hard_state = loaded.hard_state;
        let mut applied = snapshot.index;
        if broken!(options, ForgetReplay) {
            applied = hard_state.commit;
        }
        let initial = cache::initial_membership(&loaded);
        let config = configuration(&options, applied);
        let node = RawNode::new(&config, LogCache::new(loaded), &logger::logger())
            .map_err(|source| start::Error::Replay(Box::new(Fatal::Library(source))))?;
        let mut replica = Replica {
            elections: election::Elections::default(),
            node,
            machine,
            applied,
            applied_term: snapshot.term,
            membership: initial.clone(),
            role: Role::default(),
            ticks: 0,
            peers: peer::Peers::default(),
            proposals: propose::Proposals::default(),
            reads: read::Reads::default(),
            change: change::Changes::default(),
            transfer: None,
            writes: write::Writes::new(hard_state, last_index),
            snapshots: snapshot::Snapshots::default(),
            durable_elsewhere: 0,
            outbox: Vec::new(),
            committed: VecDeque::new(),
            is_removed: false,
            options,
        };
        replica
            .replay(replayed)
            .map_err(|fatal| start::Error::Replay(Box::new(fatal)))?;
        replica.resume(initial, stored_membership)?;
        Ok(replica)
    }

    /// Records one input, such as a tick, a message or a proposal. Call [`Replica::outputs`]
    /// afterwards to do the resulting work.
    pub fn handle(&mut self, input: Input) -> Result<(), Fatal> {
        if self.is_removed {
            self.refuse_removed(input);
            return Ok(());
        }
        match input {
            Input::Tick => self.tick(),
            Input::Paused => self.on_process_stall(),
            Input::Messages { from, messages } => self.receive(from, messages)?,
            Input::Propose(data) => self.proposals.waiting.push(data),
            Input::Read(id) => self.queue_read(id),
            Input::Persisted(number) => self.persisted(number)?,
            Input::Transfer { id, to } => self.begin_transfer(id, to),
            Input::Change { id, change } => self.begin_change(id, change),
            Input::KnownStores(stores) => self.peers.set_known_stores(stores),
            Input::DurableElsewhere(index) => {
                self.durable_elsewhere = self.durable_elsewhere.max(index)
            }
            Input::Unreachable(member) => self.unreachable(member),
            Input::SnapshotTaken(meta) => self.snapshot_taken(meta),
            Input::SnapshotArrived { meta, chunks } => self.snapshot_arrived(meta, chunks)?,
            Input::SnapshotFailed { index } => self.snapshot_failed(index),
            Input::SnapshotServing { to } => {
                self.snapshots.record_transfer_progress(to, self.ticks)
            }
        }
        self.refresh_election_timeout();
        Ok(())
    }

    /// Processes all inputs recorded since the last call, and returns the actions that the driver
    /// must take, in order.
    ///
    /// Messages and disk writes are returned first, and applying committed entries may be left to a
    /// later call. Call this again while [`Replica::has_unapplied_entries`] returns true.
    pub fn outputs(&mut self) -> Result<Vec<Output<M>>, Fatal> {
        if !self.is_removed {
            self.flush_proposals();
            self.start_reads();
            self.process_and_apply()?;
            self.answer_reads();
            self.check_transfer();
            self.watch_snapshots();
            self.install_taken_snapshot();
            self.start_snapshot_if_due();
        }
        self.announce_role();
        Ok(std::mem::take(&mut self.outbox))
    }

    /// Returns true if committed entries are still waiting to be applied. The caller should then
    /// call [`Replica::outputs`] again.
    pub fn has_unapplied_entries(&self) -> bool {
        !self.committed.is_empty() && !self.is_removed
    }

    /// Returns how many ticks the driver may sleep before the replica needs a tick. A leader has
    /// nothing to do until its next heartbeat. Any other replica needs every tick.
    pub(crate) fn ticks_until_needed(&self) -> usize {
        let elapsed = self.node.raft.heartbeat_elapsed();
        if self.is_raft_leader() {
            self.options.heartbeat_ticks.saturating_sub(elapsed)
        } else {
            1
        }
    }

    /// Returns the state machine, which reflects all entries up to [`Replica::applied`].
    pub fn machine(&self) -> &M {
        &self.machine
    }

    /// Returns the index of the last entry applied to the state machine.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// Applies all entries that were known to be committed before the restart.
    ///
    /// This must finish before the replica handles any input, because those entries may change the
    /// membership. A replica that acted on an outdated membership could help to elect a second
    /// leader.
    fn replay(&mut self, replayed: start::Replayed<'_, M>) -> Result<(), Fatal> {
        self.process_readies()?;
        while self.has_unapplied_entries() {
            self.apply_each(&mut |replica| replayed(&mut replica.outbox))?;
            self.evict();
            self.process_readies()?;
        }
        Ok(())
    }

    /// Finishes the startup after the log has been replayed:
    /// - checks that the stored membership is one that the replay produced
    /// - starts an election if this replica is the only voter
    /// - reports the replica's role
    fn resume(&mut self, initial: Membership, stored: Membership) -> Result<(), start::Error> {
        let mut seen = vec![initial];
        for output in &self.outbox {
            if let Output::MembershipChanged { membership, .. } = output {
                seen.push(membership.clone());
            }
        }
        // A membership is always stored together with a commit index that includes the entry that
        // set it. Replaying the committed entries must therefore have produced the stored
        // membership at some point. If it did not, the store is inconsistent.
        if !broken!(self.options, ForgetReplay) && !seen.contains(&stored) {
            return Err(start::Error::Inconsistent(
                "the stored member list does not match the raft log".to_owned(),
            ));
        }
        // A sole voter needs no other votes, so it starts its election without waiting for a
        // timeout.
        if self.membership.voters == [self.options.member]
            && self.membership.voters_outgoing.is_empty()
        {
            self.node
                .campaign()
                .map_err(|source| start::Error::Replay(Box::new(Fatal::Library(source))))?;
        }
        self.announce_role();
        Ok(())
    }

    fn tick(&mut self) {
        self.ticks += 1;
        self.tick_election();
        self.write_idle();
        self.evict();
        self.supervise_joint();
    }

    fn refuse_removed(&mut self, input: Input) {
        match input {
            Input::Propose(data) => {
                self.outbox.push(Output::Dropped {
                    data,
                    reason: output::DropReason::Stopping,
                });
            }
            Input::Read(id) => {
                self.outbox.push(Output::ReadRefused {
                    id,
                    reason: output::ReadRefused::Stopping,
                });
            }
            Input::Change { id, .. } => {
                self.outbox.push(Output::ChangeRefused {
                    id,
                    reason: output::ChangeRefused::Stopping,
                });
            }
            Input::Transfer { id, .. } => {
                self.outbox.push(Output::Transferred {
                    id,
                    result: Err(output::TransferRefused::Stopping),
                });
            }
            _ => {}
        }
    }
}

/// Builds the raft-rs configuration. Every setting that matters is set explicitly, with the limits
/// from the `options` module.
fn configuration(options: &Options, applied: u64) -> raft::Config {
    raft::Config {
        id: options.member,
        election_tick: options.election_ticks,
        heartbeat_tick: options.heartbeat_ticks,
        applied,
        max_size_per_msg: APPEND_BYTES_MAX,
        max_inflight_msgs: APPENDS_IN_FLIGHT_MAX,
        check_quorum: true,
        pre_vote: true,
        // Do not use `LeaseBased`: raft-rs answers such reads without checking that the lease is
        // still valid.
        read_only_option: ReadOnlyOption::Safe,
        skip_bcast_commit: true,
        // With `batch_append`, raft-rs would merge append messages without regard to the size
        // limits.
        batch_append: false,
        max_uncommitted_size: UNCOMMITTED_BYTES_MAX,
        max_committed_size_per_ready: APPLY_BYTES_MAX,
        ..raft::Config::default()
    }
}
