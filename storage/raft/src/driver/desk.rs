//! Keeps the callbacks of pending reads, membership changes and leadership transfers, and calls
//! each one when the replica reports the result.

use super::event::{Event, Sink};
use super::handle::{ChangeDone, Command, Query, TransferDone};
use crate::replica::input::Input;
use crate::replica::output::{ChangeRefused, Output, ReadRefused, TransferRefused};
use crate::state_machine::StateMachine;
use std::collections::BTreeMap;

/// The callbacks of pending requests, keyed by the request id that was passed to the replica.
pub(crate) struct PendingRequests<M: StateMachine> {
    last_id: u64,
    reads: BTreeMap<u64, Query<M>>,
    /// The read requests that the replica has confirmed as safe to answer. They wait here until
    /// [`Self::emit`] answers them.
    ready_reads: Vec<Query<M>>,
    changes: BTreeMap<u64, ChangeDone>,
    transfers: BTreeMap<u64, TransferDone>,
}

// === impl Desk ===

impl<M: StateMachine> Default for PendingRequests<M> {
    fn default() -> Self {
        PendingRequests {
            last_id: 0,
            reads: BTreeMap::new(),
            ready_reads: Vec::new(),
            changes: BTreeMap::new(),
            transfers: BTreeMap::new(),
        }
    }
}

impl<M: StateMachine> PendingRequests<M> {
    /// Returns a request id that has not been used since this process started.
    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Converts a command from the inbox to an input for the replica, and stores the command's
    /// callback if it has one. Returns the command as `Err` if the driver must handle it itself.
    #[expect(
        clippy::result_large_err,
        reason = "it only changes hands; a box would be allocated for each"
    )]
    pub(super) fn input(&mut self, command: Command<M>) -> Result<Input, Command<M>> {
        Ok(match command {
            Command::Propose(data) => Input::Propose(data),
            Command::Receive(from, messages) => Input::Messages { from, messages },
            Command::Unreachable(member) => Input::Unreachable(member),
            Command::Read(query, _permit) => {
                let id = self.next_id();
                self.reads.insert(id, query);
                Input::Read(id)
            }
            Command::Transfer(to, done) => {
                let id = self.next_id();
                self.transfers.insert(id, done);
                Input::Transfer { id, to }
            }
            Command::Change(change, done) => {
                let id = self.next_id();
                self.changes.insert(id, done);
                Input::Change { id, change }
            }
            other => return Err(other),
        })
    }

    /// Converts an output of the replica to an event for the application. If the output completes a
    /// pending request, also calls that request's callback, but a confirmed read waits for
    /// [`Self::emit`]. Returns `None` if the output produces no event.
    ///
    /// `N` may differ from `M`, because the replica may hold the state machine inside a wrapper.
    pub(super) fn event<N>(&mut self, output: Output<N>) -> Option<Event<M>>
    where
        N: StateMachine<Effect = M::Effect>,
    {
        match output {
            Output::Applied {
                index,
                term,
                effect,
            } => {
                return Some(Event::Applied {
                    index,
                    term,
                    effect,
                });
            }
            Output::Role(role) => return Some(Event::Role(role)),
            Output::Dropped { data, reason } => return Some(Event::Dropped { data, reason }),
            Output::SnapshotInstalled { index } => return Some(Event::SnapshotInstalled { index }),
            Output::MembershipChanged {
                id,
                index,
                membership,
            } => {
                if let Some(done) = id.and_then(|id| self.changes.remove(&id)) {
                    done(Ok(membership.clone()));
                }
                return Some(Event::MembershipChanged { index, membership });
            }
            Output::ChangeRefused { id, reason } => {
                if let Some(done) = self.changes.remove(&id) {
                    done(Err(reason));
                }
            }
            Output::Transferred { id, result } => {
                if let Some(done) = self.transfers.remove(&id) {
                    done(result);
                }
            }
            Output::ReadReady { id, .. } => self.ready_reads.extend(self.reads.remove(&id)),
            Output::ReadRefused { id, reason } => {
                if let Some(query) = self.reads.remove(&id) {
                    query(Err(reason));
                }
            }
            // The driver acts on these outputs itself, so they produce no event.
            Output::Send { .. }
            | Output::Persist { .. }
            | Output::TakeSnapshot(_)
            | Output::FetchSnapshot { .. }
            | Output::Removed => {}
        }
        None
    }

    /// Passes the events to the sink, and then answers the confirmed read requests.
    ///
    /// The order matters, because `machine` has already applied the log entries that the events
    /// describe. If reads were answered first, a reader could act on an entry before the sink's
    /// consumers had received its event.
    pub(super) fn emit(&mut self, events: Vec<Event<M>>, sink: &mut Sink<M>, machine: &M) {
        if !events.is_empty() {
            sink(events);
        }
        for query in self.ready_reads.drain(..) {
            query(Ok(machine));
        }
    }

    /// Fails every pending request with `Stopping`. Called when the replica stops.
    pub(crate) fn close(&mut self) {
        let unconfirmed = std::mem::take(&mut self.reads).into_values();
        for query in unconfirmed.chain(self.ready_reads.drain(..)) {
            query(Err(ReadRefused::Stopping));
        }
        for done in std::mem::take(&mut self.changes).into_values() {
            done(Err(ChangeRefused::Stopping));
        }
        for done in std::mem::take(&mut self.transfers).into_values() {
            done(Err(TransferRefused::Stopping));
        }
    }
}
