//! The state shared by ADDs whose interfaces are allocated together: the group's number and
//! members, and its first failure.

use berth_actors::{Reply, Unanswered};
use berth_domain::id::AttachmentKey;
use berthd_replica::failure::Failure;
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};

#[derive(Debug)]
pub(in crate::eni_manager) struct BindGroup {
    pub number: u64,
    /// The group's main interface: the one in the cluster network, or else the first one listed.
    pub first: Arc<AttachmentKey>,
    /// All interfaces in the group.
    pub keys: Vec<Arc<AttachmentKey>>,
    failure: OnceLock<Failure>,
}

/// Collects the results of several requests, until one combined reply can be sent.
struct PendingResults<T> {
    answers: Vec<Option<T>>,
    /// The combined reply, or `None` once it has been answered or dropped.
    reply: Option<Reply<Result<Vec<T>, Failure>>>,
}

// === impl BindGroup ===

impl BindGroup {
    pub fn new(number: u64, first: Arc<AttachmentKey>, keys: Vec<Arc<AttachmentKey>>) -> Self {
        let failure = OnceLock::new();
        Self {
            number,
            first,
            keys,
            failure,
        }
    }

    /// Records that one interface has failed, and returns the error to report for all of them. That
    /// is always the group's first failure.
    pub fn fail(&self, key: &Arc<AttachmentKey>, why: Failure) -> Failure {
        self.failure.get_or_init(|| why.for_interface(key)).clone()
    }

    /// Returns the group's first failure, or `None` if all interfaces may still succeed.
    pub fn failure(&self) -> Option<&Failure> {
        self.failure.get()
    }
}

/// Splits `reply` into `count` separate replies. `reply` receives all their results once every one
/// has succeeded, or else the first failure.
pub(in crate::eni_manager) fn split_reply<T: Send + 'static>(
    count: usize,
    reply: Reply<Result<Vec<T>, Failure>>,
) -> Vec<Reply<Result<T, Failure>>> {
    let missing = Arc::new(Mutex::new(PendingResults {
        answers: (0..count).map(|_| None).collect(),
        reply: Some(reply),
    }));
    let reply_for = |place| {
        let missing = Arc::clone(&missing);
        Reply::call(move |answer: Result<Result<T, Failure>, Unanswered>| {
            let mut missing = missing.lock();
            missing.take(place, answer);
        })
    };
    (0..count).map(reply_for).collect()
}

// === impl Missing ===

impl<T> PendingResults<T> {
    fn take(&mut self, place: usize, answer: Result<Result<T, Failure>, Unanswered>) {
        match answer {
            Ok(Ok(done)) => self.answers[place] = Some(done),
            Ok(Err(failure)) => {
                if let Some(reply) = self.reply.take() {
                    reply.answer(Err(failure));
                }
            }
            // One of the separate replies was dropped, so drop the combined reply too.
            Err(Unanswered) => self.reply = None,
        }
        if self.answers.iter().all(Option::is_some)
            && let Some(reply) = self.reply.take()
        {
            reply.answer(Ok(self.answers.drain(..).flatten().collect()));
        }
    }
}
