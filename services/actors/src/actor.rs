//! The traits that an actor implements.

use crate::Context;

/// State that belongs to one thread, and is changed by one message at a time.
pub trait Actor: Sized + 'static {
    /// A summary of the actor's state, for tests, metrics and the console. It should be small and
    /// cheap to build.
    type Observation: Send + 'static;

    /// Called once, before the first message.
    fn started(&mut self, _context: &mut Context<Self>) {}

    /// Returns a summary of the actor's current state.
    fn observe(&self) -> Self::Observation;
}

/// An actor that can handle messages of type `M`.
pub trait Handler<M: Send + 'static>: Actor {
    /// Handles one message. This method must return promptly, and never wait or block.
    fn handle(&mut self, message: M, context: &mut Context<Self>);
}
