//! How it fails: what, from a seed, and for how often the same question was asked, so that a seed is the same again.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use berth_testkit::random::Random;
use parking_lot::Mutex;

use super::lock;

/// A way to fail that real API servers have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Fault {
    /// It answers 503.
    Outage,
    /// A list shows an earlier moment, as a cache that lags behind does.
    StaleList,
    /// A watch ends after a few events, in good order or in the middle of a line.
    ClosedWatch,
    /// A watch says the last few changes again.
    RepeatedEvents,
    /// An answer takes a while.
    SlowAnswers,
    /// A watch is told that its version is too old.
    Forgetting,
}

/// What an operator would not notice if it were deaf to it. To the operator, a server that does not say a thing is the
/// same as its own ignoring it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deafness {
    /// Objects are deleted.
    ToDeletes,
    /// The version of a watch is too old: it just goes on from now.
    ToGone,
    /// Anything: watches are accepted, and neither speak nor end.
    ToWatches,
}

/// When to fail.
#[derive(Debug, Default)]
pub(super) struct Plan {
    seed: u64,
    faults: Vec<Fault>,
    pub deafness: Option<Deafness>,
    /// How often each question was asked.
    asked: Mutex<HashMap<(Fault, String), u64>>,
    is_calm: AtomicBool,
    is_down: AtomicBool,
    failures: Mutex<HashMap<Fault, u64>>,
}

/// One in so many questions fails: often enough to matter, seldom enough to get on.
const ONE_IN: u64 = 3;
/// Of a watch that ends early; a test's history has dozens for each kind.
const CHANGES_MAX: u64 = 12;
/// Longer than the pause between two changes of a test's history.
const SLOW_MS_MAX: u64 = 200;

impl Fault {
    /// All there are.
    pub const ALL: [Self; 6] = [
        Self::Outage,
        Self::StaleList,
        Self::ClosedWatch,
        Self::RepeatedEvents,
        Self::SlowAnswers,
        Self::Forgetting,
    ];
}

impl Plan {
    pub fn new(seed: u64, faults: &[Fault]) -> Self {
        let mut faults = faults.to_owned();
        if !faults.is_empty() {
            // Whoever is never interrupted asks for one list and one watch, and meets no other fault.
            faults.extend([Fault::ClosedWatch, Fault::Forgetting]);
        }
        Self {
            seed,
            faults,
            ..Self::default()
        }
    }

    pub fn muffled(seed: u64, deafness: Deafness) -> Self {
        let faults: &[Fault] = match deafness {
            Deafness::ToDeletes | Deafness::ToWatches => &[],
            // There must be something to be deaf to.
            Deafness::ToGone => &[Fault::Forgetting],
        };
        let deafness = Some(deafness);
        Self {
            deafness,
            ..Self::new(seed, faults)
        }
    }

    pub fn calm(&self) {
        self.is_calm.store(true, Ordering::Relaxed);
    }

    pub fn down(&self, down: bool) {
        self.is_down.store(down, Ordering::Relaxed);
    }

    pub fn is_down(&self) -> bool {
        self.is_down.load(Ordering::Relaxed)
    }

    pub fn failures(&self, fault: Fault) -> u64 {
        lock(&self.failures)
            .get(&fault)
            .copied()
            .unwrap_or_default()
    }

    /// Whether this question meets the fault now; a random number to go with it.
    pub fn strikes(&self, fault: Fault, question: &str) -> Option<u64> {
        let number = self.draw(fault, question)?;
        let strikes = number.is_multiple_of(ONE_IN);
        *lock(&self.failures).entry(fault).or_default() += u64::from(strikes);
        strikes.then_some(number / ONE_IN)
    }

    /// After how many changes a watch ends.
    pub fn ends_after(&self, question: &str) -> Option<u64> {
        let number = self.draw(Fault::ClosedWatch, question)?;
        *lock(&self.failures).entry(Fault::ClosedWatch).or_default() += 1;
        Some(number % CHANGES_MAX)
    }

    /// A number, if there is such a fault.
    fn draw(&self, fault: Fault, question: &str) -> Option<u64> {
        if self.is_calm.load(Ordering::Relaxed) || !self.faults.contains(&fault) {
            return None;
        }
        let mut asked = lock(&self.asked);
        let times = asked.entry((fault, question.to_owned())).or_default();
        *times += 1;
        let letters = question.bytes().fold(fault as u64, |sum, byte| {
            sum.wrapping_mul(31) + u64::from(byte)
        });
        Some(Random::new(self.seed ^ letters.rotate_left(20) ^ *times).below(u64::MAX))
    }

    /// How long an answer takes.
    pub fn delay(&self, question: &str) -> Duration {
        let slow = self.strikes(Fault::SlowAnswers, question);
        Duration::from_millis(slow.map_or(0, |number| number % SLOW_MS_MAX))
    }
}
