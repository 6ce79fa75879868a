//! Decides how much time the forecast must simulate to see the worst case.
//!
//! To see every way in which repeating workloads can overlap, we must simulate the least common
//! multiple of their intervals. That can be years. If a workload would make the simulation too
//! long, we assume instead that it is always at its peak. This can overestimate the number of
//! addresses needed, but never underestimates it.

use std::collections::BTreeMap;

use super::bursts::{Burst, Changes, Counter};
use super::to_ms;
use crate::scenario::Churn;

/// The step budget for simulating workloads exactly. A workload that does not fit is assumed to be
/// always at its peak. With this budget, a forecast takes at most about one second.
const EXACT_STEPS_MAX: f64 = 2e6;

/// The span of time that a forecast simulates. Also holds the changes that Jobs and rollouts make
/// to the pod and address counts during that span.
pub(super) struct Period {
    pub(super) length_ms: u64,
    pub(super) changes: Changes,
    /// True if some workloads are assumed to be always at their peak, instead of being simulated.
    pub(super) assumes_peaks_coincide: bool,
}

/// The length and the cost of a simulation of some workloads.
#[derive(Clone, Copy)]
struct Cost {
    /// The time at which all one-off activity is over, so that only repeating patterns remain.
    settled_ms: u64,
    /// The least common multiple of the workloads' intervals.
    cycle_ms: u64,
    steps_per_ms: f64,
}

impl Period {
    pub(super) fn new(churn: &Churn, bursts: Vec<Burst>, cooling_ms: u64) -> Self {
        let mut by_interval = BTreeMap::<u64, Vec<Burst>>::new();
        for burst in bursts {
            let every_ms = burst.every_ms.unwrap_or(u64::MAX);
            by_interval.entry(every_ms).or_default().push(burst);
        }
        let mut cost = Cost::without_bursts(churn, cooling_ms);
        let mut changes = Changes::default();
        let mut assumes_peaks_coincide = false;
        // Add the workloads that repeat least often first. If a workload no longer fits in the step
        // budget, we assume that it is always at its peak. That assumption is most accurate for a
        // frequent workload, which probably does reach its peak while the other workloads run.
        for (every_ms, group) in by_interval.into_iter().rev() {
            let mut own = Changes::default();
            for burst in &group {
                own.add_burst(burst);
            }
            let with_group = cost.with(&group, own.0.len());
            if with_group.steps() <= EXACT_STEPS_MAX {
                cost = with_group;
                for (key, amount) in own.0 {
                    changes.add(key, amount);
                }
            } else {
                assumes_peaks_coincide = true;
                add_constant_peaks(&mut changes, &group, every_ms);
            }
        }
        Self {
            length_ms: cost.length_ms(),
            changes,
            assumes_peaks_coincide,
        }
    }
}

impl Cost {
    /// Returns the cost of simulating the scenario without its Jobs and rollouts. That leaves the
    /// changes of the arrival rate, the replayed recording and the node drains.
    fn without_bursts(churn: &Churn, cooling_ms: u64) -> Self {
        let linger_ms = to_ms(churn.termination_seconds).saturating_add(cooling_ms);
        let replay_seconds = churn.replay.as_ref().map_or(0, |_| churn.seconds);
        let mut cost = Self {
            settled_ms: to_ms(churn.stages_seconds().max(replay_seconds)),
            cycle_ms: 1_000,
            steps_per_ms: 0.0,
        };
        for drain in churn.drains() {
            let mut settled_ms = to_ms(drain.at_seconds);
            if let Some(every_ms) = drain.every_seconds.map(to_ms) {
                // Simulate long enough for every node to be drained twice. The first drains move
                // pods onto the nodes that are drained later, so a later drain can evict more pods.
                let nodes = drain.nodes.of(churn.nodes).max(1);
                let drains = 2 * u64::from(churn.nodes.div_ceil(nodes));
                settled_ms = settled_ms.saturating_add(drains * every_ms);
                cost.cycle_ms = least_common_multiple(cost.cycle_ms, every_ms);
                let steps = f64::from(nodes) + churn.cidrs.len() as f64;
                cost.steps_per_ms += steps / every_ms as f64;
            }
            cost.settled_ms = cost.settled_ms.max(settled_ms);
        }
        cost.settled_ms = cost.settled_ms.saturating_add(linger_ms);
        cost
    }

    /// Returns the cost after adding `group`, whose bursts all repeat at the same interval.
    /// `changes` is the number of counter changes that the group makes per interval.
    fn with(mut self, group: &[Burst], changes: usize) -> Self {
        let ends_ms = group.iter().map(Burst::end_ms);
        self.settled_ms = ends_ms.fold(self.settled_ms, u64::max);
        if let Some(every_ms) = group[0].every_ms {
            self.cycle_ms = least_common_multiple(self.cycle_ms, every_ms);
            self.steps_per_ms += changes as f64 / every_ms as f64;
        }
        self
    }

    fn length_ms(self) -> u64 {
        self.settled_ms.saturating_add(self.cycle_ms)
    }

    fn steps(self) -> f64 {
        self.steps_per_ms * self.length_ms() as f64
    }
}

/// Models a group of bursts as being always at its peak: adds the peak to the counters at time 0,
/// and never subtracts it. All the bursts repeat every `every_ms`, which is `u64::MAX` if they do
/// not repeat.
fn add_constant_peaks(changes: &mut Changes, group: &[Burst], every_ms: u64) {
    // The pattern repeats, so it is enough to find the peak within one interval. A burst that runs
    // past the end of the interval wraps around, and also counts as running at the start.
    let mut by_counter = BTreeMap::<Counter, BTreeMap<u64, f64>>::new();
    for burst in group {
        let amounts = by_counter.entry(burst.counter).or_default();
        let crossings = burst.end_ms() / every_ms - burst.at_ms / every_ms;
        *amounts.entry(0).or_default() += burst.pods * crossings as f64;
        *amounts.entry(burst.at_ms % every_ms).or_default() += burst.pods;
        *amounts.entry(burst.end_ms() % every_ms).or_default() -= burst.pods;
    }
    for (counter, amounts) in by_counter {
        let mut pods = 0.0;
        let mut peak = 0.0_f64;
        for amount in amounts.values() {
            pods += amount;
            peak = peak.max(pods);
        }
        changes.add_once(0, counter, peak);
    }
}

/// Returns the least common multiple, or `u64::MAX` if it does not fit.
fn least_common_multiple(first: u64, second: u64) -> u64 {
    let mut divisor = first;
    let mut remainder = second;
    while remainder > 0 {
        divisor %= remainder;
        std::mem::swap(&mut divisor, &mut remainder);
    }
    (first / divisor).saturating_mul(second)
}
