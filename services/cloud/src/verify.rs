//! Tries, on one spare instance, the behaviours that the conductor and the simulator assume of the cloud.
//!
//! [`Plan::new`] only reads. In [`run`], each behaviour gets new ENIs, which are deleted before the next one.

mod addresses;
mod api;
mod behaviours;
mod classes;
mod cleanup;
mod enis;
mod family;
mod plan;
mod trial;
mod trunks;

pub use api::{Api, Timer};
pub use behaviours::{BEHAVIOURS, Behaviour, NOT_TRIED};
pub use plan::{Plan, Refusal, TAG, Target};
pub use trial::Problem;

use trial::Trial;

/// What a run found.
#[derive(Debug, Default)]
pub struct Report {
    /// In the plan's order, up to the failure.
    pub results: Vec<(&'static Behaviour, Result<(), Problem>)>,
    /// Why the run ended early.
    pub failure: Option<String>,
    /// What could not be deleted, and why.
    pub left: Vec<String>,
}

/// Carries the plan out, and cleans up however it ends. `is_interrupted` is asked between calls, so no answer is lost.
pub async fn run(
    api: Api<'_>,
    plan: &Plan,
    is_interrupted: &dyn Fn() -> bool,
    begins: &dyn Fn(&Behaviour),
) -> Report {
    let (trial, mut report) = (Trial::new(api, plan, is_interrupted), Report::default());
    if let Err(problem) = trial.check_permissions().await {
        report.failure = Some(problem.to_string());
        return report;
    }
    for &behaviour in &plan.behaviours {
        if !cleanup::known(&trial).await.is_empty() {
            report.failure = Some("a test ENI could not be deleted".to_owned());
            break;
        }
        begins(behaviour);
        match (behaviour.check)(&trial).await {
            Err(Problem::Failed(why)) => {
                report.failure = Some(why);
                break;
            }
            result => report.results.push((behaviour, result)),
        }
    }
    report.left = cleanup::all(&trial).await;
    report
}

// === impl Report ===

impl Report {
    /// Whether the run was complete, nothing differed, and nothing is left.
    pub fn holds(&self) -> bool {
        let differs = self
            .results
            .iter()
            .any(|(_, result)| matches!(result, Err(Problem::Differs(_))));
        !differs && self.failure.is_none() && self.left.is_empty()
    }
}
