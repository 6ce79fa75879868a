//! Computes which pods would already be running at the start of a run, if the scenario's churn had
//! been going on for a long time. The code calls them standing pods.

use super::{Churn, Jobs};

impl Churn {
    /// Returns the rate at which individual pods are assumed to have arrived before the run. It is
    /// 0 unless `standing_pods` is set.
    pub(super) fn earlier_arrival_rate(&self) -> f64 {
        if self.standing_pods == Some(true) {
            self.arrivals_per_second
        } else {
            0.0
        }
    }

    /// Returns the number of individually arriving pods that are already running at the start. By
    /// Little's law, it is the arrival rate times the mean lifetime.
    pub(crate) fn standing_single_pods(&self) -> u32 {
        let life_seconds = self.stay_seconds_mean + self.termination_seconds;
        (self.earlier_arrival_rate() * life_seconds).round() as u32
    }

    /// Returns how many more seconds each earlier burst of `jobs` keeps running. An earlier burst
    /// is one that would have begun before the run. There are none if the first burst is scheduled
    /// later than one period (`every_seconds`) after the start.
    pub(crate) fn standing_bursts(
        &self,
        jobs: &Jobs,
    ) -> impl ExactSizeIterator<Item = f64> + use<> {
        let life_seconds = jobs.run_seconds + self.termination_seconds;
        let ages = match jobs.every_seconds {
            Some(every) if self.standing_pods == Some(true) && jobs.at_seconds <= every => {
                every - jobs.at_seconds..life_seconds.ceil() as u32
            }
            _ => 0..0,
        };
        ages.step_by(jobs.every_seconds.unwrap_or(1).max(1) as usize)
            .map(move |age| life_seconds - f64::from(age))
    }

    pub(crate) fn standing_count(&self) -> f64 {
        let pods = |jobs: &Jobs| f64::from(jobs.pods) * self.standing_bursts(jobs).len() as f64;
        f64::from(self.standing_single_pods()) + self.jobs.iter().map(pods).sum::<f64>()
    }
}
