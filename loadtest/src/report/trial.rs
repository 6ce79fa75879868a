//! Describes one trial of a search for the highest sustainable load.

use serde::{Deserialize, Serialize};

use super::Limit;

/// The result of one run within a search for the highest sustainable load.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Trial {
    /// The factor by which the scenario's pod counts and rates were multiplied.
    pub factor: f64,
    /// The rate at which pods asked for an address, excluding the initial pods. For pods that
    /// arrive at random times, their configured mean rate is used.
    pub pods_per_second: f64,
    pub passed: bool,
    pub limit: Option<Limit>,
}

impl Trial {
    pub fn line(&self) -> String {
        let result = match &self.limit {
            _ if self.passed => "passed".to_owned(),
            Some(limit) => format!("failed ({})", limit.kind),
            None => "failed".to_owned(),
        };
        format!("{}: {result}", self.load())
    }

    pub(super) fn load(&self) -> String {
        let rate = self.pods_per_second;
        let decimals = if rate > 0.0 {
            (2.0 - rate.log10()) as usize
        } else {
            0
        };
        format!(
            "{} times the scenario, {rate:.decimals$} pods/s",
            self.factor
        )
    }
}
