//! Generates load on a target, in a closed loop or an open loop.
//!
//! A closed loop keeps a fixed number of requests in flight, and shows the highest throughput.
//!
//! An open loop sends requests on a schedule, without waiting for answers, and times each one from
//! when it was due. This shows the latency that callers experience. A closed loop would understate
//! it, because it sends fewer requests while the server stalls (coordinated omission).
//!
//! A signal stops either loop immediately, and the results so far are kept.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use tokio::task::{JoinSet, LocalSet};
use tokio::time::{Instant, sleep_until, timeout};

use crate::interrupt::cancellable;
use crate::random::Random;
use crate::recorder::Recorder;
use crate::target::Target;

/// The timeout of each call in an open loop. Without it, calls to a hanging server would pile up
/// without limit.
const ANSWERED_WITHIN: Duration = Duration::from_secs(20);

/// A duration that stands for "no time limit". It is longer than any run, but can still be added to
/// an `Instant` without overflow.
const NO_END: Duration = Duration::from_secs(365 * 24 * 3_600);

/// The lengths of a round's warm-up and of its measured part.
#[derive(Clone, Copy, Debug)]
pub struct Length {
    pub warm_up: Duration,
    pub measured: Duration,
}

/// The results of one round of load.
pub struct RoundResult {
    pub recorder: Recorder,
    /// The time from the end of the warm-up until the last counted answer.
    pub lasted: Duration,
    /// The number of requests that arrived in the measured part. Set only for an open loop that ran
    /// to its end.
    pub arrivals: Option<u64>,
}

struct Shared<T> {
    target: T,
    next: Rc<Cell<u64>>,
    recorder: RefCell<Recorder>,
    measure_from: Instant,
    until: Instant,
}

/// Runs a closed loop that keeps `in_flight` requests in flight. `next` holds the number of the
/// next request, and is shared across rounds. `measuring` is called when the warm-up ends.
pub async fn closed<T: Target>(
    target: T,
    in_flight: u32,
    length: Length,
    next: Rc<Cell<u64>>,
    measuring: impl FnOnce() + 'static,
) -> RoundResult {
    let shared = Rc::new(Shared::new(target, length, next));
    let mut callers = JoinSet::new();
    until_signal(async {
        for _ in 0..in_flight {
            callers.spawn_local(call_repeatedly(Rc::clone(&shared)));
        }
        sleep_until(shared.measure_from).await;
        measuring();
        while callers.join_next().await.is_some() {}
    })
    .await;
    shared.measured(None)
}

/// Sends `count` requests in total, and keeps `in_flight` of them in flight.
pub async fn counted<T: Target>(
    target: T,
    in_flight: u32,
    count: u64,
    next: Rc<Cell<u64>>,
) -> RoundResult {
    let until = next.get() + count;
    let no_end = Length {
        warm_up: Duration::ZERO,
        measured: NO_END,
    };
    let shared = Rc::new(Shared::new(target, no_end, next));
    let mut callers = JoinSet::new();
    until_signal(async {
        for _ in 0..in_flight {
            let shared = Rc::clone(&shared);
            callers.spawn_local(async move {
                while shared.next.get() < until {
                    shared.call(shared.number(), Instant::now()).await;
                }
            });
        }
        while callers.join_next().await.is_some() {}
    })
    .await;
    shared.measured(None)
}

/// Runs an open loop, in which requests arrive as a Poisson process at `per_second`. The other
/// parameters are as in [`closed`].
pub async fn open<T: Target>(
    target: T,
    per_second: u32,
    seed: u64,
    length: Length,
    next: Rc<Cell<u64>>,
    measuring: impl FnOnce() + 'static,
) -> RoundResult {
    let shared = Rc::new(Shared::new(target, length, next));
    let gap = Duration::from_secs(1) / per_second;
    let arrivals = until_signal(arrive(Rc::clone(&shared), gap, seed, measuring)).await;
    shared.measured(arrivals)
}

/// Runs `load` until it ends or a signal arrives, in which case it returns `None`. The tasks that
/// `load` spawned are dropped in both cases.
async fn until_signal<T>(load: impl Future<Output = T>) -> Option<T> {
    cancellable(LocalSet::new().run_until(load)).await.ok()
}

async fn arrive<T: Target>(
    shared: Rc<Shared<T>>,
    gap: Duration,
    seed: u64,
    measuring: impl FnOnce(),
) -> u64 {
    let mut random = Random::new(seed);
    let mut calls = JoinSet::new();
    let mut measuring = Some(measuring);
    let mut arrivals = 0;
    let mut due = Instant::now();
    loop {
        due += random.exponential(gap);
        if due >= shared.until {
            break;
        }
        sleep_until(due).await;
        if due >= shared.measure_from {
            arrivals += 1;
            if let Some(measuring) = measuring.take() {
                measuring();
            }
        }
        let shared = Rc::clone(&shared);
        let number = shared.number();
        calls.spawn_local(async move {
            let answer = timeout(ANSWERED_WITHIN, shared.target.perform(number)).await;
            shared.record(due, answer.unwrap_or_else(|_| Err("no answer".to_owned())));
        });
        while calls.try_join_next().is_some() {}
    }
    while calls.join_next().await.is_some() {}
    arrivals
}

async fn call_repeatedly<T: Target>(shared: Rc<Shared<T>>) {
    while Instant::now() < shared.until {
        let number = shared.number();
        shared.call(number, Instant::now()).await;
    }
}

// === impl Shared ===

impl<T: Target> Shared<T> {
    fn new(target: T, length: Length, next: Rc<Cell<u64>>) -> Self {
        let measure_from = Instant::now() + length.warm_up;
        Self {
            target,
            next,
            recorder: RefCell::new(Recorder::new()),
            measure_from,
            until: measure_from + length.measured,
        }
    }

    fn number(&self) -> u64 {
        let number = self.next.get();
        self.next.set(number + 1);
        number
    }

    async fn call(&self, number: u64, due: Instant) {
        self.record(due, self.target.perform(number).await);
    }

    /// Records a request's outcome if it was due after the warm-up, no matter when it was answered.
    fn record(&self, due: Instant, outcome: Result<(), String>) {
        if due < self.measure_from {
            return;
        }
        let mut recorder = self.recorder.borrow_mut();
        match outcome {
            Ok(()) => recorder.succeeded(due.elapsed()),
            Err(reason) => recorder.failed(&reason),
        }
    }

    fn measured(&self, arrivals: Option<u64>) -> RoundResult {
        RoundResult {
            recorder: self.recorder.borrow().clone(),
            lasted: self.measure_from.elapsed(),
            arrivals,
        }
    }
}

#[cfg(test)]
mod tests;
