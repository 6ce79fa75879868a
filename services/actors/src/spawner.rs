//! Starts actors. This is the only place that chooses between the actix adapter and the plain tokio
//! adapter.

use std::fmt;
use std::sync::Arc;

use crate::{Actor, Address, Clock};

/// Starts actors. Code that starts actors is given a `Spawner`, so that it does not depend on a
/// particular adapter.
#[derive(Clone)]
pub struct Spawner {
    adapter: Adapter,
    clock: Arc<dyn Clock>,
}

#[derive(Clone, Copy, Debug)]
enum Adapter {
    Actix,
    Plain,
}

// === impl Spawner ===

impl Spawner {
    /// Creates a spawner that runs actors on actix. The server uses this adapter.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        let adapter = Adapter::Actix;
        Self { adapter, clock }
    }

    /// Creates a spawner that runs each actor as a plain tokio task. This adapter exists to prove
    /// that no actor depends on actix, but it is also fit for production use.
    pub fn plain(clock: Arc<dyn Clock>) -> Self {
        let adapter = Adapter::Plain;
        Self { adapter, clock }
    }

    /// Returns the clock that the spawned actors read through their [`Context`](crate::Context).
    pub fn clock(&self) -> &Arc<dyn Clock> {
        &self.clock
    }

    /// Starts an actor whose mailbox holds at most `capacity` messages. A capacity of 0 is treated
    /// as 1.
    ///
    /// # Panics
    /// Panics if called outside a tokio `LocalSet`, which is needed because an actor stays on one
    /// thread.
    pub fn spawn<A: Actor>(&self, actor: A, capacity: usize) -> Address<A> {
        let clock = Arc::clone(&self.clock);
        match self.adapter {
            Adapter::Actix => crate::actix::spawn(actor, capacity, clock),
            Adapter::Plain => crate::plain::spawn(actor, capacity, clock),
        }
    }
}

impl fmt::Debug for Spawner {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Spawner({:?})", self.adapter)
    }
}
