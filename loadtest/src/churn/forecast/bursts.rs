//! Describes each Job and rollout as a few bursts. A burst is a group of pods that start and stop
//! together. However large a burst is, the forecast handles it as just two changes to a counter:
//! one increase and one decrease.

use std::collections::BTreeMap;

use super::to_ms;
use crate::scenario::Churn;

/// The assumed duration of the ADDs and DELs in one batch of a rollout.
const BATCH_CALLS_MS: u64 = 10;
/// The maximum number of bursts that describe one rollout. If a rollout needs more, several of its
/// batches are merged into one burst. The rollout's peak is then still exact, but it appears to
/// begin earlier and to end later.
const BURSTS_PER_ROLLOUT_MAX: u64 = 16;

/// Identifies one of the pod or address counts that the simulation tracks over time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Counter {
    /// The number of addresses of Jobs' pods, which run on random nodes. It includes released
    /// addresses that cannot be reused yet (cooling addresses).
    JobAddresses,
    /// The number of running pods that belong to Jobs or to a replayed recording. A node drain
    /// evicts some of these pods, and their replacements need addresses.
    EvictablePods,
    /// The addresses that rollouts need in addition to their Deployments' replicas.
    SurgeAddresses,
    /// The addresses that are known to be in the zone with this index.
    ZoneAddresses(usize),
}

/// A group of pods that start and stop together. The pods are added to `counter` at `at_ms`, and
/// subtracted `length_ms` later. If `every_ms` is set, the burst repeats at that interval.
#[derive(Clone, Copy)]
pub(super) struct Burst {
    pub(super) counter: Counter,
    pub(super) pods: f64,
    pub(super) at_ms: u64,
    pub(super) length_ms: u64,
    pub(super) every_ms: Option<u64>,
    /// The number of repetitions before `at_ms` whose pods still run when the scenario starts.
    pub(super) standing: u64,
}

/// Identifies a change to a counter by its time and its repeat interval. Changes with the same key
/// are summed, so a thousand CronJobs with one schedule are as cheap to simulate as one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ChangeKey {
    pub(super) at_ms: u64,
    pub(super) every_ms: Option<u64>,
    pub(super) counter: Counter,
}

/// The upcoming changes in time order, each with the amount that it adds to its counter.
#[derive(Default)]
pub(super) struct Changes(pub(super) BTreeMap<ChangeKey, f64>);

/// Returns the bursts of the scenario's Jobs and rollouts. A pod's address is treated as in use
/// until `cooling_ms` after the pod has terminated.
pub(super) fn from_scenario(churn: &Churn, cooling_ms: u64) -> Vec<Burst> {
    let termination_ms = to_ms(churn.termination_seconds);
    let mut bursts = Vec::new();
    for jobs in &churn.jobs {
        let running = Burst {
            counter: Counter::EvictablePods,
            pods: jobs.pods.into(),
            at_ms: to_ms(jobs.at_seconds),
            length_ms: (to_ms(jobs.run_seconds) + termination_ms).max(1),
            every_ms: jobs.every_seconds.map(to_ms),
            standing: churn.standing_bursts(jobs).len() as u64,
        };
        bursts.extend(churn.drains().next().map(|_| running));
        bursts.push(Burst {
            counter: Counter::JobAddresses,
            length_ms: running.length_ms.saturating_add(cooling_ms),
            ..running
        });
    }
    for deployment in churn.deployments() {
        let Some(update) = deployment.rolling_update else {
            continue;
        };
        let replicas = u64::from(deployment.replicas);
        let surge = u64::from(update.surge.of(deployment.replicas).max(1));
        let batches = replicas.div_ceil(surge);
        let batch_ms = to_ms(update.ready_seconds) + BATCH_CALLS_MS;
        // A batch needs extra addresses from its start until its old pods' addresses can be reused.
        // By then later batches may have started, so several batches overlap. The number of
        // overlapping batches rises one by one at the start of the rollout, and falls one by one at
        // its end.
        let extra_ms = (batch_ms + termination_ms).saturating_add(cooling_ms);
        let overlapping = batches.min(extra_ms.div_ceil(batch_ms));
        let per_burst = overlapping.div_ceil(BURSTS_PER_ROLLOUT_MAX).max(1);
        for first in (0..overlapping).step_by(per_burst as usize) {
            let end = overlapping.min(first + per_burst);
            let start_ms = first.saturating_mul(batch_ms);
            let end_ms = (batches - 1 - first)
                .saturating_mul(batch_ms)
                .saturating_add(extra_ms);
            bursts.push(Burst {
                counter: Counter::SurgeAddresses,
                pods: (replicas.min(end * surge) - first * surge) as f64,
                at_ms: to_ms(update.at_seconds).saturating_add(start_ms),
                length_ms: end_ms - start_ms,
                every_ms: update.every_seconds.map(to_ms),
                standing: 0,
            });
        }
    }
    bursts
}

impl Burst {
    /// Returns the time at which the first repetition ends.
    pub(super) fn end_ms(&self) -> u64 {
        self.at_ms.saturating_add(self.length_ms)
    }
}

impl Changes {
    pub(super) fn add(&mut self, key: ChangeKey, amount: f64) {
        *self.0.entry(key).or_default() += amount;
    }

    pub(super) fn add_once(&mut self, at_ms: u64, counter: Counter, amount: f64) {
        let key = ChangeKey {
            at_ms,
            every_ms: None,
            counter,
        };
        self.add(key, amount);
    }

    pub(super) fn add_burst(&mut self, burst: &Burst) {
        let key = |at_ms| ChangeKey {
            at_ms,
            every_ms: burst.every_ms,
            counter: burst.counter,
        };
        self.add(key(burst.at_ms), burst.pods);
        let standing_ms = burst.standing * burst.every_ms.unwrap_or(0);
        self.add(key(burst.end_ms().saturating_sub(standing_ms)), -burst.pods);
        if burst.standing > 0 {
            self.add_once(0, burst.counter, burst.pods * burst.standing as f64);
        }
    }
}
