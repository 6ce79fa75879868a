//! Implements `berthctl cloud verify`. It uses one spare instance to test whether the real cloud
//! behaves as Berth's cloud jobs and its simulator assume.
//!
//! [`Plan::new`] makes only read-only calls. [`run`] creates new ENIs for each behaviour that it
//! checks, and deletes them before the next check.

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

/// The results of a verification run.
#[derive(Debug, Default)]
pub struct Report {
    /// The result of each check in the order of the plan, up to the point where the run failed.
    pub results: Vec<(&'static Behaviour, Result<(), Problem>)>,
    /// The reason why the run ended early, if it did.
    pub failure: Option<String>,
    /// The test ENIs that could not be deleted, each with the reason.
    pub left: Vec<String>,
}

/// Runs the plan's checks. Afterwards it deletes the test ENIs, even if the run failed.
///
/// `begins` is called before each check. `is_interrupted` is consulted only between API calls, so
/// that no response is lost.
pub async fn run(
    api: Api<'_>,
    plan: &Plan,
    is_interrupted: &dyn Fn() -> bool,
    begins: &dyn Fn(&Behaviour),
) -> Report {
    let trial = Trial::new(api, plan, is_interrupted);
    let mut report = Report::default();
    if let Err(problem) = trial.check_permissions().await {
        report.failure = Some(problem.to_string());
        return report;
    }
    for &behaviour in &plan.behaviours {
        if !cleanup::delete_known(&trial).await.is_empty() {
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
    report.left = cleanup::delete_all(&trial).await;
    report
}

// === impl Report ===

impl Report {
    /// Returns true if the run completed, the cloud behaved as assumed in every check, and all test
    /// ENIs were deleted.
    pub fn is_success(&self) -> bool {
        let differs = self
            .results
            .iter()
            .any(|(_, result)| matches!(result, Err(Problem::Differs(_))));
        !differs && self.failure.is_none() && self.left.is_empty()
    }
}
