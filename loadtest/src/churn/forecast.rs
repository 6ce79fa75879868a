//! Estimates how many addresses a scenario would need at its peak if it kept running. This uses no
//! servers and takes no real time.
//!
//! The forecast counts pods instead of simulating each pod, so a large workload costs no more than
//! a small one. `bursts` describes the Jobs and rollouts, `period` decides how long to simulate,
//! and `dry_run` steps through that time.

mod bursts;
mod drains;
mod dry_run;
mod period;

use crate::Error;
use crate::report::{Forecast, SubnetForecast};
use crate::scenario::{Churn, replay};
use crate::setup::ranges;
use dry_run::DryRun;

/// The maximum number of steps to simulate. Only a scenario with node drains can reach this limit.
/// For Jobs and rollouts, the [`period`] module keeps the number of steps far lower.
const STEPS_MAX: u64 = 30_000_000;

/// Estimates the scenario's peak use of each subnet and of the nodes.
pub(crate) fn forecast(churn: &Churn) -> Result<Forecast, Error> {
    forecast_within(churn, STEPS_MAX)
}

pub(super) fn forecast_within(churn: &Churn, steps_max: u64) -> Result<Forecast, Error> {
    let mut steady = churn.clone();
    // Always include the pods that would already be running in a steady state, even if the actual
    // run starts without them. In a real cluster they would exist, and updates and bursts would
    // come on top of them.
    steady.standing_pods = Some(true);
    let cooling_ms = match replay::cooling_ms(churn) {
        0 => churn.effective_cooling_ms(),
        ms => ms,
    };
    let subnets = ranges::parse(&churn.cidrs)?;
    let [pods, addresses] =
        [0, cooling_ms].map(|cooling_ms| DryRun::play(&steady, cooling_ms, steps_max));
    let subnets = subnets
        .iter()
        .enumerate()
        .map(|(zone, cidrs)| SubnetForecast::new(cidrs, pods.zones[zone], addresses.zones[zone]));
    let pods_per_node = pods.cluster / f64::from(churn.nodes);
    let stopped_at_ms = addresses.stopped_at_ms.or(pods.stopped_at_ms);
    Ok(Forecast {
        subnets: subnets.collect(),
        pods_per_node: Some(pods_per_node),
        node_used_percent: churn
            .pods_per_node()
            .map(|room| 100.0 * pods_per_node / f64::from(room)),
        assumes_peaks_coincide: addresses.assumes_peaks_coincide,
        stopped_at_seconds: stopped_at_ms.map(|ms| ms / 1_000),
    })
}

/// Converts a time from the scenario to milliseconds.
fn to_ms(seconds: impl Into<f64>) -> u64 {
    (seconds.into() * 1_000.0).round() as u64
}
