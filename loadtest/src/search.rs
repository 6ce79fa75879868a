//! Searches for the highest pod churn that meets a scenario's thresholds.

use berth_conventions::output::note;

use crate::report::{ADD, Report, Trial};
use crate::scenario::{Churn, Scenario};
use crate::{Error, churn};

/// The search ends once the lowest failing load is at most this many times the highest passing one.
const PRECISION: f64 = 1.1;
/// The threshold for the ADDs' p99 latency, if the scenario sets none. Without such a threshold,
/// overloaded servers would pass every trial until ADDs started to time out.
const ADD_P99_MS: f64 = 5_000.0;

/// Searches for the highest load that meets the thresholds. Each trial runs the scenario with its
/// pod counts multiplied by a factor, on the same nodes and subnets. The factor is doubled or
/// halved until the result changes, and then bisected. `run` must give each trial empty subnets.
///
/// Normally returns the report of the best trial that passed. If none passed, or if the last trial
/// assigned addresses incorrectly, returns the last trial's report.
///
/// An interrupted trial proves nothing about the limit. So its report is returned only if it is the
/// first trial, or if it assigned addresses incorrectly.
pub(crate) fn search(
    scenario: &Scenario,
    trials_max: u32,
    mut run: impl FnMut(Scenario) -> Result<Report, Error>,
) -> Result<Report, Error> {
    let Scenario::Churn(base) = scenario else {
        return Err(refused(
            "it needs a scenario of kind \"churn\", such as --scenario mixed".to_owned(),
        ));
    };
    let mut trials = Vec::new();
    let mut best: Option<Report> = None;
    let mut factor = first_factor(base)?;
    let mut report = loop {
        note(&format!(
            "Trial {} of at most {trials_max}: {factor} times the scenario",
            trials.len() + 1
        ));
        let (report, trial) = match try_factor(base, factor, &mut run) {
            Ok((report, trial)) if !report.interrupted => (report, trial),
            Ok((report, _)) if best.is_none() || report.has_faults() => break report,
            Ok(_) | Err(Error::Interrupted) => {
                let mut report = best.ok_or(Error::Interrupted)?;
                report.set_interrupted(0);
                break report;
            }
            Err(error) => return Err(error),
        };
        note(&trial.line());
        // Stop if the trial failed only because a threshold had nothing to measure. A lower load
        // cannot fix that.
        let is_futile = !trial.passed && trial.limit.is_none();
        trials.push(trial);
        match next_factor(&trials) {
            _ if !report.is_correct() => break report,
            Some(next) if !is_futile && trials.len() < trials_max as usize => factor = next,
            _ if report.has_passed() => break report,
            _ => break best.filter(Report::has_passed).unwrap_or(report),
        }
        if report.has_passed() || !best.as_ref().is_some_and(Report::has_passed) {
            best = Some(report);
        }
    };
    report.limit = trials
        .iter()
        .rev()
        .find_map(|trial| trial.limit.clone())
        .or(report.limit);
    if report.has_passed() && next_factor(&trials).is_some() {
        report
            .notes
            .push("the search ended early, so more churn may pass; raise --trials".to_owned());
    }
    report.search = trials;
    Ok(report)
}

/// Returns the load factor for the first trial. Starting from 1, the factor is halved until the
/// forecast of address use meets the thresholds. This avoids wasting trials on loads that are
/// clearly too high.
fn first_factor(base: &Churn) -> Result<f64, Error> {
    for halvings in 0..20 {
        let factor = 0.5_f64.powi(halvings);
        let trial = scaled(base, factor);
        let forecast = churn::forecast(&trial)?;
        let verdicts = forecast.verdicts(&trial.thresholds);
        // Also return if the forecast hit its step limit. Halving the pods again would not help,
        // because the number of steps does not depend on the number of pods.
        if forecast.stopped_at_seconds.is_some() || verdicts.iter().all(|verdict| verdict.met) {
            return Ok(factor);
        }
    }
    Ok(1.0)
}

fn scaled(base: &Churn, factor: f64) -> Churn {
    let mut scaled = base.clone();
    scaled.scale_pods(factor);
    scaled.standing_pods.get_or_insert(true);
    scaled.thresholds.add_p99_ms.get_or_insert(ADD_P99_MS);
    scaled
}

fn try_factor(
    base: &Churn,
    factor: f64,
    run: impl FnOnce(Scenario) -> Result<Report, Error>,
) -> Result<(Report, Trial), Error> {
    let scaled = scaled(base, factor);
    let scenario = Scenario::Churn(scaled.clone());
    scenario.check().map_err(refused)?;
    let report = run(scenario)?;
    let adds: u64 = report
        .rounds
        .iter()
        .map(|round| round.counts(ADD))
        .map(|(done, failed)| done + failed)
        .sum();
    // For pods that arrive at random times, use their configured mean rate instead of their actual
    // number. In a short trial, the actual number varies too much by chance.
    let others = adds.saturating_sub(churn::initial_pods(&scaled) + churn::drawn_arrivals(&scaled));
    let seconds = f64::from(base.seconds);
    let trial = Trial {
        factor,
        pods_per_second: (others as f64 + scaled.mean_arrivals(seconds)) / seconds,
        passed: report.has_passed(),
        limit: report.limit.clone(),
    };
    Ok((report, trial))
}

fn next_factor(trials: &[Trial]) -> Option<f64> {
    let last = |passed| {
        trials
            .iter()
            .rfind(|trial| trial.passed == passed)
            .map(|trial| trial.factor)
    };
    match (last(true), last(false)) {
        (Some(good), Some(bad)) => (bad > good * PRECISION).then_some((good + bad) / 2.0),
        (Some(good), None) => Some(good * 2.0),
        (None, bad) => bad.map(|bad| bad / 2.0),
    }
}

fn refused(reason: String) -> Error {
    Error::Scenario {
        scenario: "search".to_owned(),
        reason,
    }
}
