//! Computes the arrival rate over time of the pods that arrive one by one (single pods). From that
//! rate, it derives how many such pods to expect.

use serde::{Deserialize, Serialize};

use super::Churn;

/// A period in which the arrival rate changes linearly from its previous value to a new one. It
/// works like a stage of `ramping-arrival-rate` in the load testing tool k6.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Stage {
    /// The length of the stage. With 0, the rate changes immediately.
    pub seconds: u32,
    /// The arrival rate at the end of the stage.
    pub arrivals_per_second: f64,
}

/// A stage of the arrival rate, with its start time, initial rate and slope.
struct Ramp {
    start_seconds: f64,
    seconds: f64,
    start_rate: f64,
    slope: f64,
}

impl Churn {
    pub(crate) fn stages_seconds(&self) -> u32 {
        self.stages
            .iter()
            .map(|stage| stage.seconds)
            .fold(0, u32::saturating_add)
    }

    pub(crate) fn highest_arrival_rate(&self) -> f64 {
        let rates = self.stages.iter().map(|stage| stage.arrivals_per_second);
        rates.fold(self.arrivals_per_second, f64::max)
    }

    /// Returns the expected number of pod arrivals from the start of the run until `until_seconds`.
    pub(crate) fn mean_arrivals(&self, until_seconds: f64) -> f64 {
        self.ramps(until_seconds).map(|ramp| ramp.arrivals()).sum()
    }

    /// Returns the time at which the expected number of arrivals reaches `count`, which is the
    /// inverse of [`Self::mean_arrivals`]. Returns `None` if the run ends first.
    pub(crate) fn seconds_until_arrival(&self, mut count: f64) -> Option<f64> {
        for ramp in self.ramps(self.seconds.into()) {
            if count < ramp.arrivals() {
                let rate = (ramp.start_rate.powi(2) + 2.0 * ramp.slope * count)
                    .max(0.0)
                    .sqrt();
                return Some(
                    ramp.start_seconds + (2.0 * count / (ramp.start_rate + rate)).max(0.0),
                );
            }
            count -= ramp.arrivals();
        }
        None
    }

    /// Returns the expected number of individually arriving pods that are running at `at_seconds`,
    /// or that ended at most `linger_seconds` earlier.
    pub(crate) fn mean_single_pods(&self, at_seconds: f64, linger_seconds: f64) -> f64 {
        let stay = self.stay_seconds_mean;
        if stay == 0.0 {
            return 0.0;
        }
        let since = at_seconds - linger_seconds;
        let mut pods = self.earlier_arrival_rate() * (stay - since.min(0.0));
        for ramp in self.ramps(since) {
            // Advance over this ramp with the exact solution of d(pods)/dt = rate - pods / stay.
            let ended = -(-ramp.seconds / stay).exp_m1();
            pods += (ramp.start_rate * stay - pods) * ended
                + ramp.slope * stay * (ramp.seconds - stay * ended);
        }
        (pods + self.mean_arrivals(at_seconds) - self.mean_arrivals(since)).max(0.0)
    }

    /// Returns the stages of the arrival rate up to `until_seconds`. After the last stage, its
    /// final rate continues.
    fn ramps(&self, until_seconds: f64) -> impl Iterator<Item = Ramp> {
        let mut start_seconds = 0.0;
        let mut start_rate = self.arrivals_per_second;
        let stages = self.stages.iter().map(Some).chain([None]);
        stages.filter_map(move |stage| {
            let seconds = stage.map_or(f64::INFINITY, |stage| stage.seconds.into());
            let end_rate = stage.map_or(start_rate, |stage| stage.arrivals_per_second);
            let ramp = Ramp {
                start_seconds,
                seconds: seconds.min(until_seconds - start_seconds),
                start_rate,
                slope: (end_rate - start_rate) / seconds,
            };
            start_seconds += seconds;
            start_rate = end_rate;
            (ramp.seconds > 0.0).then_some(ramp)
        })
    }
}

impl Ramp {
    fn arrivals(&self) -> f64 {
        (self.start_rate + self.slope * self.seconds / 2.0) * self.seconds
    }
}
