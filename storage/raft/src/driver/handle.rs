//! The handle through which the application sends commands to a running replica. It is cheap to
//! clone, and none of its methods block.

use crate::log_store;
use crate::log_store::Membership;
use crate::replica::input::{Change, Input};
use crate::replica::output::{ChangeRefused, ReadRefused, TransferRefused};
use crate::state_machine::StateMachine;
use crate::status::{Sender, Status, StoreId};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::SyncSender;

/// A handle for sending proposals, reads and other commands to a running replica.
pub struct Handle<M: StateMachine> {
    inbox: SyncSender<Command<M>>,
    /// The most reads that may wait in the inbox, which is three quarters of its capacity. Without
    /// this limit, a flood of reads could keep out proposals and messages from peers.
    reads_max: usize,
    shared: Arc<Shared>,
}

/// The error returned when the raft thread's inbox is full or the replica has stopped. The command
/// is discarded, and its callback is dropped without being called.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the server's raft queue is full; try again")]
pub struct Full;

/// The callback of a linearizable read. It is called with the state machine, once the state is
/// certain to be up to date. That means that it contains every write that was acknowledged before
/// the read began.
pub type Query<M> = Box<dyn FnOnce(Result<&M, ReadRefused>) + Send>;
/// A callback that receives this replica's current state machine and status. The state may be
/// stale.
pub type Inspection<M> = Box<dyn FnOnce(&M, &Status) + Send>;
/// The callback of a leadership transfer. It receives the new leader's id, or the reason for the
/// failure.
pub type TransferDone = Box<dyn FnOnce(Result<u64, TransferRefused>) + Send>;
/// The callback of a membership change. It receives the new membership once the change is applied,
/// or the reason for the refusal.
pub type ChangeDone = Box<dyn FnOnce(Result<Membership, ChangeRefused>) + Send>;
/// The callback of a request for a snapshot chunk. It receives the chunk, or the store's error.
pub type ChunkDone = Box<dyn FnOnce(Result<Bytes, log_store::Error>) + Send>;

/// A message in the raft thread's inbox, sent by a [`Handle`] or by another of the driver's
/// threads.
pub(crate) enum Command<M: StateMachine> {
    Propose(Bytes),
    Receive(Sender, Vec<Bytes>),
    Unreachable(u64),
    Read(Query<M>, ReadPermit),
    Inspect(Inspection<M>, ReadPermit),
    Transfer(Option<u64>, TransferDone),
    Change(Change, ChangeDone),
    ReadChunk(ChunkRequest),
    Inside(super::inside::ThreadReport),
    Wake,
}

/// A token that each read holds while it waits in the inbox. Its reference count shows how many
/// reads are queued, so that their number can be limited.
pub(crate) type ReadPermit = Arc<()>;

pub(crate) struct ChunkRequest {
    pub to: u64,
    pub index: u64,
    pub number: u32,
    pub done: ChunkDone,
}

/// State shared between the handles and the raft thread. These values bypass the inbox, because
/// they must not be lost when the inbox is full.
#[derive(Default)]
pub(crate) struct Shared {
    pub durable_elsewhere: AtomicU64,
    pub known_stores: Mutex<Option<BTreeMap<u64, StoreId>>>,
    pub shutdown: AtomicBool,
    /// Each read in the inbox holds a clone of this token, so its reference count tracks the number
    /// of queued reads.
    reads: ReadPermit,
}

// === impl Shared ===

impl Shared {
    /// Takes the map of store ids that was last passed to [`Handle::set_known_stores`], and wraps
    /// it as an input for the replica. A store id identifies a member's data directory. Returns
    /// `None` if the map has not been set since the previous call.
    pub(super) fn take_known_stores(&self) -> Option<Input> {
        let stores = self.known_stores.lock().take();
        stores.map(Input::KnownStores)
    }
}

// === impl Handle ===

impl<M: StateMachine> Clone for Handle<M> {
    fn clone(&self) -> Self {
        Handle {
            inbox: self.inbox.clone(),
            reads_max: self.reads_max,
            shared: Arc::clone(&self.shared),
        }
    }
}

impl<M: StateMachine> Handle<M> {
    pub(crate) fn new(
        inbox: SyncSender<Command<M>>,
        inbox_max: usize,
        shared: Arc<Shared>,
    ) -> Self {
        Handle {
            inbox,
            reads_max: inbox_max * 3 / 4,
            shared,
        }
    }

    /// Proposes a log entry. If the entry is applied, its result arrives as `Event::Applied`. If
    /// the entry is definitely rejected, `Event::Dropped` arrives instead. If this replica loses
    /// the leadership in the meantime, there may be no event at all.
    pub fn propose(&self, data: Bytes) -> Result<(), Full> {
        self.enqueue(Command::Propose(data))
    }

    /// Queues raft messages received from a peer, keeping their order. If the inbox is full, the
    /// messages are dropped, which raft tolerates.
    pub fn receive(&self, from: Sender, messages: Vec<Bytes>) -> Result<(), Full> {
        self.enqueue(Command::Receive(from, messages))
    }

    /// Reports to raft that the last messages to `member` could not be delivered.
    pub fn unreachable(&self, member: u64) -> Result<(), Full> {
        self.enqueue(Command::Unreachable(member))
    }

    /// Starts a linearizable read, which only a leader can serve. The callback runs on the raft
    /// thread, so it must be quick.
    pub fn read(&self, query: Query<M>) -> Result<(), Full> {
        self.enqueue(Command::Read(query, self.read_permit()?))
    }

    /// Calls `inspection` with this replica's local state, which may be stale. The callback runs on
    /// the raft thread, so it must be quick.
    pub fn inspect(&self, inspection: Inspection<M>) -> Result<(), Full> {
        self.enqueue(Command::Inspect(inspection, self.read_permit()?))
    }

    /// Transfers the leadership to member `to`, or to the most suitable voter if `to` is `None`.
    /// The transfer succeeds or fails within two election timeouts, and then `done` is called.
    pub fn transfer_leadership(&self, to: Option<u64>, done: TransferDone) -> Result<(), Full> {
        self.enqueue(Command::Transfer(to, done))
    }

    /// Requests a membership change. `done` is called when this replica has applied the change, or
    /// when the change is refused.
    pub fn change_membership(&self, change: Change, done: ChangeDone) -> Result<(), Full> {
        self.enqueue(Command::Change(change, done))
    }

    /// Reads one chunk of this replica's snapshot at `index`, for member `to`, which is downloading
    /// that snapshot. `Status::snapshot` shows which snapshot is the newest.
    pub fn read_chunk(
        &self,
        to: u64,
        index: u64,
        number: u32,
        done: ChunkDone,
    ) -> Result<(), Full> {
        self.enqueue(Command::ReadChunk(ChunkRequest {
            to,
            index,
            number,
            done,
        }))
    }

    /// Reports that the application has durably stored the effects of all entries up to `index`,
    /// outside the raft log. The log is never compacted beyond this index. A value lower than an
    /// earlier one is ignored.
    ///
    /// Berth passes the last index that it has written to its event history (`through_index`).
    pub fn set_durable_elsewhere(&self, index: u64) {
        self.shared
            .durable_elsewhere
            .fetch_max(index, Ordering::AcqRel);
    }

    /// Tells the replica which data directory each member is registered with. `stores` maps member
    /// ids to the ids of their data directories, and replaces the previous map.
    pub fn set_known_stores(&self, stores: BTreeMap<u64, StoreId>) {
        *self.shared.known_stores.lock() = Some(stores);
        self.wake_raft_thread();
    }

    /// Asks the replica's threads to stop. The last event will be `Event::Stopped`. A leader should
    /// transfer its leadership before calling this.
    pub fn shutdown(&self) {
        self.shared.shutdown.store(true, Ordering::Release);
        self.wake_raft_thread();
    }

    fn read_permit(&self) -> Result<ReadPermit, Full> {
        let permit = Arc::clone(&self.shared.reads);
        if Arc::strong_count(&permit) - 1 > self.reads_max {
            return Err(Full);
        }
        Ok(permit)
    }

    fn enqueue(&self, command: Command<M>) -> Result<(), Full> {
        self.inbox.try_send(command).map_err(|_| Full)
    }

    /// Wakes the raft thread. If the inbox is full, the wake-up can be dropped, because the queued
    /// commands wake the thread anyway.
    fn wake_raft_thread(&self) {
        if self.inbox.try_send(Command::Wake).is_err() {
            tracing::trace!("the raft thread is awake already, or gone");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::counter::Counter;
    use std::sync::mpsc::sync_channel;

    /// Promise: however many reads wait, a proposal finds room. A read that leaves the inbox makes room for the next.
    #[test]
    fn reads_do_not_starve_proposals() {
        let (sender, inbox) = sync_channel(8);
        let handle = Handle::<Counter>::new(sender, 8, Arc::default());
        while handle.read(Box::new(|_| ())).is_ok() {}
        assert_eq!(handle.inspect(Box::new(|_, _| ())), Err(Full));
        assert_eq!(handle.propose(Bytes::new()), Ok(()));

        drop(inbox.recv());
        assert_eq!(handle.read(Box::new(|_| ())), Ok(()));
    }
}
