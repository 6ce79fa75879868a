//! The receiving end of a [`Handle`], for code that drives a replica without the driver's threads.
//! The simulation uses it.

use super::desk::PendingRequests;
use super::event::{Event, Sink, Stopped};
use super::handle::{Command, Handle, Shared};
use crate::log_store::LogStore;
use crate::replica::input::Input;
use crate::replica::output::Output;
use crate::state_machine::StateMachine;
use crate::status::Status;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, sync_channel};

/// Receives the commands sent through a [`Handle`], and delivers the replica's results and events.
/// The simulation uses it in place of the raft thread.
pub struct Seat<M: StateMachine> {
    inbox: Receiver<Command<M>>,
    shared: Arc<Shared>,
    desk: PendingRequests<M>,
    sink: Sink<M>,
    durable_elsewhere: u64,
}

/// The result of taking the next command from the inbox.
#[derive(Debug)]
pub enum NextCommand {
    /// The inbox was empty.
    Nothing,
    Done,
    /// The command produced this input, which the caller must pass to the replica.
    Replica(Input),
}

// === impl Seat ===

impl<M: StateMachine> Seat<M> {
    /// Creates a handle whose inbox holds up to `inbox_max` commands, together with its receiving
    /// end.
    pub fn new(inbox_max: usize) -> (Handle<M>, Self) {
        let (sender, inbox) = sync_channel(inbox_max);
        let shared = Arc::new(Shared::default());
        let seat = Seat {
            inbox,
            shared: Arc::clone(&shared),
            desk: PendingRequests::default(),
            sink: Box::new(drop),
            durable_elsewhere: 0,
        };
        (Handle::new(sender, inbox_max, shared), seat)
    }

    /// Sets the callback that receives the replica's events.
    pub fn with_sink(self, sink: Sink<M>) -> Self {
        Seat { sink, ..self }
    }

    /// Returns inputs for the values that a `Handle` sets directly, without using the inbox. Only
    /// values that changed since the last call are returned. There are two such values:
    /// - the id of each member's data directory
    /// - the index up to which the application has stored the entries' effects outside the log
    pub fn take_shared_updates(&mut self) -> Vec<Input> {
        let durable = self.shared.durable_elsewhere.load(Ordering::Acquire);
        let before = std::mem::replace(&mut self.durable_elsewhere, durable);
        let durable = (durable != before).then_some(Input::DurableElsewhere(durable));
        self.shared
            .take_known_stores()
            .into_iter()
            .chain(durable)
            .collect()
    }

    /// Takes the next command from the inbox. Serves inspections and snapshot chunk reads directly,
    /// and returns any input that the caller must pass to the replica.
    pub fn next(
        &mut self,
        machine: &M,
        status: impl FnOnce() -> Status,
        store: &impl LogStore,
    ) -> NextCommand {
        let Ok(command) = self.inbox.try_recv() else {
            return NextCommand::Nothing;
        };
        match self.desk.input(command) {
            Ok(input) => NextCommand::Replica(input),
            Err(Command::Inspect(inspection, _permit)) => {
                inspection(machine, &status());
                NextCommand::Done
            }
            Err(Command::ReadChunk(request)) => {
                (request.done)(store.read_chunk(request.index, request.number));
                NextCommand::Replica(Input::SnapshotServing { to: request.to })
            }
            Err(_) => NextCommand::Done,
        }
    }

    /// Delivers the replica's outputs: calls the callbacks of completed requests, and passes the
    /// resulting events to the event callback.
    pub fn deliver_outputs<N>(&mut self, outputs: Vec<Output<N>>, machine: &M)
    where
        N: StateMachine<Effect = M::Effect>,
    {
        let outputs = outputs.into_iter();
        let events: Vec<Event<M>> = outputs
            .filter_map(|output| self.desk.event(output))
            .collect();
        self.desk.emit(events, &mut self.sink, machine);
    }

    /// Fails all pending requests and emits `Event::Stopped`. Call this when the replica has
    /// stopped.
    pub fn stop(&mut self, why: Stopped) {
        self.desk.close();
        (self.sink)(vec![Event::Stopped(why)]);
    }
}
