//! Decides when each announced address is pinged, and when lost pings indicate a real failure
//! rather than random loss. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use berth_datapath::echo::Hop;
use berth_proto::v1::AddressProbe;

use super::verdict::{Setup, verdict};

/// The maximum number of addresses that are probed in one tick.
pub const BATCH_MAX: usize = 8;
/// The pause before an address is probed again, if its last probes gave a stable result other than
/// a failure.
const SETTLED_PAUSE_MS: u64 = 9_000;
/// The pause before probing again after a confirmed failure, or after a router has just stopped
/// answering.
const RETRY_PAUSE_MS: u64 = 2_000;
/// The number of pings in a row that must go unanswered before we report a failure. Random packet
/// loss almost never causes this many.
const MISSES_MIN: u32 = 10;
/// How long pings must go unanswered before we report a failure. This gives routes time to
/// converge.
const CONVERGED_AFTER_MS: u64 = 15_000;
/// The number of attempts in a row after which we give up verifying an address, if the router does
/// not even answer pings from the node's own address.
const SILENCES_MIN: u32 = 8;
/// How long a router may stay silent before we conclude that it does not answer pings at all. Until
/// then, we assume that it is rate-limiting, and slow down all probes.
const SILENT_AFTER_MS: u64 = 30_000;
/// How long an address still counts as reachable after its last answered ping, if later pings are
/// lost. Normally retries confirm a failure sooner. But on a node with many addresses those retries
/// can take long, so we need this limit.
const ANSWER_COUNTS_FOR_MS: u64 = 120_000;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Outcome {
    Answered,
    /// The router answered the control ping from the node's address, but not the ping from the
    /// pod's address.
    Missed,
    /// The router's reply to the pod's address reached this node, but the node did not forward it.
    DroppedHere,
    /// The router answered neither the pod's address nor the control ping from the node's address.
    Silent,
    NotSent,
}

pub struct Attempt {
    pub address: IpAddr,
    pub setup: Setup,
    /// How many copies of each ping to send.
    pub copies: u32,
}

#[derive(Default)]
pub struct Schedule {
    addresses: BTreeMap<IpAddr, Tracked>,
    /// Maps each router to the time (in ms since boot) at which it last answered any ping.
    last_answer_ms: BTreeMap<IpAddr, u64>,
    /// The size of the next batch, minus one. It grows by one after each batch, and is reset when a
    /// router seems to be rate-limiting.
    extra_batch_size: usize,
    paused_until_ms: u64,
}

#[derive(Default)]
struct Tracked {
    due_ms: u64,
    attempts: u32,
    histories: BTreeMap<Hop, History>,
    result: Option<AddressProbe>,
}

/// The history of the pings from one address to one router.
#[derive(Default)]
struct History {
    settled: Option<Outcome>,
    answered_ms: u64,
    /// The number of missed pings since the last answered one.
    misses: u32,
    first_miss_ms: u64,
    /// The number of consecutive attempts in which the router answered nothing, or the ping could
    /// not be sent.
    silences: u32,
}

impl Outcome {
    pub fn is_miss(self) -> bool {
        matches!(self, Self::Missed | Self::DroppedHere)
    }
}

impl Schedule {
    /// Replaces the set of tracked addresses. An address that was already tracked keeps its
    /// history.
    pub fn set_addresses(&mut self, addresses: &BTreeSet<IpAddr>) {
        self.addresses
            .retain(|address, _| addresses.contains(address));
        for address in addresses {
            self.addresses.entry(*address).or_default();
        }
    }

    /// Returns the addresses to probe now.
    ///
    /// Up to half of the batch goes to addresses with a suspected failure, starting with the oldest
    /// suspicion. That way a node with many addresses confirms a failure as quickly as a node with
    /// few. The rest of the batch goes to the most overdue addresses.
    pub fn due(&self, now_ms: u64) -> Vec<IpAddr> {
        if now_ms < self.paused_until_ms {
            return Vec::new();
        }
        let places = 1 + self.extra_batch_size;
        let mut due = Vec::from_iter(
            self.addresses
                .iter()
                .filter(|(_, tracked)| tracked.due_ms <= now_ms),
        );
        due.sort_by_key(|(_, tracked)| tracked.suspected_ms().unwrap_or(u64::MAX));
        let first = due.iter().take(places.div_ceil(2));
        let suspects = first
            .filter(|(_, tracked)| tracked.suspected_ms().is_some())
            .count();
        due[suspects..].sort_by_key(|(_, tracked)| tracked.due_ms);
        due.iter()
            .take(places)
            .map(|(address, _)| **address)
            .collect()
    }

    pub fn attempt(&self, address: IpAddr, setup: Setup) -> Attempt {
        let tracked = self.addresses.get(&address);
        let unsure = tracked.filter(|entry| {
            entry.suspected_ms().is_some() || entry.histories.values().any(History::is_newly_silent)
        });
        // While the result is uncertain, alternate between sending one and two copies of the pod's
        // ping. Otherwise a router that drops every second packet could always drop the pod's ping,
        // or always drop the control ping from the node.
        let copies = 1 + unsure.map_or(0, |entry| entry.attempts % 2);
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
        // When one address recovers, retry the failed addresses of its subnet first, because one
        // fix usually applies to the whole subnet.
        for (address, tracked) in &mut self.addresses {
            if tracked.histories.values().any(History::has_failed)
                && cured.iter().any(|subnet| subnet.contains(address))
            {
                tracked.due_ms = 0;
            }
        }
    }

    /// Adjusts the number of addresses that are pinged per tick.
    ///
    /// If a router that answered recently is now silent, it may be rate-limiting. A large batch can
    /// use up that limit before the last ping, the control ping, arrives. So we pause, and then
    /// restart with a batch of one.
    fn pace(&mut self, all: &[(Attempt, Vec<Outcome>)], now_ms: u64) {
        self.extra_batch_size = (self.extra_batch_size + 1).min(BATCH_MAX - 1);
        self.last_answer_ms
            .retain(|_, at_ms| now_ms < *at_ms + SILENT_AFTER_MS);
        for (attempt, outcomes) in all {
            for (target, &outcome) in attempt.setup.targets.iter().zip(outcomes) {
                let router = target.hop.router;
                if outcome == Outcome::Answered || outcome.is_miss() {
                    self.last_answer_ms.insert(router, now_ms);
                } else if outcome == Outcome::Silent && self.last_answer_ms.contains_key(&router) {
                    self.extra_batch_size = 0;
                    self.paused_until_ms = now_ms + RETRY_PAUSE_MS;
                }
            }
        }
    }

    pub fn results(&self) -> Vec<AddressProbe> {
        self.addresses
            .values()
            .filter_map(|tracked| tracked.result.clone())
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
            // If no ping has been missed, use the latest outcome without waiting for more attempts.
            // Only a failure needs confirmation, and a silent router just gives the result "not
            // verified".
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
        self.histories.values().any(|history| history.misses > 0)
    }

    /// Returns the time at which a suspected failure began: pings have been missed, but not yet
    /// enough to confirm the failure. Returns `None` if no failure is suspected.
    fn suspected_ms(&self) -> Option<u64> {
        let open = self
            .histories
            .values()
            .filter(|history| history.misses > 0 && !history.has_failed());
        open.map(|history| history.first_miss_ms).min()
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
