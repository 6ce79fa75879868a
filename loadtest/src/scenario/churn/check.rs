//! Validates churn scenarios, and explains why an invalid one cannot run.

use super::Churn;
use crate::scenario::require;

/// The most pods that a scenario may run at the same time. Each running pod uses memory in the load
/// tester, while pods that have ended use none.
const PODS_AT_ONCE_MAX: u64 = 50_000_000;
/// The maximum number of pods that may already be running when a run starts in a steady state. The
/// plan holds all of them in memory before the first one is created.
const STANDING_PODS_MAX: f64 = 2e6;
/// The most nodes that a scenario may simulate.
const NODES_MAX: u32 = 1_000_000;
/// The largest allowed rate or time in a scenario. Larger values would overflow a `Duration`.
const NUMBER_MAX: f64 = 1e12;

impl Churn {
    pub(crate) fn check(&self) -> Result<(), String> {
        check_number("arrivals_per_second", self.arrivals_per_second)?;
        for stage in &self.stages {
            check_number("stages.arrivals_per_second", stage.arrivals_per_second)?;
        }
        check_number("reschedules_per_second", self.reschedules_per_second)?;
        check_number("stay_seconds_mean", self.stay_seconds_mean)?;
        require(
            self.highest_arrival_rate() == 0.0 || self.stay_seconds_mean > 0.0,
            "stay_seconds_mean must be more than 0",
        )?;
        require(
            matches!(
                (self.enis_per_node, self.addresses_per_eni),
                (0, 0) | (2.., 1..)
            ),
            "set both enis_per_node (2 or more, because the primary ENI carries no pods) and addresses_per_eni, or neither",
        )?;
        require(
            self.replay
                .as_ref()
                .is_none_or(|replay| !replay.trace.stays.is_empty()),
            "replay is not a key of scenarios; use --replay FILE",
        )?;
        check_number("termination_seconds", self.termination_seconds)?;
        require(
            self.replay.is_none() || self.termination_seconds == 0.0,
            "the recorded times of a replay include each pod's termination; remove termination_seconds",
        )?;
        self.check_workloads()?;
        let standing = self.standing_count();
        require(
            standing <= STANDING_PODS_MAX,
            &format!(
                "a run can begin with {STANDING_PODS_MAX} standing pods, not {standing}; make it smaller, or set standing_pods = false"
            ),
        )?;
        let starts = self.pod_starts();
        require(
            starts > 0,
            "no pod would start; add arrivals_per_second, [[deployment]], [[jobs]] or [[stateful_set]]",
        )?;
        let pods = self.pods_at_once().min(starts);
        require(
            pods <= PODS_AT_ONCE_MAX && self.nodes <= NODES_MAX,
            &format!(
                "a run can have {PODS_AT_ONCE_MAX} pods at once on {NODES_MAX} nodes, not {pods} on {}; make it smaller",
                self.nodes
            ),
        )
    }

    /// Returns an upper estimate of the pods that run at the same time, by counting all pods that
    /// start within the longest pod lifetime.
    fn pods_at_once(&self) -> u64 {
        let mut window = self.clone();
        window.seconds = self.longest_life_seconds().max(1.0).ceil() as u32;
        window.arrivals_per_second = self.highest_arrival_rate();
        window.stages.clear();
        for jobs in &mut window.jobs {
            jobs.at_seconds = 0;
        }
        window.pod_starts()
    }

    fn check_workloads(&self) -> Result<(), String> {
        for (key, _, every) in self.schedules() {
            require(
                every != Some(0),
                &format!("{key}.every_seconds must not be 0; leave it out for a single time"),
            )?;
        }
        for update in self
            .deployments()
            .into_iter()
            .filter_map(|deployment| deployment.rolling_update)
        {
            require(
                update.surge.of(1) > 0,
                "rolling_update.surge must not be 0 or absent",
            )?;
            check_number("rolling_update.ready_seconds", update.ready_seconds)?;
        }
        for jobs in &self.jobs {
            check_number("jobs.run_seconds", jobs.run_seconds)?;
        }
        for set in &self.stateful_set {
            require(set.replicas > 0, "stateful_set.replicas must not be 0")?;
            check_number("stateful_set.moves_per_second", set.moves_per_second)?;
        }
        for drain in self.drains() {
            require(
                (1..self.nodes).contains(&drain.nodes.of(self.nodes)),
                &format!(
                    "a drain or node_replacement takes {} of {} nodes; it must take one and leave one at least",
                    drain.nodes, self.nodes
                ),
            )?;
            check_number("down_seconds", drain.down_seconds)?;
        }
        Ok(())
    }
}

fn check_number(key: &str, value: f64) -> Result<(), String> {
    require(
        (0.0..=NUMBER_MAX).contains(&value),
        &format!("{key} is {value}, and must be between 0 and {NUMBER_MAX:e}"),
    )
}
