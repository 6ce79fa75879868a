//! Describes each Job and rollout as a few bursts. A burst is a group of pods that start and stop
//! together. However large a burst is, the forecast handles it as just two changes to a counter:
//! one increase and one decrease.

use std::collections::BTreeMap;

use super::to_ms;
use crate::scenario::Churn;

/// The time that the forecast assumes for the CNI calls (ADD and DEL) in one batch of a rollout.
const BATCH_CALLS_MS: u64 = 10;
/// The maximum number of bursts that describe one rollout. A rollout replaces pods in batches, and
/// each burst normally adds the pods of one batch. If that would exceed this limit, each burst adds
/// several batches. The peak number of addresses is still exact, but the peak appears to begin
/// earlier and to end later.
const BURSTS_PER_ROLLOUT_MAX: u64 = 16;

/// Identifies one of the pod or address counts that the simulation tracks over time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Counter {
    /// The number of addresses that Job pods use. These pods run on random nodes. The number
    /// includes released addresses that cannot be reused yet (cooling addresses).
    JobAddresses,
    /// The number of running pods that belong to Jobs or to a replayed recording. A node drain
    /// evicts some of these pods, and their replacements need addresses.
    EvictablePods,
    /// The number of extra addresses that Deployments need during rollouts, beyond one per replica.
    SurgeAddresses,
    /// The number of addresses in the zone with this index. Counts only the pods whose zone the
    /// simulation tracks, such as Deployment pods.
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
    /// A repeating burst can have pods that are already running when the scenario starts. This is
    /// the number of earlier repetitions that those pods come from.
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
        // Each batch starts new pods and then stops old ones. Until the old pods' addresses can be
        // reused, the batch needs extra addresses. Later batches can start during that time, so
        // several batches overlap. The number of overlapping batches rises one by one as the
        // rollout begins, and falls one by one as the rollout ends.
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
