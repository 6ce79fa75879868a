//! Checks a run's measurements against the scenario's thresholds.

use serde::{Deserialize, Serialize};

use super::{ADD, ADD_INITIAL, ADD_STATIC, DEL, HAND_OVER, Latency, NODE, Round, TRANSACTION};
use crate::scenario::Thresholds;

pub(super) const FAILED_PERCENT: &str = "failed_percent";
pub(super) const SUBNET_USED_PERCENT: &str = "subnet_used_percent";
pub(super) const FORECAST_USED_PERCENT: &str = "forecast_used_percent";
pub(super) const FORECAST_NODE_USED_PERCENT: &str = "forecast_node_used_percent";
/// The name of the check that fails when the forecast stops early. A scenario cannot turn this
/// check off. If the forecast completes, the report does not list the check.
pub(super) const FORECAST_COMPLETE: &str = "forecast_complete";
pub(super) const SKIPPED_PERCENT: &str = "skipped_percent";
pub(super) const HAND_OVER_P99_MS: &str = "hand_over_p99_ms";
/// The kinds of request that the ADD thresholds can apply to. The first kind that has a successful
/// request is used. So the ADDs of initial or static pods count only if no other pods were started.
pub(super) const ADDS: [&str; 4] = [ADD, TRANSACTION, ADD_INITIAL, ADD_STATIC];

/// One threshold, and whether the run met it.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
pub struct Verdict {
    /// The threshold's key in the scenario.
    pub name: String,
    pub limit: f64,
    /// The worst value. For latencies and failures, that is the worst round's. For a subnet's
    /// usage, it is the measured or forecast peak. `None` if there was nothing to measure, which
    /// counts as missing the threshold.
    pub measured: Option<f64>,
    pub met: bool,
}

pub(super) fn judge(
    thresholds: &Thresholds,
    rounds: &[Round],
    used_percent: Option<f64>,
) -> Vec<Verdict> {
    let worst_ms = |requests: &[&str], quantile: fn(&Latency) -> u64| {
        rounds
            .iter()
            .filter_map(|round| latency_ms(round, requests, quantile))
            .reduce(f64::max)
    };
    let failed = rounds.iter().flat_map(failed_percents).reduce(f64::max);
    let all = [
        (FAILED_PERCENT, Some(thresholds.failed_percent), failed),
        (
            SUBNET_USED_PERCENT,
            thresholds.subnet_used_percent,
            used_percent,
        ),
        (
            "add_p50_ms",
            thresholds.add_p50_ms,
            worst_ms(&ADDS, |took| took.p50_us),
        ),
        (
            "add_p99_ms",
            thresholds.add_p99_ms,
            worst_ms(&ADDS, |took| took.p99_us),
        ),
        (
            "del_p99_ms",
            thresholds.del_p99_ms,
            worst_ms(&[DEL], |took| took.p99_us),
        ),
        (
            HAND_OVER_P99_MS,
            thresholds.hand_over_p99_ms,
            worst_ms(&[HAND_OVER], |took| took.p99_us),
        ),
    ];
    let verdicts = all.into_iter().filter_map(|(name, limit, measured)| {
        limit.map(|limit| Verdict::new(name, limit, measured))
    });
    verdicts.collect()
}

/// Returns a latency quantile in milliseconds, for the first kind in `requests` that has at least
/// one success.
pub(super) fn latency_ms(
    round: &Round,
    requests: &[&str],
    quantile: fn(&Latency) -> u64,
) -> Option<f64> {
    let mut latencies = requests
        .iter()
        .filter_map(|request| round.latency.get(*request));
    Some(quantile(latencies.find(|latency| latency.count > 0)?) as f64 / 1_000.0)
}

/// Returns the failure rate of each kind of request separately, so that many successful DELs or
/// initial ADDs cannot hide failed ADDs.
fn failed_percents(round: &Round) -> impl Iterator<Item = f64> {
    let [adds, initial, dels, nodes, transactions] =
        [ADD, ADD_INITIAL, DEL, NODE, TRANSACTION].map(|request| round.counts(request));
    let later = (adds.0 - initial.0, adds.1 - initial.1);
    [later, initial, dels, nodes, transactions]
        .into_iter()
        .filter(|(done, failed)| done + failed > 0)
        .map(|(done, failed)| 100.0 * failed as f64 / (done + failed) as f64)
}

impl Verdict {
    pub(super) fn new(name: &str, limit: f64, measured: Option<f64>) -> Self {
        Self {
            name: name.to_owned(),
            limit,
            measured,
            met: measured.is_some_and(|measured| measured <= limit),
        }
    }

    pub fn line(&self) -> String {
        if self.name == FORECAST_COMPLETE {
            return format!("{FORECAST_COMPLETE}: MISSED, because the forecast stopped early");
        }
        let result = match self.measured {
            None => {
                "MISSED, because there was nothing to measure; run longer, or remove it".to_owned()
            }
            Some(measured) if self.met => format!("met with {measured:.1}"),
            Some(measured) => format!("MISSED with {measured:.3}"),
        };
        format!("threshold {} <= {}: {result}", self.name, self.limit)
    }
}
