//! Decides which addresses are tried when, and when lost pings are more than chance. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use berth_datapath::echo::Hop;
use berth_proto::v1::AddressProbe;

use super::verdict::{Setup, verdict};

/// Addresses in one tick.
pub const BATCH_MAX: usize = 8;
/// The pauses between an outcome and the next attempt.
const SETTLED_PAUSE_MS: u64 = 9_000;
const RETRY_PAUSE_MS: u64 = 2_000;
/// A failure takes this many misses without an answer between them, which random loss hardly ever gives,
const MISSES_MIN: u32 = 10;
/// and this long, so that routes can converge.
const CONVERGED_AFTER_MS: u64 = 15_000;
const SILENCES_MIN: u32 = 8;
/// From then on a router without answers no longer slows the others down.
const SILENT_AFTER_MS: u64 = 30_000;
/// On a full node an address may wait long for its retries. An answer of this age no longer outweighs a lost ping.
const ANSWER_COUNTS_FOR_MS: u64 = 120_000;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Outcome {
    Answered,
    /// Only the control was answered.
    Missed,
    /// The same, but the answer got as far as this node.
    DroppedHere,
    /// The control was not answered either.
    Silent,
    NotSent,
}

pub struct Attempt {
    pub address: IpAddr,
    pub setup: Setup,
    /// Of each ping.
    pub copies: u32,
}

#[derive(Default)]
pub struct Schedule {
    addresses: BTreeMap<IpAddr, Tracked>,
    /// When each router last answered any ping.
    heard_ms: BTreeMap<IpAddr, u64>,
    /// Batches grow by one, and begin anew after a rest.
    extra_places: usize,
    rests_until_ms: u64,
}

#[derive(Default)]
struct Tracked {
    due_ms: u64,
    attempts: u32,
    histories: BTreeMap<Hop, History>,
    result: Option<AddressProbe>,
}

/// Of one address with one router.
#[derive(Default)]
struct History {
    settled: Option<Outcome>,
    answered_ms: u64,
    /// Since the last answer.
    misses: u32,
    first_miss_ms: u64,
    /// In a row.
    silences: u32,
}

impl Outcome {
    pub fn is_miss(self) -> bool {
        matches!(self, Self::Missed | Self::DroppedHere)
    }
}

impl Schedule {
    /// From now on it tracks exactly these.
    pub fn keep(&mut self, addresses: &BTreeSet<IpAddr>) {
        self.addresses
            .retain(|address, _| addresses.contains(address));
        for address in addresses {
            self.addresses.entry(*address).or_default();
        }
    }

    /// The longest overdue. Half of the places go to the first suspects, so that a full node finds a fault as soon as an empty one.
    pub fn due(&self, now_ms: u64) -> Vec<IpAddr> {
        if now_ms < self.rests_until_ms {
            return Vec::new();
        }
        let places = 1 + self.extra_places;
        let mut due = Vec::from_iter(
            self.addresses
                .iter()
                .filter(|(_, one)| one.due_ms <= now_ms),
        );
        due.sort_by_key(|(_, one)| one.suspected_ms().unwrap_or(u64::MAX));
        let first = due.iter().take(places.div_ceil(2));
        let suspects = first
            .filter(|(_, one)| one.suspected_ms().is_some())
            .count();
        due[suspects..].sort_by_key(|(_, one)| one.due_ms);
        due.iter()
            .take(places)
            .map(|(address, _)| **address)
            .collect()
    }

    pub fn attempt(&self, address: IpAddr, setup: Setup) -> Attempt {
        let tracked = self.addresses.get(&address);
        let unsure = tracked.filter(|one| {
            one.suspected_ms().is_some() || one.histories.values().any(History::is_newly_silent)
        });
        // Else a router that drops every second ping could always drop the pod's, or always the control.
        let copies = 1 + unsure.map_or(0, |one| one.attempts % 2);
        Attempt {
            address,
            setup,
            copies,
        }
    }

    pub fn record(&mut self, all: Vec<(Attempt, Vec<Outcome>)>, now_ms: u64) {
        if all.is_empty() {
            return;
        }
        self.pace(&all, now_ms);
        let mut cured = BTreeSet::new();
        for (attempt, outcomes) in all {
            let Some(tracked) = self.addresses.get_mut(&attempt.address) else {
                continue;
            };
            let had_misses = tracked.has_misses();
            tracked.record(&attempt, &outcomes, now_ms);
            if had_misses && !tracked.has_misses() {
                cured.insert(attempt.setup.subnet);
            }
        }
        // One cure usually serves the whole subnet, so its failed addresses come first.
        for (address, tracked) in &mut self.addresses {
            if tracked.histories.values().any(History::has_failed)
                && cured.iter().any(|subnet| subnet.contains(address))
            {
                tracked.due_ms = 0;
            }
        }
    }

    /// A router that answers only at times may have a rate limit, which a whole batch would use up before the control.
    fn pace(&mut self, all: &[(Attempt, Vec<Outcome>)], now_ms: u64) {
        self.extra_places = (self.extra_places + 1).min(BATCH_MAX - 1);
        self.heard_ms
            .retain(|_, at_ms| now_ms < *at_ms + SILENT_AFTER_MS);
        for (attempt, outcomes) in all {
            for (target, &outcome) in attempt.setup.targets.iter().zip(outcomes) {
                let router = target.hop.router;
                if outcome == Outcome::Answered || outcome.is_miss() {
                    self.heard_ms.insert(router, now_ms);
                } else if outcome == Outcome::Silent && self.heard_ms.contains_key(&router) {
                    self.extra_places = 0;
                    self.rests_until_ms = now_ms + RETRY_PAUSE_MS;
                }
            }
        }
    }

    pub fn results(&self) -> Vec<AddressProbe> {
        self.addresses
            .values()
            .filter_map(|one| one.result.clone())
            .collect()
    }
}

impl Tracked {
    fn record(&mut self, attempt: &Attempt, outcomes: &[Outcome], now_ms: u64) {
        let mut before = std::mem::take(&mut self.histories);
        let mut settled = Vec::new();
        for (target, outcome) in attempt.setup.targets.iter().zip(outcomes) {
            let mut history = before.remove(&target.hop).unwrap_or_default();
            history.record(*outcome, now_ms);
            // Silence proves nothing, so it can be told at once.
            settled.push(
                history
                    .settled
                    .or((history.misses == 0).then_some(*outcome)),
            );
            self.histories.insert(target.hop.clone(), history);
        }
        let pause_ms = self.histories.values().map(History::pause_ms).min();
        self.due_ms = now_ms + pause_ms.unwrap_or(SETTLED_PAUSE_MS);
        self.attempts = self.attempts.wrapping_add(1);
        self.result = Some(verdict(attempt.address, &attempt.setup, &settled));
    }

    fn has_misses(&self) -> bool {
        self.histories.values().any(|one| one.misses > 0)
    }

    /// Since when it has misses that are no failure yet.
    fn suspected_ms(&self) -> Option<u64> {
        let open = self
            .histories
            .values()
            .filter(|one| one.misses > 0 && !one.has_failed());
        open.map(|one| one.first_miss_ms).min()
    }
}

impl History {
    fn record(&mut self, outcome: Outcome, now_ms: u64) {
        if self.settled == Some(Outcome::Answered)
            && now_ms > self.answered_ms + ANSWER_COUNTS_FOR_MS
        {
            self.settled = None;
        }
        match outcome {
            Outcome::Answered => {
                *self = Self {
                    settled: Some(outcome),
                    answered_ms: now_ms,
                    ..Self::default()
                };
            }
            Outcome::Missed | Outcome::DroppedHere => {
                if self.misses == 0 {
                    self.first_miss_ms = now_ms;
                }
                self.silences = 0;
                self.misses = self.misses.saturating_add(1);
                if self.misses >= MISSES_MIN && now_ms >= self.first_miss_ms + CONVERGED_AFTER_MS {
                    self.settled = Some(outcome);
                }
            }
            Outcome::Silent | Outcome::NotSent => {
                self.silences = self.silences.saturating_add(1);
                if self.silences >= SILENCES_MIN {
                    self.settled = Some(outcome);
                    self.misses = 0;
                }
            }
        }
    }

    fn has_failed(&self) -> bool {
        self.settled.is_some_and(Outcome::is_miss)
    }

    fn is_newly_silent(&self) -> bool {
        (1..SILENCES_MIN).contains(&self.silences)
    }

    fn pause_ms(&self) -> u64 {
        if self.has_failed() || self.is_newly_silent() {
            RETRY_PAUSE_MS
        } else if self.misses > 0 {
            0
        } else {
            SETTLED_PAUSE_MS
        }
    }
}
