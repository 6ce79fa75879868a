//! One-shot replies to requests. A reply is part of the request message, and can be passed through
//! any number of actors before it is answered.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{self, Poll};

use tokio::sync::oneshot;

/// The sending end for the answer to a request. It can be answered once. If it is dropped instead,
/// the caller receives [`Unanswered`].
#[must_use = "a dropped reply is answered with `Unanswered`"]
pub struct Reply<T> {
    path: Option<Path<T>>,
}

/// The receiving end of a [`Reply`]: a future that resolves to the answer. After it is dropped,
/// [`Reply::is_wanted`] returns false.
#[derive(Debug)]
#[must_use = "an answer that nobody waits for is lost"]
pub struct Waiting<T> {
    receiver: oneshot::Receiver<T>,
}

/// The error for a [`Reply`] that was dropped without an answer. This happens when the answering
/// actor stops, for example because the server is no longer the leader. The request may or may not
/// have taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an internal task stopped before it replied; the request may or may not have taken effect")]
pub struct Unanswered;

enum Path<T> {
    Channel(oneshot::Sender<T>),
    Call(Box<dyn FnOnce(Result<T, Unanswered>) + Send>),
}

// === impl Reply ===

impl<T> Reply<T> {
    /// Creates a reply, and the future that resolves to its answer.
    pub fn new() -> (Self, Waiting<T>) {
        let (sender, receiver) = oneshot::channel();
        let path = Some(Path::Channel(sender));
        (Self { path }, Waiting { receiver })
    }

    /// Creates a reply that runs the callback `call` when it is answered or dropped. An actor uses
    /// this to receive an answer as a message. The callback runs inside the code that answers, so
    /// it should do no more than send that message.
    pub fn call(call: impl FnOnce(Result<T, Unanswered>) + Send + 'static) -> Self {
        let path = Some(Path::Call(Box::new(call)));
        Self { path }
    }

    /// Sends the answer. The answer is dropped if the caller is no longer waiting.
    pub fn answer(mut self, value: T) {
        match self.path.take() {
            // Sending fails only if the caller has stopped waiting, so the error can be ignored.
            Some(Path::Channel(sender)) => drop(sender.send(value)),
            Some(Path::Call(call)) => call(Ok(value)),
            None => {}
        }
    }

    /// Returns false once the caller has stopped waiting. Use it to skip work whose result would be
    /// discarded.
    pub fn is_wanted(&self) -> bool {
        match &self.path {
            Some(Path::Channel(sender)) => !sender.is_closed(),
            Some(Path::Call(_)) => true,
            None => false,
        }
    }

    /// Returns a reply of another type, whose answer is converted with `convert` and then sent
    /// through this reply.
    pub fn map<U>(self, convert: impl FnOnce(U) -> T + Send + 'static) -> Reply<U>
    where
        T: Send + 'static,
    {
        Reply::call(move |answer: Result<U, Unanswered>| {
            if let Ok(value) = answer {
                self.answer(convert(value));
            }
        })
    }
}

impl<T> Drop for Reply<T> {
    fn drop(&mut self) {
        if let Some(Path::Call(call)) = self.path.take() {
            call(Err(Unanswered));
        }
    }
}

impl<T> fmt::Debug for Reply<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Reply")
    }
}

// === impl Waiting ===

impl<T> Future for Waiting<T> {
    type Output = Result<T, Unanswered>;

    fn poll(mut self: Pin<&mut Self>, context: &mut task::Context<'_>) -> Poll<Self::Output> {
        let answer = Pin::new(&mut self.receiver).poll(context);
        answer.map(|answer| answer.map_err(|_| Unanswered))
    }
}
