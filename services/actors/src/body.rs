//! Bundles an actor with its context, and runs its messages and timers. Both adapters use this
//! code, so they differ only in how they wait for work.

use std::sync::Arc;

use tokio::time::Instant;

use crate::address::{Core, Job};
use crate::{Actor, Clock, Context};

pub(crate) struct Body<A: Actor> {
    actor: A,
    core: Arc<Core<A>>,
    context: Context<A>,
}

// === impl Body ===

impl<A: Actor> Body<A> {
    pub(crate) fn new(actor: A, core: Arc<Core<A>>, clock: Arc<dyn Clock>) -> Self {
        let context = Context::new(Arc::clone(&core), clock);
        Self {
            actor,
            core,
            context,
        }
    }

    pub(crate) fn start(&mut self) {
        self.actor.started(&mut self.context);
    }

    /// Handles one message, or drops it if the actor has stopped.
    pub(crate) fn run(&mut self, job: Job<A>) {
        self.core.record_dequeued();
        if !self.is_stopped() {
            job(&mut self.actor, &mut self.context);
        }
    }

    /// Runs the timers that are due.
    pub(crate) fn run_due(&mut self, now: Instant) {
        while !self.is_stopped()
            && let Some(alarm) = self.context.take_due(now)
        {
            alarm(&mut self.actor, &mut self.context);
        }
    }

    /// Returns the time at which the next timer is due, or `None` if no timer is pending.
    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.context.next_due()
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.context.is_stopping()
    }
}
