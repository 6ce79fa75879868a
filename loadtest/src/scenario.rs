//! What is done to the system: a TOML file, one of those built in, or an exported history.

mod churn;
pub mod replay;
mod settings;
#[cfg(test)]
mod tests;
mod units;

use std::io::Read;
use std::path::Path;

use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use crate::{Error, text_file};
pub use churn::{Churn, Deployment, Drain, Jobs, RollingUpdate, Rollout, Stage, StatefulSet};
pub use units::{Amount, whole_seconds};

/// Beyond this, a subnet counts as full.
pub(crate) const FULL_PERCENT: f64 = 99.0;

const FILE_BYTES_MAX: u64 = 1 << 20;

/// The name and text of each built-in scenario.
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

/// Says why a scenario cannot run.
pub type Check = fn(&Scenario) -> Result<(), String>;

/// What a run does.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum Scenario {
    /// ADD after ADD, as fast as it goes or at a rate.
    Allocate(Allocate),
    /// Pods come, stay and go.
    Churn(Churn),
}

/// See [`Scenario::Allocate`].
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Allocate {
    /// Repeats the arrivals.
    pub seed: u64,
    /// ADDs are spread over so many nodes.
    pub nodes: u32,
    /// Warm addresses that each node keeps.
    #[serde(default)]
    pub warm_target: u32,
    /// Whether each pod is reported before its ADD, as an operator would; else the cluster has no source of facts.
    #[serde(default)]
    pub pod_facts: bool,
    /// Each with so many addresses that the run cannot use them up; nodes are spread over them.
    pub cidrs: Vec<String>,
    /// Closed loop: one round each, so many requests always under way.
    #[serde(default)]
    pub in_flight: Vec<u32>,
    /// Open loop: one round each, so many arrivals per second, whatever the answers do.
    #[serde(default)]
    pub open_loop_per_second: Vec<u32>,
    /// Before each round is measured.
    pub warm_up_seconds: u32,
    /// Of each round, measured.
    pub seconds: u32,
    #[serde(default)]
    pub thresholds: Thresholds,
}

/// A run fails if it exceeds one of these.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Thresholds {
    /// Applies to ADDs, DELs and changes of nodes separately.
    pub failed_percent: f64,
    pub add_p50_ms: Option<f64>,
    pub add_p99_ms: Option<f64>,
    pub del_p99_ms: Option<f64>,
    /// From the DEL of a static pod until its successor has the address.
    pub hand_over_p99_ms: Option<f64>,
    /// Of the fullest subnet at its fullest: bound, held and cooling addresses.
    pub subnet_used_percent: Option<f64>,
    /// The used share of a subnet if the scenario went on. The limit may exceed 100.
    pub forecast_used_percent: Option<f64>,
    /// Of the pods that were to start during the churn: those that had not begun at its end.
    pub skipped_percent: Option<f64>,
}

/// The text of a built-in scenario; without a name, the first line of each.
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
    /// Loads a built-in scenario or a file.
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
        let mut text = String::new();
        let read = text_file::open(Path::new(name))
            .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_string(&mut text));
        read.map_err(|source| Error::File {
            path: name.into(),
            source,
        })?;
        require(
            text.len() as u64 <= FILE_BYTES_MAX,
            "a scenario can have 1 MiB at most; name a TOML file, or use --replay for a history",
        )
        .map_err(refused)?;
        Self::parse_with(&text, check).map_err(refused)
    }

    #[cfg(test)]
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        Self::parse_with(text, Self::check)
    }

    fn parse_with(text: &str, check: Check) -> Result<Self, String> {
        let table = text.parse::<Table>().map_err(|error| {
            format!("{error}A value with a unit needs quotes, as in seconds = \"5m\" or surge = \"25%\".")
        })?;
        let scenario = Self::from_table(table)?;
        check(&scenario)?;
        Ok(scenario)
    }

    /// Reads `kind` itself, because the errors of a tagged enum do not name the key.
    fn from_table(mut table: Table) -> Result<Self, String> {
        units::convert(&mut table)?;
        let kind = table.remove("kind");
        let kind = kind.as_ref().and_then(Value::as_str).unwrap_or_default();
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

    /// Real pods need no `cidrs`.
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

    /// Says why the scenario cannot run.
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
    /// An ADD waits for a cooling address, so a subnet can run out without any failure. Unless failures are tolerated, that fails too.
    pub(crate) fn forbid_full_subnets(&mut self) {
        if self.failed_percent == 0.0 {
            self.subnet_used_percent.get_or_insert(FULL_PERCENT);
        }
    }

    /// Failed pods take no address, so a subnet may be too small by the share of tolerated failures.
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

fn require(holds: bool, reason: &str) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| reason.to_owned())
}
