//! Estimates how many addresses a scenario would need at its peak if it kept running. This uses no
//! servers and takes no real time.
//!
//! Some pods arrive one by one at random times; the code calls them single pods. There are too many
//! of them to simulate for hours, so their number is computed with a formula. All other workloads
//! are simulated step by step.

mod dry_run;

use crate::Error;
use crate::report::{Forecast, SubnetForecast};
use crate::scenario::{Churn, replay};
use crate::setup::ranges;
use dry_run::{Change, DryRun, Zone};

/// A safety margin that is added to the expected number of randomly arriving pods, in standard
/// deviations. The actual number has a Poisson distribution, and exceeds this margin about 0.2% of
/// the time.
const STANDARD_DEVIATIONS: f64 = 3.0;
/// A scenario can change its arrival rate in stages. To find the peak, the expected number of pods
/// is computed at this many points in time across those stages.
const STAGE_SAMPLES: u32 = 1_000;

/// Estimates the scenario's peak use of each subnet and of the nodes.
pub(crate) fn forecast(churn: &Churn) -> Result<Forecast, Error> {
    let mut steady = churn.clone();
    // Always include the pods that would already be running in a steady state, even if the actual
    // run starts without them. In a real cluster they would exist, and updates and bursts would
    // come on top of them.
    steady.standing_pods = Some(true);
    let cooling_ms = match replay::cooling_ms(churn) {
        0 => churn.effective_cooling_ms(),
        ms => ms,
    };
    let cooling_seconds = cooling_ms as f64 / 1_000.0;
    let subnets = ranges::parse(&churn.cidrs)?;
    let mut run = DryRun::new(&steady);
    let stopped_at_seconds = run.play(&scheduled_workloads(&steady, cooling_seconds));
    let [pods, addresses] = [0.0, cooling_seconds]
        .map(|cooling_seconds| zone_peaks(&steady, &run.zones, cooling_seconds));
    let subnets = subnets
        .iter()
        .enumerate()
        .map(|(zone, cidrs)| SubnetForecast::new(cidrs, pods[zone], addresses[zone]));
    let node_used_percent = churn.pods_per_node().map(|room| {
        let changes: Vec<_> = run
            .zones
            .iter()
            .flat_map(|zone| &zone.changes)
            .copied()
            .collect();
        100.0 * peak(&steady, &changes, 1.0, 0.0) as f64
            / (f64::from(room) * f64::from(churn.nodes))
    });
    Ok(Forecast {
        subnets: subnets.collect(),
        node_used_percent,
        stopped_at_seconds,
    })
}

/// Returns the part of the scenario that is simulated step by step. Randomly arriving pods and
/// moves of static pods are left out. The scenario is also made long enough to reach its peak.
fn scheduled_workloads(churn: &Churn, cooling_seconds: f64) -> Churn {
    let mut scheduled = Churn {
        arrivals_per_second: 0.0,
        stay_seconds_mean: 0.0,
        stages: Vec::new(),
        reschedules_per_second: 0.0,
        ..churn.clone()
    };
    for set in &mut scheduled.stateful_set {
        set.moves_per_second = 0.0;
    }
    if scheduled.standing_count() > dry_run::STEPS_MAX as f64 / 4.0 {
        // Leave out the pods that would still be running from bursts before the start. There are
        // too many: they would all be created up front, and would fill the memory before the limit
        // on steps could stop the simulation.
        scheduled.standing_pods = None;
    }
    // Do not lengthen a replay. It ends with its recorded history, and changing its length would
    // change its speed.
    if churn.replay.is_none() {
        let starts = churn.schedules().into_iter().map(|(_, at, _)| at);
        let last_start = starts.fold(churn.stages_seconds(), u32::max);
        let settling = scheduled.longest_life_seconds() + cooling_seconds + cycle_seconds(churn);
        scheduled.seconds = last_start.saturating_add((3.0 * settling).ceil() as u32);
    }
    scheduled
}

/// Returns how long the simulation must run to see the worst case. In this time, the repeating
/// workloads coincide, each rollout finishes, and the drains reach all nodes.
fn cycle_seconds(churn: &Churn) -> f64 {
    let periods: Vec<u64> = churn
        .schedules()
        .into_iter()
        .filter_map(|(_, _, every)| every.map(u64::from))
        .collect();
    let longest = periods.iter().copied().max().unwrap_or(1);
    let repetitions = (1..60_u64).find(|count| {
        periods
            .iter()
            .all(|period| (count * longest).is_multiple_of(*period))
    });
    let rollouts = churn.deployments().into_iter().filter_map(|deployment| {
        let update = deployment.rolling_update?;
        let batches = deployment
            .replicas
            .div_ceil(update.surge.of(deployment.replicas).max(1));
        Some(f64::from(batches) * (update.ready_seconds + dry_run::BATCH_CALLS.as_secs_f64()))
    });
    let drains = churn.drains().filter_map(|drain| {
        Some(
            f64::from(drain.every_seconds?) * f64::from(churn.nodes)
                / f64::from(drain.nodes.of(churn.nodes)),
        )
    });
    rollouts
        .chain(drains)
        .fold((repetitions.unwrap_or(60) * longest) as f64, f64::max)
}

/// Returns each zone's peak address use.
///
/// If two zones have the same number of nodes, their simulated peaks differ only by chance. So all
/// such zones get the highest of their peaks. A replay is the exception: its zones were recorded,
/// so each keeps its own peak.
fn zone_peaks(churn: &Churn, zones: &[Zone], cooling_seconds: f64) -> Vec<u64> {
    let peaks: Vec<u64> = zones
        .iter()
        .map(|zone| peak(churn, &zone.changes, zone.share, cooling_seconds))
        .collect();
    if churn.replay.is_some() {
        return peaks;
    }
    let highest = |zone: &Zone| {
        let alike = zones
            .iter()
            .zip(&peaks)
            .filter(|(other, _)| other.share == zone.share);
        alike.map(|(_, peak)| *peak).fold(0, u64::max)
    };
    zones.iter().map(highest).collect()
}

/// Returns the highest number of addresses that are in use at one time. It adds up the simulated
/// `changes` and a fraction (`share`) of the randomly arriving pods.
fn peak(churn: &Churn, changes: &[Change], share: f64, cooling_seconds: f64) -> u64 {
    let linger_seconds = churn.termination_seconds + cooling_seconds;
    let single_pods = |at_seconds| {
        let mean = share * churn.mean_single_pods(at_seconds, linger_seconds);
        mean + STANDARD_DEVIATIONS * mean.sqrt()
    };
    let mut changes = changes.to_vec();
    for change in changes.iter_mut().filter(|change| change.pods < 0.0) {
        change.at_seconds += cooling_seconds;
    }
    let stages_seconds = f64::from(churn.stages_seconds());
    changes.extend((0..=STAGE_SAMPLES).map(|sample| Change {
        at_seconds: (stages_seconds + linger_seconds) * f64::from(sample)
            / f64::from(STAGE_SAMPLES),
        pods: 0.0,
    }));
    changes.sort_by(|a, b| {
        a.at_seconds
            .total_cmp(&b.at_seconds)
            .then(a.pods.total_cmp(&b.pods))
    });
    let settled = single_pods(stages_seconds + linger_seconds + 20.0 * churn.stay_seconds_mean);
    let mut used = 0.0;
    let mut peak = 0.0_f64;
    for change in changes {
        used += change.pods;
        peak = peak.max(used + single_pods(change.at_seconds));
        if change.at_seconds >= stages_seconds {
            peak = peak.max(used + settled);
        }
    }
    peak.max(settled).round() as u64
}
