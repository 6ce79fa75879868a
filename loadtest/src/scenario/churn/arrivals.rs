//! The arrival rate of single pods over time, and the mean numbers of pods that follow from it.

use serde::{Deserialize, Serialize};

use super::Churn;

/// The arrival rate changes linearly from its previous value, as in k6's `ramping-arrival-rate`.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Stage {
    /// The stage's length; 0 changes the rate at once.
    pub seconds: u32,
    /// The rate at the stage's end.
    pub arrivals_per_second: f64,
}

/// A stage with its place in time.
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

    /// The mean number of arrivals up to this time.
    pub(crate) fn mean_arrivals(&self, until_seconds: f64) -> f64 {
        self.ramps(until_seconds).map(|ramp| ramp.arrivals()).sum()
    }

    /// The inverse of [`Self::mean_arrivals`]. Returns None if the run ends first.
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

    /// The mean number of single pods that run at this time, or ended at most `linger_seconds` before it.
    pub(crate) fn mean_single_pods(&self, at_seconds: f64, linger_seconds: f64) -> f64 {
        let stay = self.stay_seconds_mean;
        if stay == 0.0 {
            return 0.0;
        }
        let since = at_seconds - linger_seconds;
        let mut pods = self.earlier_arrival_rate() * (stay - since.min(0.0));
        for ramp in self.ramps(since) {
            // This step solves d(pods)/dt = rate - pods / stay.
            let ended = -(-ramp.seconds / stay).exp_m1();
            pods += (ramp.start_rate * stay - pods) * ended
                + ramp.slope * stay * (ramp.seconds - stay * ended);
        }
        (pods + self.mean_arrivals(at_seconds) - self.mean_arrivals(since)).max(0.0)
    }

    /// The stages up to this time. The last rate continues after them.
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
