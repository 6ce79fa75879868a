//! A single timer for all of an actor's deadlines. When the timer fires, the actor checks
//! everything that it is waiting for, and sets the timer again.

use crate::{Actor, Context, Timer};

/// A timer that keeps only the earliest of the requested times.
#[derive(Debug, Default)]
pub struct OneTimer {
    pending: Option<(u64, Timer)>,
}

// === impl OneTimer ===

impl OneTimer {
    /// Runs `alarm` at the time `at_ms` on the actor's clock. Does nothing if the timer is already
    /// set for that time or an earlier one. The alarm must call [`OneTimer::mark_fired`] first.
    pub fn at<A: Actor>(
        &mut self,
        at_ms: u64,
        context: &mut Context<A>,
        alarm: fn(&mut A, &mut Context<A>),
    ) {
        if let Some((pending_ms, timer)) = self.pending {
            if pending_ms <= at_ms {
                return;
            }
            context.cancel(timer);
        }
        let after_ms = at_ms.saturating_sub(context.now_ms());
        self.pending = Some((at_ms, context.run_later(after_ms, alarm)));
    }

    /// Records that the timer has fired, so that it can be set again.
    pub fn mark_fired(&mut self) {
        self.pending = None;
    }
}
