//! Defines churn scenarios, which describe a cluster and its workloads.

mod arrivals;
mod check;
mod standing;

use serde::{Deserialize, Serialize};

use super::{Amount, Thresholds};
use crate::scenario::replay::Replay;
pub use arrivals::Stage;

/// How long the servers wait before they reuse a released address, if the scenario's `cooling_ms`
/// is 0.
const DEFAULT_COOLING_MS: u64 = 30_000;

/// A scenario in which the pods of simulated workloads start, run for a while, and stop.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Churn {
    /// The random seed. The same seed always gives the same sequence of steps.
    pub seed: u64,
    pub nodes: u32,
    /// The number of ENIs per node, including the primary ENI, which carries no pods. 0 means that
    /// the number of pods per node is unlimited.
    pub enis_per_node: u32,
    pub addresses_per_eni: u32,
    /// The number of warm (pre-allocated) addresses that each node keeps.
    pub warm_target: u32,
    /// The subnets, over which the nodes are spread. Each becomes a vSwitch in its own zone.
    pub cidrs: Vec<String>,
    /// The cooling period before a released address is reused. 0 selects the servers' default.
    pub cooling_ms: u64,
    /// The length of the churn, counted from when the initial pods are running.
    pub seconds: u32,
    /// Whether the run starts in a steady state, with the randomly arriving pods and Jobs that
    /// would already be running by then. The default is true for `berth-loadtest search`, and false
    /// otherwise.
    pub standing_pods: Option<bool>,
    /// The mean rate at which pods arrive one by one, at random times (a Poisson process). The code
    /// calls these pods single pods.
    pub arrivals_per_second: f64,
    /// Stages that change `arrivals_per_second` over time.
    pub stages: Vec<Stage>,
    /// The mean lifetime of the pods that arrive one by one. Lifetimes are exponentially
    /// distributed.
    pub stay_seconds_mean: f64,
    /// How long a pod keeps its address after its lifetime ends or it is deleted.
    pub termination_seconds: f64,
    /// The number of pods with static addresses. Together with `reschedules_per_second`, this is a
    /// short form for one StatefulSet.
    pub statics: Option<u32>,
    pub reschedules_per_second: f64,
    /// A short form for one Deployment that is rolled out once.
    pub rolling_update: Option<RollingUpdate>,
    pub deployment: Vec<Deployment>,
    pub jobs: Vec<Jobs>,
    pub stateful_set: Vec<StatefulSet>,
    pub drain: Vec<Drain>,
    /// Drains after which the nodes are removed and replaced by new ones.
    pub node_replacement: Vec<Drain>,
    pub thresholds: Thresholds,
    pub replay: Option<Replay>,
}

/// The short form of a Deployment with a single rolling update.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct RollingUpdate {
    pub pods: u32,
    pub surge: Amount,
    pub at_seconds: u32,
}

/// A Deployment, whose pods run from the start of the scenario.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Deployment {
    pub replicas: u32,
    pub rolling_update: Option<Rollout>,
}

/// The schedule of a Deployment's rolling updates. They replace `surge` pods at a time, starting
/// the new pods before stopping the old ones.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Rollout {
    pub at_seconds: u32,
    pub every_seconds: Option<u32>,
    pub surge: Amount,
    /// How long a new pod takes to become ready. The old pod keeps running during this time.
    pub ready_seconds: f64,
}

/// A burst of Job pods that all start at the same moment, and may repeat.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Jobs {
    pub pods: u32,
    pub run_seconds: f64,
    #[serde(default)]
    pub at_seconds: u32,
    pub every_seconds: Option<u32>,
}

/// A StatefulSet, whose pods have static addresses. A pod that moves stays in its zone.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct StatefulSet {
    pub replicas: u32,
    #[serde(default)]
    pub moves_per_second: f64,
}

/// A drain, which moves the pods of some nodes to the other nodes. Each repetition drains the next
/// nodes.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Drain {
    pub nodes: Amount,
    /// How long a drained node stays cordoned after its last pod has gone.
    pub down_seconds: f64,
    #[serde(default)]
    pub at_seconds: u32,
    pub every_seconds: Option<u32>,
}

// === impl Churn ===

impl Churn {
    /// Returns all Deployments, including the one from the short form `rolling_update`.
    pub(crate) fn deployments(&self) -> Vec<Deployment> {
        let short = self.rolling_update.iter().map(|update| Deployment {
            replicas: update.pods,
            rolling_update: Some(Rollout {
                at_seconds: update.at_seconds,
                surge: update.surge,
                ..Rollout::default()
            }),
        });
        short.chain(self.deployment.clone()).collect()
    }

    /// Returns all StatefulSets, including the one from the short form `statics`.
    pub(crate) fn stateful_sets(&self) -> Vec<StatefulSet> {
        let short = self
            .statics
            .filter(|count| *count > 0)
            .map(|replicas| StatefulSet {
                replicas,
                moves_per_second: self.reschedules_per_second,
            });
        short.into_iter().chain(self.stateful_set.clone()).collect()
    }

    /// Returns true if the scenario has no workload tables, drains or replay, like the built-in
    /// `churn`. Such a scenario is a measurement: its report counts all ADDs together, and it may
    /// leave its subnets on a cluster that only load tests use.
    pub(crate) fn has_only_short_forms(&self) -> bool {
        let tables = self.deployment.len() + self.jobs.len() + self.stateful_set.len();
        tables + self.drains().count() == 0 && self.replay.is_none()
    }

    pub(crate) fn drains(&self) -> impl Iterator<Item = &Drain> {
        self.drain.iter().chain(&self.node_replacement)
    }

    /// Returns the seconds at which a scheduled action occurs during the run: at `at_seconds`, and
    /// then every `every_seconds`.
    pub(crate) fn times(
        &self,
        at_seconds: u32,
        every_seconds: Option<u32>,
    ) -> impl ExactSizeIterator<Item = u32> + use<> {
        (at_seconds..self.seconds).step_by(every_seconds.unwrap_or(u32::MAX).max(1) as usize)
    }

    pub(crate) fn longest_life_seconds(&self) -> f64 {
        let stays = self.jobs.iter().map(|jobs| jobs.run_seconds);
        stays.fold(self.stay_seconds_mean, f64::max) + self.termination_seconds
    }

    pub(crate) fn pods_per_node(&self) -> Option<u32> {
        Some(
            self.enis_per_node
                .checked_sub(1)?
                .saturating_mul(self.addresses_per_eni),
        )
    }

    pub(crate) fn effective_cooling_ms(&self) -> u64 {
        match self.cooling_ms {
            0 => DEFAULT_COOLING_MS,
            ms => ms,
        }
    }

    /// Returns, for each node, the index of its subnet in `cidrs`.
    pub(crate) fn zones(&self) -> Vec<usize> {
        let recorded = self
            .replay
            .as_ref()
            .and_then(|replay| replay.trace.zones(self.cidrs.len()));
        let pattern = recorded.unwrap_or_else(|| (0..self.cidrs.len().max(1)).collect());
        pattern
            .into_iter()
            .cycle()
            .take(self.nodes as usize)
            .collect()
    }

    /// Estimates the total number of ADDs in a run.
    pub fn pod_starts(&self) -> u64 {
        let repeated =
            |count: u32, at, every| f64::from(count) * self.times(at, every).len() as f64;
        let seconds = f64::from(self.seconds);
        let mut lasting = self.standing_count();
        let mut others = self.mean_arrivals(seconds);
        for deployment in self.deployments() {
            lasting += f64::from(deployment.replicas);
            if let Some(update) = deployment.rolling_update {
                others += repeated(deployment.replicas, update.at_seconds, update.every_seconds);
            }
        }
        for set in self.stateful_sets() {
            lasting += f64::from(set.replicas);
            others += set.moves_per_second * seconds;
        }
        for jobs in &self.jobs {
            others += repeated(jobs.pods, jobs.at_seconds, jobs.every_seconds);
        }
        for drain in self.drains() {
            others += repeated(
                drain.nodes.of(self.nodes),
                drain.at_seconds,
                drain.every_seconds,
            ) * lasting
                / f64::from(self.nodes);
        }
        if let Some(replay) = &self.replay {
            others += replay.trace.stays.len() as f64 * replay.copies;
        }
        (lasting + others).ceil() as u64
    }

    /// Multiplies the numbers of nodes and pods by `factor`. The subnets keep their size.
    pub fn scale(&mut self, factor: f64) {
        self.scale_pods(factor);
        multiply(&mut self.nodes, factor);
        // Keep at least one node per subnet, but leave a missing `nodes` at 0 so that validation
        // rejects it.
        if self.nodes > 0 {
            self.nodes = self.nodes.max(self.cidrs.len() as u32);
        }
        for drain in self.drain.iter_mut().chain(&mut self.node_replacement) {
            multiply_count(&mut drain.nodes, factor);
        }
    }

    /// Multiplies all pod counts and rates by `factor`.
    pub(crate) fn scale_pods(&mut self, factor: f64) {
        self.arrivals_per_second *= factor;
        for stage in &mut self.stages {
            stage.arrivals_per_second *= factor;
        }
        self.reschedules_per_second *= factor;
        if let Some(statics) = &mut self.statics {
            multiply(statics, factor);
        }
        if let Some(update) = &mut self.rolling_update {
            multiply(&mut update.pods, factor);
            multiply_count(&mut update.surge, factor);
        }
        for deployment in &mut self.deployment {
            multiply(&mut deployment.replicas, factor);
            if let Some(update) = &mut deployment.rolling_update {
                multiply_count(&mut update.surge, factor);
            }
        }
        for jobs in &mut self.jobs {
            multiply(&mut jobs.pods, factor);
        }
        for set in &mut self.stateful_set {
            multiply(&mut set.replicas, factor);
            set.moves_per_second *= factor;
        }
        if let Some(replay) = &mut self.replay {
            replay.copies *= factor;
        }
    }

    /// Returns the scenario key, `at_seconds` and `every_seconds` of each scheduled update, Job
    /// burst and drain.
    pub(crate) fn schedules(&self) -> Vec<(&'static str, u32, Option<u32>)> {
        let updates = self
            .deployments()
            .into_iter()
            .filter_map(|deployment| deployment.rolling_update);
        let mut all: Vec<_> = updates
            .map(|update| ("rolling_update", update.at_seconds, update.every_seconds))
            .collect();
        all.extend(
            self.jobs
                .iter()
                .map(|jobs| ("jobs", jobs.at_seconds, jobs.every_seconds)),
        );
        for (key, drains) in [
            ("drain", &self.drain),
            ("node_replacement", &self.node_replacement),
        ] {
            all.extend(
                drains
                    .iter()
                    .map(|drain| (key, drain.at_seconds, drain.every_seconds)),
            );
        }
        all
    }

    /// Returns warnings about keys that have no effect. They are not errors, because a user may
    /// shorten a scenario on purpose.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let seconds = self.seconds;
        let late = self
            .schedules()
            .into_iter()
            .filter(|(_, at, _)| *at >= seconds).map(|(key, at, _)| format!("{key} with at_seconds = {at} is left out, because the run lasts {seconds} s; raise seconds"));
        let mut warnings: Vec<String> = late.collect();
        if self.statics.unwrap_or(0) == 0 && self.reschedules_per_second > 0.0 {
            warnings.push("reschedules_per_second has no effect; set statics too".to_owned());
        }
        if self.stages_seconds() > seconds {
            warnings.push(format!(
                "stages last {} s, but the run ends after {seconds} s; raise seconds",
                self.stages_seconds()
            ));
        }
        if self.highest_arrival_rate() == 0.0 && self.stay_seconds_mean > 0.0 {
            warnings
                .push("stay_seconds_mean has no effect; set arrivals_per_second too".to_owned());
        }
        warnings
    }

    /// Returns warnings about settings that may make the run use more or fewer addresses than the
    /// user expects.
    pub(crate) fn address_warnings(&self) -> Vec<String> {
        if let Some(replay) = &self.replay {
            return replay.warnings(self);
        }
        let mut warnings = Vec::new();
        if self.cooling_ms == 0 {
            warnings.push(
                "cooling_ms is 0 or absent, so the default of 30 s applies; 1 is the shortest"
                    .to_owned(),
            );
        }
        warnings
    }
}

/// Multiplies an absolute amount by `factor`. A percentage is left unchanged, because it already
/// scales with the total.
fn multiply_count(amount: &mut Amount, factor: f64) {
    if let Amount::Count(count) = amount {
        multiply(count, factor);
    }
}

/// Multiplies a count by `factor`. A nonzero count stays at least 1, so that scaling down never
/// removes a workload.
fn multiply(count: &mut u32, factor: f64) {
    if *count > 0 {
        *count = ((f64::from(*count) * factor).round() as u32).max(1);
    }
}
