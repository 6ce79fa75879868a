//! Handles for sending messages to an actor. Sending works from any thread and never blocks, and
//! the mailbox is bounded.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::reply::{Reply, Unanswered, Waiting};
use crate::{Actor, Context, Handler};

/// A handle for sending messages to one actor. When the last handle is dropped, the actor handles
/// the messages that are already queued, and then ends.
pub struct Address<A: Actor> {
    core: Arc<Core<A>>,
}

/// A type-erased [`Address`]: a handle to any actor that handles messages of type `M`.
pub trait Recipient<M>: fmt::Debug + Send + Sync {
    /// Queues the message, or returns it if the mailbox is full or the actor has ended. See
    /// [`Address::try_send`].
    fn try_send(&self, message: M) -> Result<(), Undelivered<M>>;
    /// Queues the message even if the mailbox is full. See [`Address::deliver`] for when that is
    /// allowed.
    fn deliver(&self, message: M);
}

/// The error for a message that could not be queued. It contains the message.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Undelivered<M> {
    /// The mailbox is full.
    #[error("an internal queue is full")]
    Busy(M),
    /// The actor has ended.
    #[error("an internal task has stopped")]
    Closed(M),
}

/// The reason why [`Address::ask`] got no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// The mailbox is full, so the request had no effect.
    #[error("an internal queue is full")]
    Busy,
    /// The actor has ended, so the request had no effect.
    #[error("an internal task has stopped")]
    Closed,
    /// The request was queued, but its reply was dropped. It may or may not have taken effect.
    #[error(transparent)]
    Unanswered(#[from] Unanswered),
}

/// A queued message, in the form of a closure that calls the actor's handler with it.
pub(crate) type Job<A> = Box<dyn FnOnce(&mut A, &mut Context<A>) + Send>;

/// An adapter's unbounded message queue. [`Core`] counts the messages and enforces the limit, so
/// that all adapters reject messages at the same point.
pub(crate) trait Mailbox<A: Actor>: Send + Sync {
    fn is_open(&self) -> bool;
    fn push(&self, job: Job<A>);
}

/// The state that an actor shares with all of its `Address` handles. It has the mailbox and its
/// capacity, and counts the queued messages and the live handles.
pub(crate) struct Core<A: Actor> {
    mailbox: Box<dyn Mailbox<A>>,
    capacity: usize,
    waiting: AtomicUsize,
    addresses: AtomicUsize,
}

// === impl Core ===

impl<A: Actor> Core<A> {
    pub(crate) fn new(mailbox: Box<dyn Mailbox<A>>, capacity: usize) -> Arc<Self> {
        Arc::new(Self {
            mailbox,
            capacity: capacity.max(1),
            waiting: AtomicUsize::new(0),
            addresses: AtomicUsize::new(0),
        })
    }

    /// Records that a message has left the mailbox, which makes room for another.
    pub(crate) fn record_dequeued(&self) {
        self.waiting.fetch_sub(1, Ordering::AcqRel);
    }

    fn try_reserve_slot(&self) -> bool {
        let one_more = |waiting| (waiting < self.capacity).then_some(waiting + 1);
        let order = Ordering::AcqRel;
        self.waiting
            .fetch_update(order, Ordering::Acquire, one_more)
            .is_ok()
    }

    fn push_beyond_capacity(&self, job: Job<A>) {
        self.waiting.fetch_add(1, Ordering::AcqRel);
        self.mailbox.push(job);
    }
}

// === impl Address ===

impl<A: Actor> Address<A> {
    pub(crate) fn from_core(core: &Arc<Core<A>>) -> Self {
        core.addresses.fetch_add(1, Ordering::AcqRel);
        let core = Arc::clone(core);
        Self { core }
    }

    /// Queues a message, or returns it if the mailbox is full or the actor has ended.
    pub fn try_send<M: Send + 'static>(&self, message: M) -> Result<(), Undelivered<M>>
    where
        A: Handler<M>,
    {
        if !self.core.mailbox.is_open() {
            return Err(Undelivered::Closed(message));
        }
        if !self.core.try_reserve_slot() {
            return Err(Undelivered::Busy(message));
        }
        self.core
            .mailbox
            .push(Box::new(|actor, context| actor.handle(message, context)));
        Ok(())
    }

    /// Queues a message even if the mailbox is full. If the actor has ended, the message is
    /// dropped.
    ///
    /// Use this method for only two kinds of message:
    /// - Answers to the actor's own requests. The actor itself limits how many of these there are.
    /// - Messages that the actor must not miss, such as notifications that the ledger has changed.
    pub fn deliver<M: Send + 'static>(&self, message: M)
    where
        A: Handler<M>,
    {
        self.core
            .push_beyond_capacity(Box::new(|actor, context| actor.handle(message, context)));
    }

    /// Sends a message that carries a [`Reply`], and waits for the answer. This is for callers
    /// outside the actors, such as API handlers and tests. An actor's handler cannot wait.
    pub async fn ask<M, T>(&self, build: impl FnOnce(Reply<T>) -> M) -> Result<T, AskError>
    where
        A: Handler<M>,
        M: Send + 'static,
    {
        let (reply, waiting) = Reply::new();
        self.try_send(build(reply))?;
        Ok(waiting.await?)
    }

    /// Requests a summary of the actor's state. The request is queued behind the current messages,
    /// and is accepted even if the mailbox is full.
    pub fn observe(&self) -> Waiting<A::Observation> {
        let (reply, waiting) = Reply::new();
        self.core
            .push_beyond_capacity(Box::new(|actor, _| reply.answer(actor.observe())));
        waiting
    }

    /// Ends the actor once it has handled the messages that are already queued.
    pub fn stop(&self) {
        self.core
            .push_beyond_capacity(Box::new(|_, context| context.stop()));
    }

    /// Returns true until the actor has ended.
    pub fn is_open(&self) -> bool {
        self.core.mailbox.is_open()
    }

    /// Returns the number of messages in the mailbox.
    pub fn depth(&self) -> usize {
        self.core.waiting.load(Ordering::Acquire)
    }
}

impl<A: Handler<M>, M: Send + 'static> Recipient<M> for Address<A> {
    fn try_send(&self, message: M) -> Result<(), Undelivered<M>> {
        Self::try_send(self, message)
    }

    fn deliver(&self, message: M) {
        Self::deliver(self, message);
    }
}

impl<A: Actor> Clone for Address<A> {
    fn clone(&self) -> Self {
        Self::from_core(&self.core)
    }
}

impl<A: Actor> Drop for Address<A> {
    fn drop(&mut self) {
        if self.core.addresses.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.stop();
        }
    }
}

impl<A: Actor> fmt::Debug for Address<A> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Address")
            .field("waiting", &self.depth())
            .field("capacity", &self.core.capacity)
            .finish()
    }
}

// === impl Undelivered ===

impl<M> Undelivered<M> {
    /// Returns the undelivered message, so that the caller can answer it or send it elsewhere.
    pub fn into_message(self) -> M {
        match self {
            Undelivered::Busy(message) | Undelivered::Closed(message) => message,
        }
    }
}

impl<M> fmt::Debug for Undelivered<M> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Undelivered::Busy(_) => "Busy",
            Undelivered::Closed(_) => "Closed",
        })
    }
}

impl<M> From<Undelivered<M>> for AskError {
    fn from(undelivered: Undelivered<M>) -> Self {
        match undelivered {
            Undelivered::Busy(_) => AskError::Busy,
            Undelivered::Closed(_) => AskError::Closed,
        }
    }
}
