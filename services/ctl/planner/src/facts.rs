//! Defines the input of the planner.

use crate::cluster::Cluster;
use crate::progress::Progress;
use crate::request::Request;
use crate::step::{Answer, Change, Ending, Question, Refusal, Source, Step};
use crate::task::Task;

#[derive(Clone, Debug)]
pub struct Facts {
    pub request: Request,
    pub cluster: Cluster,
    pub journal: Journal,
}

/// The steps that this run of the command has taken, with their results. The journal is kept only
/// in memory, so the run after an interruption starts with an empty one.
#[derive(Clone, Debug, Default)]
pub struct Journal {
    changes: Vec<Change>,
    /// The previous step, if it was a change.
    pub(crate) last_change: Option<Change>,
    agreed: Vec<Question>,
    results: Vec<(Task, Result<Answer, Refusal>)>,
    /// The source of the plan that the user has confirmed.
    pub(crate) source: Option<Source>,
    pub(crate) ending: Option<Ending>,
    /// True if a step failed during the clean-up, so that the command must exit at once.
    pub(crate) has_clean_up_failed: bool,
}

impl Journal {
    /// Records the result of a step. An error means that berthctl could not carry the step out, or
    /// that a wait has timed out.
    pub fn record(&mut self, step: Step, result: Result<Answer, Refusal>) {
        self.last_change = None;
        match (step, result) {
            (Step::Run { task, .. }, result) => self.results.push((task, result)),
            (_, Err(refusal)) => self.record_failure(refusal),
            (step, Ok(Answer::Declined)) => self.record_failure(Refusal::declined(&step)),
            (Step::Change(change), Ok(_)) => {
                self.last_change = Some(change.clone());
                self.changes.push(change);
            }
            (Step::Ask(question), Ok(_)) => self.agreed.push(question),
            (Step::Confirm(_, source), Ok(_)) => self.source = Some(source),
            (Step::Conclude(ending), Ok(_)) => self.conclude(ending),
            (Step::Wait(_) | Step::Exit(_), Ok(_)) => {}
        }
    }

    /// Records that the command cannot continue, for example because Kubernetes cannot be read.
    pub fn record_failure(&mut self, refusal: Refusal) {
        self.conclude(Ending::Refused(refusal));
    }

    fn conclude(&mut self, ending: Ending) {
        self.has_clean_up_failed = self.ending.replace(ending).is_some();
    }

    pub(crate) fn has_made(&self, change: &Change) -> bool {
        self.changes.contains(change)
    }

    pub(crate) fn has_agreed(&self, question: Question) -> bool {
        self.agreed.contains(&question)
    }

    pub(crate) fn result(&self, task: &Task) -> Option<&Result<Answer, Refusal>> {
        let found = self.results.iter().find(|(done, _)| done == task);
        found.map(|(_, result)| result)
    }

    /// Returns the other ledgers about which this run has recorded a decision.
    pub(crate) fn decided(&self) -> Option<&Vec<String>> {
        self.changes.iter().find_map(|change| match change {
            Change::Decide(ledgers) => Some(ledgers),
            _ => None,
        })
    }

    /// Returns true if this run has stopped the servers.
    pub(crate) fn has_stopped(&self) -> bool {
        self.recorded_progress()
            .any(|progress| matches!(progress, Some(Progress::Stopped { .. })))
    }

    /// Returns true if this run has recorded that the new cluster's data is complete.
    pub(crate) fn is_starting(&self) -> bool {
        self.recorded_progress()
            .any(|progress| progress == Some(&Progress::Starting))
    }

    /// Returns true if this run has removed the progress annotation.
    pub(crate) fn has_finished(&self) -> bool {
        self.recorded_progress().any(|progress| progress.is_none())
    }

    fn recorded_progress(&self) -> impl Iterator<Item = Option<&Progress>> {
        self.changes.iter().filter_map(|change| match change {
            Change::Scale { record, .. } => Some(record.as_ref().map(|record| &record.progress)),
            _ => None,
        })
    }
}
