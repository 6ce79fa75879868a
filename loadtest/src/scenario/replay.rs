//! Converts the output of `berthctl history` into a scenario that replays its pods.

mod export;
mod limits;
#[cfg(test)]
mod tests;
mod trace;

use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::scenario::Churn;
use crate::{Error, text_file};
pub(crate) use trace::PodLifetime;
use trace::Trace;

/// The recorded pods that a scenario replays. Their times are stretched or compressed to fit the
/// scenario's `seconds`.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Replay {
    /// The path of the exported history file.
    pub history: String,
    pub recorded_seconds: u32,
    /// The number of copies of each recorded pod to run. It may be fractional.
    pub copies: f64,
    #[serde(skip)]
    pub(crate) trace: Arc<Trace>,
}

/// Loads an exported history as a scenario that replays it. The scenario's `cidrs` are empty if the
/// history does not show all the subnets that its pods used.
pub fn load(path: &Path) -> Result<Churn, Error> {
    let history = path.display().to_string();
    let file = text_file::open(path).map_err(|source| Error::File {
        path: path.to_owned(),
        source,
    })?;
    let trace = export::read(file)
        .and_then(Trace::new)
        .map_err(|reason| Error::Scenario {
            scenario: history.clone(),
            reason: format!("{reason}; export the history with `berthctl history --all -o json`"),
        })?;
    let seconds = u32::try_from(trace.length_ms / 1_000 + 1).unwrap_or(u32::MAX);
    Ok(Churn {
        seconds,
        nodes: trace.node_subnets.len() as u32,
        cidrs: trace
            .subnets
            .iter()
            .map(|cidr| cidr.map(|cidr| cidr.to_string()))
            .collect::<Option<_>>()
            .unwrap_or_default(),
        cooling_ms: trace.cooling_ms,
        warm_target: trace.warm_target,
        replay: Some(Replay {
            history,
            recorded_seconds: seconds,
            copies: 1.0,
            trace: Arc::new(trace),
        }),
        ..Churn::default()
    })
}

/// Returns how long the subnets should wait before reusing a released address. A faster replay
/// shortens this cooling period by the same factor. The number of waiting addresses is then the
/// same as in the recorded cluster.
pub(crate) fn cooling_ms(churn: &Churn) -> u64 {
    churn.replay.as_ref().map_or(churn.cooling_ms, |replay| {
        (churn.effective_cooling_ms() as f64 / replay.speed(churn)).ceil() as u64
    })
}

impl Replay {
    pub(crate) fn speed(&self, churn: &Churn) -> f64 {
        f64::from(self.recorded_seconds) / f64::from(churn.seconds)
    }

    /// Returns warnings about how the replay differs from the recorded history.
    pub(crate) fn warnings(&self, churn: &Churn) -> Vec<String> {
        let mut warnings = vec![format!(
            "the history has {} pods in {} s; its subnets' exclusions and reservations are not replayed",
            self.trace.stays.len(),
            self.recorded_seconds
        )];
        if !self.trace.has_all_pods {
            warnings.push("the export begins after the cluster did, and names no standing pods. If some ran all the time, export with --since, or add them with --set 'deployment={replicas=COUNT}'".to_owned());
        }
        if churn.seconds != self.recorded_seconds {
            warnings.push(format!(
                "at {:.1} times the speed, addresses cool for {} ms; hand-overs and the servers' own timers keep their speed",
                self.speed(churn),
                cooling_ms(churn)
            ));
        }
        warnings
    }
}
