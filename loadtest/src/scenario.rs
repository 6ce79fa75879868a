//! Defines and loads scenarios, which describe the load to apply. A scenario comes from a TOML
//! file, from the built-in set, or from an exported history.

mod churn;
pub mod replay;
mod settings;
#[cfg(test)]
mod tests;
mod units;

use std::path::Path;

use berth_conventions::input;
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use crate::Error;
pub use churn::{Churn, Deployment, Drain, Jobs, RollingUpdate, Rollout, Stage, StatefulSet};
pub use units::{Amount, whole_seconds};

/// The percentage of addresses in use above which a subnet counts as full.
pub(crate) const FULL_PERCENT: f64 = 99.0;

/// The name and TOML text of each built-in scenario.
pub const BUILT_IN: [(&str, &str); 9] = [
    ("mixed", include_str!("../scenarios/mixed.toml")),
    (
        "rolling-update",
        include_str!("../scenarios/rolling-update.toml"),
    ),
    ("job-bursts", include_str!("../scenarios/job-bursts.toml")),
    (
        "stateful-moves",
        include_str!("../scenarios/stateful-moves.toml"),
    ),
    (
        "node-upgrade",
        include_str!("../scenarios/node-upgrade.toml"),
    ),
    ("small", include_str!("../scenarios/small.toml")),
    ("large", include_str!("../scenarios/large.toml")),
    ("churn", include_str!("../scenarios/churn.toml")),
    ("allocate", include_str!("../scenarios/allocate.toml")),
];

/// A function that validates a scenario. Its error explains why the scenario cannot run.
pub type Check = fn(&Scenario) -> Result<(), String>;

/// The load that a run applies.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum Scenario {
    /// Sends only ADDs, either as fast as possible or at a fixed rate.
    Allocate(Allocate),
    /// Simulates workloads whose pods start, run for a while, and stop.
    Churn(Churn),
}

/// The settings of a scenario that sends only ADDs.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Allocate {
    /// The random seed, which makes the arrival times reproducible.
    pub seed: u64,
    /// The number of simulated nodes over which the ADDs are spread.
    pub nodes: u32,
    /// The number of warm (pre-allocated) addresses that each node keeps.
    #[serde(default)]
    pub warm_target: u32,
    /// If true, each pod is reported to the servers before its ADD, as an operator would do.
    /// Otherwise the servers get no Kubernetes state at all.
    #[serde(default)]
    pub pod_facts: bool,
    /// The subnets, over which the nodes are spread. Each should be large enough that the run
    /// cannot exhaust it.
    pub cidrs: Vec<String>,
    /// The closed-loop rounds. Each entry is one round, with that many requests always in flight.
    #[serde(default)]
    pub in_flight: Vec<u32>,
    /// The open-loop rounds. Each entry is one round, with that many arrivals per second regardless
    /// of the answers.
    #[serde(default)]
    pub open_loop_per_second: Vec<u32>,
    /// How long each round runs before it is measured.
    pub warm_up_seconds: u32,
    /// How long each round is measured.
    pub seconds: u32,
    #[serde(default)]
    pub thresholds: Thresholds,
}

/// The limits of a scenario. A run fails if it exceeds any of them.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Thresholds {
    /// The highest allowed share of failed requests. It applies separately to ADDs, DELs and node
    /// changes.
    pub failed_percent: f64,
    pub add_p50_ms: Option<f64>,
    pub add_p99_ms: Option<f64>,
    pub del_p99_ms: Option<f64>,
    /// The limit for the p99 of a static address's hand-over time. That is the time from the old
    /// pod's DEL until the replacement pod has the address.
    pub hand_over_p99_ms: Option<f64>,
    /// The highest allowed percentage of addresses in use, in any subnet at any moment. Addresses
    /// that are reserved for static pods count as in use. So do released addresses that cannot be
    /// reused yet.
    pub subnet_used_percent: Option<f64>,
    /// The highest allowed forecast of a subnet's peak use, as a percentage of its size. The
    /// forecast assumes that the scenario keeps running, so the limit may be above 100.
    pub forecast_used_percent: Option<f64>,
    /// The highest allowed percentage of planned pods that were never started, because the run
    /// ended first.
    pub skipped_percent: Option<f64>,
}

/// Returns the TOML text of the named built-in scenario. Without a name, returns a list of all
/// built-in scenarios, each with the comment on its first line.
pub fn describe(name: Option<&str>) -> String {
    let part = |(known, text): (&str, &str)| match name {
        Some(name) => known.eq_ignore_ascii_case(name).then(|| text.to_owned()),
        None => Some(format!(
            "{known:<15}{}\n",
            text.lines().next()?.strip_prefix('#')?
        )),
    };
    BUILT_IN.into_iter().filter_map(part).collect()
}

// === impl Scenario ===

impl Scenario {
    /// Loads and validates the built-in scenario or TOML file with this name.
    pub fn load(name: &str) -> Result<Self, Error> {
        Self::load_with(name, Self::check)
    }

    pub fn load_with(name: &str, check: Check) -> Result<Self, Error> {
        let refused = |reason| Error::Scenario {
            scenario: name.to_owned(),
            reason,
        };
        let is_file = Path::new(name).exists();
        let is_meant =
            |known: &str| known == name || (!is_file && known.eq_ignore_ascii_case(name.trim()));
        if let Some((_, text)) = BUILT_IN.iter().find(|(known, _)| is_meant(known)) {
            return Self::parse_with(text, check).map_err(refused);
        }
        if !is_file {
            let names = BUILT_IN.map(|(name, _)| name).join(", ");
            return Err(refused(format!(
                "there is no such file or built-in scenario; name a TOML file or one of {names}"
            )));
        }
        let text = input::text_file(Path::new(name)).map_err(|source| Error::File {
            path: name.into(),
            source,
        })?;
        Self::parse_with(&text, check).map_err(refused)
    }

    #[cfg(test)]
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        Self::parse_with(text, Self::check)
    }

    fn parse_with(text: &str, check: Check) -> Result<Self, String> {
        let table = text.parse::<Table>().map_err(|error| {
            // The error's own text repeats the whole line, however long that is.
            let before = text.bytes().take(error.span().map_or(0, |span| span.start));
            let index = before.filter(|byte| *byte == b'\n').count();
            format!(
                "line {} ({:.80}): {:.300}. A value with a unit needs quotes, as in seconds = \"5m\" or surge = \"25%\".",
                index + 1,
                text.lines().nth(index).unwrap_or_default(),
                error.message()
            )
        })?;
        let scenario = Self::from_table(table)?;
        check(&scenario)?;
        Ok(scenario)
    }

    /// Converts a TOML table into a scenario. It dispatches on `kind` by hand, because serde's
    /// errors for a tagged enum do not name the offending key.
    fn from_table(mut table: Table) -> Result<Self, String> {
        units::convert(&mut table)?;
        let kind_value = table.remove("kind");
        let kind = kind_value
            .as_ref()
            .and_then(Value::as_str)
            .unwrap_or_default();
        let scenario = match kind.trim().to_lowercase().as_str() {
            "allocate" => table.try_into().map(Self::Allocate),
            "churn" => table.try_into().map(|mut churn: Churn| {
                if churn.seconds == 0 {
                    churn.seconds = churn.stages_seconds();
                }
                Self::Churn(churn)
            }),
            _ => return Err("kind must be \"churn\" or \"allocate\"".to_owned()),
        };
        scenario.map_err(|error| units::in_plain_words(&error.to_string()))
    }

    pub fn thresholds(&self) -> &Thresholds {
        match self {
            Self::Allocate(allocate) => &allocate.thresholds,
            Self::Churn(churn) => &churn.thresholds,
        }
    }

    /// Validates the scenario for a run with real pods, which does not need `cidrs`.
    pub fn check_for_real_pods(&self) -> Result<(), String> {
        let Self::Churn(churn) = self else {
            return self.check();
        };
        require(
            churn.nodes > 0 && churn.seconds > 0,
            "nodes and seconds must not be absent or 0",
        )?;
        churn.thresholds.check()?;
        churn.check()
    }

    /// Validates the scenario. The error explains why it cannot run.
    pub fn check(&self) -> Result<(), String> {
        let (nodes, cidrs, seconds) = match self {
            Self::Allocate(allocate) => (allocate.nodes, &allocate.cidrs, allocate.seconds),
            Self::Churn(churn) => (churn.nodes, &churn.cidrs, churn.seconds),
        };
        let is_replay = matches!(
            self,
            Self::Churn(Churn {
                replay: Some(_),
                ..
            })
        );
        require(
            !(is_replay && cidrs.is_empty()),
            "the export does not show the creation of all subnets that its pods used; name the subnets to play it on, as in --set cidrs=10.128.0.0/20",
        )?;
        require(
            nodes > 0 && !cidrs.is_empty() && seconds > 0,
            "nodes, cidrs and seconds must not be empty or 0",
        )?;
        require(
            cidrs.len() <= nodes as usize,
            "nodes must be at least the number of cidrs",
        )?;
        self.thresholds().check()?;
        match self {
            Self::Allocate(allocate) => allocate.check(),
            Self::Churn(churn) => churn.check(),
        }
    }
}

// === impl Allocate ===

impl Allocate {
    fn check(&self) -> Result<(), String> {
        require(!self.in_flight.contains(&0), "in_flight must not be 0")?;
        require(
            self.thresholds.forecast_used_percent.is_none(),
            "an allocate scenario has no forecast; remove forecast_used_percent from its thresholds",
        )?;
        require(
            self.thresholds.skipped_percent.is_none(),
            "an allocate scenario skips nothing; remove skipped_percent from its thresholds",
        )?;
        require(
            !self.open_loop_per_second.contains(&0),
            "open_loop_per_second must not be 0",
        )?;
        require(
            self.thresholds
                .del_p99_ms
                .or(self.thresholds.hand_over_p99_ms)
                .is_none(),
            "an allocate scenario releases nothing; remove del_p99_ms and hand_over_p99_ms from its thresholds",
        )
    }
}

// === impl Thresholds ===

impl Thresholds {
    /// Adds a default threshold that fails the run if a subnet becomes full, unless the scenario
    /// tolerates failures.
    ///
    /// The threshold on failures would not always catch this. In a full subnet, an ADD can wait for
    /// a released address to become reusable, and then succeed.
    pub(crate) fn forbid_full_subnets(&mut self) {
        if self.failed_percent == 0.0 {
            self.subnet_used_percent.get_or_insert(FULL_PERCENT);
        }
    }

    /// Returns the highest allowed forecast of a subnet's peak use, in percent.
    ///
    /// Without an explicit threshold, the limit is 100%. It is higher if the scenario tolerates
    /// failed ADDs, because the pods that fail need no address.
    pub(crate) fn forecast_limit_percent(&self) -> f64 {
        let tolerated = (10_000.0 / (100.0 - self.failed_percent).max(1e-4)).ceil();
        self.forecast_used_percent
            .or(self.subnet_used_percent)
            .unwrap_or(tolerated)
    }

    fn check(&self) -> Result<(), String> {
        require(
            self.forecast_used_percent
                .is_none_or(|percent| percent.is_finite() && percent > 0.0),
            "thresholds.forecast_used_percent must be a number above 0",
        )?;
        require(
            self.subnet_used_percent
                .is_none_or(|percent| (0.0..=100.0).contains(&percent)),
            "thresholds.subnet_used_percent must be between 0 and 100",
        )?;
        require(
            (0.0..=100.0).contains(&self.failed_percent),
            "thresholds.failed_percent must be between 0 and 100",
        )?;
        require(
            self.skipped_percent
                .is_none_or(|percent| (0.0..=100.0).contains(&percent)),
            "thresholds.skipped_percent must be between 0 and 100",
        )?;
        let times = [
            self.add_p50_ms,
            self.add_p99_ms,
            self.del_p99_ms,
            self.hand_over_p99_ms,
        ];
        require(
            times.iter().flatten().all(|ms| ms.is_finite() && *ms > 0.0),
            "thresholds in ms must be more than 0; leave one out to switch it off",
        )
    }
}

fn require(condition: bool, reason: &str) -> Result<(), String> {
    condition.then_some(()).ok_or_else(|| reason.to_owned())
}
