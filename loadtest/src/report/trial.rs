//! The result of one run of a search.

use serde::{Deserialize, Serialize};

use super::Limit;

/// One run of a search.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Trial {
    /// The scenario's pods and rates were multiplied by this.
    pub factor: f64,
    /// Pods that asked for an address, without those that run from the start. Single pods count by their mean rate.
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
