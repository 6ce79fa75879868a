//! Determines which resource limited a run that missed a threshold.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::thresholds::{
    FAILED_PERCENT, FORECAST_NODE_USED_PERCENT, FORECAST_USED_PERCENT, HAND_OVER_P99_MS,
    SKIPPED_PERCENT, SUBNET_USED_PERCENT,
};
use super::{NO_ROOM, Point, Report, System};
use crate::scenario::FULL_PERCENT;

/// The resource that caused a run to miss a threshold.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
pub struct Limit {
    pub kind: LimitKind,
    /// A description of the evidence, and advice on what to change.
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum LimitKind {
    Addresses,
    Cooling,
    #[serde(rename = "node room")]
    NodeRoom,
    HandOver,
    Time,
    Servers,
    Cluster,
    Tester,
}

impl fmt::Display for LimitKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(formatter)
    }
}

/// A kind of limit, and what the user can change about it.
type Advice = (LimitKind, &'static str);

/// The number of addresses in each state, for one subnet at one moment.
pub(super) struct Usage<'a> {
    subnet: &'a str,
    at_seconds: f64,
    states: &'a BTreeMap<String, u64>,
}

const ADDRESSES: Advice = (LimitKind::Addresses, "use larger subnets");
const COOLING: Advice = (
    LimitKind::Cooling,
    "released addresses were still cooling, so shorten cooling_ms or use larger subnets",
);
const NODE_ROOM: Advice = (
    LimitKind::NodeRoom,
    "use more nodes, or nodes with more ENIs or addresses per ENI",
);
const HAND_OVER: Advice = (
    LimitKind::HandOver,
    "a static address waits until its last pod is gone, which takes 2 s without a node agent",
);
const TIME: Advice = (
    LimitKind::Time,
    "updates and moves still waited for earlier ones at the end, so run longer, raise surge, lower moves_per_second or --speed, or raise thresholds.skipped_percent",
);

pub(super) fn find(report: &Report) -> Option<Limit> {
    let missed = report
        .thresholds
        .iter()
        .find(|verdict| !verdict.met && verdict.measured.is_some())?;
    let failure = report.timeline.iter().find_map(|point| {
        let (cause, _) = point.failed.iter().max_by_key(|(_, count)| **count)?;
        Some((point.at_seconds, cause))
    });
    let (evidence, (kind, advice)) = match failure.filter(|_| missed.name == FAILED_PERCENT) {
        Some((at, cause)) => (
            format!("the first failures came by {at:.0} s ({cause})"),
            limit_for_cause(report, cause),
        ),
        None => (
            format!("{} was {:.1}", missed.name, missed.measured?),
            limit_for_threshold(report, &missed.name),
        ),
    };
    Some(Limit {
        kind,
        text: format!("{evidence}; {advice}"),
    })
}

fn limit_for_cause(report: &Report, cause: &str) -> Advice {
    match cause.split_once(": ").map_or(cause, |(_, cause)| cause) {
        "REFUSAL_CODE_EXHAUSTED" => ADDRESSES,
        "REFUSAL_CODE_COOLING" => limit_for_full_subnet(report),
        "REFUSAL_CODE_NODE_FULL" | NO_ROOM => NODE_ROOM,
        "REFUSAL_CODE_HELD_BY_LIVE_HOLDER" => HAND_OVER,
        _ if was_subnet_nearly_full(report) => limit_for_full_subnet(report),
        _ => slowest_part(report),
    }
}

fn limit_for_threshold(report: &Report, threshold: &str) -> Advice {
    if threshold == FORECAST_NODE_USED_PERCENT {
        return NODE_ROOM;
    }
    if matches!(threshold, SUBNET_USED_PERCENT | FORECAST_USED_PERCENT)
        || (threshold.starts_with("add_") && was_subnet_nearly_full(report))
    {
        return limit_for_full_subnet(report);
    }
    match slowest_part(report) {
        (kind, _) if kind == LimitKind::Servers && threshold == HAND_OVER_P99_MS => HAND_OVER,
        (kind, _) if kind != LimitKind::Tester && threshold == SKIPPED_PERCENT => TIME,
        part => part,
    }
}

/// Returns true if a subnet was nearly full at some point. That would explain slow ADDs: a released
/// address cannot be reused until its cooling period ends, so new pods had to wait.
fn was_subnet_nearly_full(report: &Report) -> bool {
    usages(&report.timeline).any(|usage| usage.used_percent() > FULL_PERCENT)
}

/// Decides what to blame for a full subnet: its size, or the cooling period during which released
/// addresses cannot be reused. If running pods alone fill the subnet, the size is to blame, because
/// a shorter cooling period would not help.
fn limit_for_full_subnet(report: &Report) -> Advice {
    let allowed = report
        .scenario
        .thresholds()
        .subnet_used_percent
        .unwrap_or(100.0);
    let is_filled =
        |usage: Usage| usage.percent(usage.count("bound") + usage.count("held")) >= 0.9 * allowed;
    let will_fill = report.forecast.as_ref().is_some_and(|forecast| {
        forecast.fullest_percent(|subnet| subnet.pods)
            >= 0.9 * report.scenario.thresholds().forecast_limit_percent()
    });
    if will_fill || usages(&report.timeline).any(is_filled) {
        ADDRESSES
    } else {
        COOLING
    }
}

fn slowest_part(report: &Report) -> Advice {
    if report
        .tester
        .as_ref()
        .is_some_and(|tester| tester.is_bottleneck)
    {
        (
            LimitKind::Tester,
            "the load tester fell behind, so run it on an idle or faster machine",
        )
    } else if report.system == System::Kubernetes {
        (
            LimitKind::Cluster,
            "look at the notes, and at the logs of the kubelets and the network plugin",
        )
    } else {
        (
            LimitKind::Servers,
            "look at the servers' logs, processor use and disk latency",
        )
    }
}

/// Returns the subnet and moment with the highest share of addresses in use.
pub(super) fn fullest(timeline: &[Point]) -> Option<Usage<'_>> {
    usages(timeline).min_by(|a, b| b.used_percent().total_cmp(&a.used_percent()))
}

/// Returns the number of addresses that are unavailable to new pods. Addresses that nodes have
/// pre-allocated do not count, because the servers take them back when the subnet runs out.
pub(super) fn used(states: &BTreeMap<String, u64>) -> u64 {
    let counts = ["bound", "held", "cooling"]
        .into_iter()
        .filter_map(|state| states.get(state));
    counts.copied().fold(0, u64::saturating_add)
}

pub(crate) fn used_percent(states: &BTreeMap<String, u64>) -> f64 {
    let all: f64 = states.values().map(|count| *count as f64).sum();
    100.0 * used(states) as f64 / all.max(1.0)
}

fn usages(timeline: &[Point]) -> impl Iterator<Item = Usage<'_>> {
    timeline.iter().flat_map(|point| {
        point.addresses.iter().map(|(subnet, states)| Usage {
            subnet,
            at_seconds: point.at_seconds,
            states,
        })
    })
}

// === impl Usage ===

impl Usage<'_> {
    fn count(&self, state: &str) -> u64 {
        self.states.get(state).copied().unwrap_or(0)
    }

    fn percent(&self, count: u64) -> f64 {
        let all: f64 = self.states.values().map(|count| *count as f64).sum();
        100.0 * count as f64 / all.max(1.0)
    }

    pub(super) fn used_percent(&self) -> f64 {
        used_percent(self.states)
    }
}

impl fmt::Display for Usage<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let states: Vec<_> = self
            .states
            .iter()
            .map(|(state, count)| format!("{count} {state}"))
            .collect();
        write!(
            formatter,
            "{} with {:.0} % in use at {:.0} s ({})",
            self.subnet,
            self.used_percent(),
            self.at_seconds,
            states.join(", ")
        )?;
        if self.used_percent() > FULL_PERCENT {
            formatter.write_str("; it RAN OUT, so further pods wait or fail")?;
        }
        Ok(())
    }
}
