//! The context that every handler receives. It lets the handler read the clock, set timers, get the
//! actor's address, and stop the actor.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::address::Core;
use crate::{Actor, Address, Clock};

/// Gives a handler access to its actor's clock, timers and address.
pub struct Context<A: Actor> {
    core: Arc<Core<A>>,
    clock: Arc<dyn Clock>,
    timers: BTreeMap<Timer, Alarm<A>>,
    timers_made: u64,
    stopping: bool,
}

/// Identifies a pending timer, so that it can be cancelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timer {
    due: Instant,
    /// A sequence number. It makes timers with the same due time run in the order in which they
    /// were set.
    number: u64,
}

type Alarm<A> = Box<dyn FnOnce(&mut A, &mut Context<A>)>;

// === impl Context ===

impl<A: Actor> Context<A> {
    pub(crate) fn new(core: Arc<Core<A>>, clock: Arc<dyn Clock>) -> Self {
        Self {
            core,
            clock,
            timers: BTreeMap::new(),
            timers_made: 0,
            stopping: false,
        }
    }

    /// Returns the monotonic time in ms, from the clock of the [`Spawner`](crate::Spawner) that
    /// started the actor.
    pub fn now_ms(&self) -> u64 {
        self.clock.now_ms()
    }

    /// Returns the actor's own address. An actor normally ends when its last address is dropped.
    /// That never happens if the actor stores this address, so it must then be stopped explicitly.
    pub fn address(&self) -> Address<A> {
        Address::from_core(&self.core)
    }

    /// Runs `alarm` on this actor after `after_ms` milliseconds. Timers are cheap, so any number of
    /// them may be pending.
    pub fn run_later(
        &mut self,
        after_ms: u64,
        alarm: impl FnOnce(&mut A, &mut Context<A>) + 'static,
    ) -> Timer {
        let timer = Timer {
            due: Instant::now() + Duration::from_millis(after_ms),
            number: self.timers_made,
        };
        self.timers_made += 1;
        self.timers.insert(timer, Box::new(alarm));
        timer
    }

    /// Cancels a timer. Returns false if the timer has already run or was already cancelled.
    pub fn cancel(&mut self, timer: Timer) -> bool {
        self.timers.remove(&timer).is_some()
    }

    /// Ends the actor when the current handler returns. No further message is handled, even if it
    /// is already queued.
    pub fn stop(&mut self) {
        self.stopping = true;
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping
    }

    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.timers.keys().next().map(|timer| timer.due)
    }

    pub(crate) fn take_due(&mut self, now: Instant) -> Option<Alarm<A>> {
        let first = self.timers.first_entry()?;
        (first.key().due <= now).then(|| first.remove())
    }
}
