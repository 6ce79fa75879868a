//! The other end of a handle, for who drives a replica without the driver's threads: the simulation.

use super::desk::Desk;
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

pub struct Seat<M: StateMachine> {
    inbox: Receiver<Command<M>>,
    shared: Arc<Shared>,
    desk: Desk<M>,
    sink: Sink<M>,
    durable_elsewhere: u64,
}

/// What became of the next command in the inbox.
#[derive(Debug)]
pub enum Asked {
    /// There is none.
    Nothing,
    Done,
    /// The replica has to hear this.
    Replica(Input),
}

// === impl Seat ===

impl<M: StateMachine> Seat<M> {
    /// A handle with room for so many commands, and its other end.
    pub fn new(inbox_max: usize) -> (Handle<M>, Self) {
        let (sender, inbox) = sync_channel(inbox_max);
        let shared = Arc::new(Shared::default());
        let seat = Seat {
            inbox,
            shared: Arc::clone(&shared),
            desk: Desk::default(),
            sink: Box::new(drop),
            durable_elsewhere: 0,
        };
        (Handle::new(sender, inbox_max, shared), seat)
    }

    /// Who hears events, one Vec per turn.
    pub fn with_sink(self, sink: Sink<M>) -> Self {
        Seat { sink, ..self }
    }

    /// What never waits in the inbox, if it is new.
    pub fn news(&mut self) -> Vec<Input> {
        let durable = self.shared.durable_elsewhere.load(Ordering::Acquire);
        let before = std::mem::replace(&mut self.durable_elsewhere, durable);
        let durable = (durable != before).then_some(Input::DurableElsewhere(durable));
        self.shared
            .new_stores()
            .into_iter()
            .chain(durable)
            .collect()
    }

    /// Takes the next command.
    pub fn next(
        &mut self,
        machine: &M,
        status: impl FnOnce() -> Status,
        store: &impl LogStore,
    ) -> Asked {
        let Ok(command) = self.inbox.try_recv() else {
            return Asked::Nothing;
        };
        match self.desk.input(command) {
            Ok(input) => Asked::Replica(input),
            Err(Command::Inspect(inspection, _permit)) => {
                inspection(machine, &status());
                Asked::Done
            }
            Err(Command::ReadChunk(request)) => {
                (request.done)(store.read_chunk(request.index, request.number));
                Asked::Replica(Input::SnapshotServing { to: request.to })
            }
            Err(_) => Asked::Done,
        }
    }

    /// Hands on what a turn had to say.
    pub fn tell<N>(&mut self, outputs: Vec<Output<N>>, machine: &M)
    where
        N: StateMachine<Effect = M::Effect>,
    {
        let outputs = outputs.into_iter();
        let events = outputs.filter_map(|output| self.desk.event(output, machine));
        let events: Vec<Event<M>> = events.collect();
        if !events.is_empty() {
            (self.sink)(events);
        }
    }

    /// The replica has ended: whoever waits is told.
    pub fn stop(&mut self, why: Stopped) {
        self.desk.close();
        (self.sink)(vec![Event::Stopped(why)]);
    }
}
