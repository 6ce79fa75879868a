//! Defines the steps that berthctl carries out, and their results.

use std::fmt::Display;

use serde_json::Value;

use crate::plan::Plan;
use crate::progress::Record;
use crate::task::{Origin, Place, Task};

/// The end of a remedy for a fault that the user can fix before running the command again.
pub const AGAIN: &str = "then run this command again; it continues where it stopped";

/// The result of a function that may need a step before it can return its value. The error is that
/// step, so the operator `?` hands it to berthctl.
pub(crate) type Planned<T> = Result<T, Box<Step>>;

#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    Change(Change),
    /// Runs a helper pod until it has finished, and deletes it.
    Run {
        task: Task,
        /// The PVC through which the pod mounts the task's place, if that place is a volume.
        claim: Option<String>,
        /// True if the pod tolerates all taints, and ignores the servers' node selector.
        is_unrestricted: bool,
    },
    /// Asks for permission to stop the servers.
    Ask(Question),
    /// Shows the plan, and asks whether to carry it out.
    Confirm(Box<Plan>, Source),
    /// Waits for Kubernetes. The text says what has not happened yet.
    Wait(String),
    /// Records the command's result in the journal. All later steps only clean up.
    Conclude(Ending),
    /// Ends the command with the result that was recorded.
    Exit(Ending),
}

/// One write to Kubernetes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    TakeLock,
    ReleaseLock,
    /// Sets the StatefulSet's size and its progress annotation in one patch. `None` removes the
    /// annotation.
    Scale {
        size: u64,
        record: Option<Record>,
    },
    DeleteHelpers,
    /// Creates the ConfigMap that stops servers with empty volumes from creating a cluster.
    ForbidBootstrap,
    /// Moves the copy of the claims and settings to its ConfigMap's key `previous`.
    SetCopyAside,
    /// Sets this volume's reclaim policy to `Retain`.
    Retain(String),
    /// Retains this volume, whose PVC somebody else is deleting, and marks it as a place to search.
    Rescue(String),
    DeleteClaim(String),
    /// Reserves this volume for the temporary PVC.
    Reserve(String),
    /// Creates the temporary PVC for this volume.
    CreateSurvivorClaim(String),
    /// Creates the first server's PVC exactly as the StatefulSet would.
    CreateFirstClaim,
    /// Tells the operator that the user has decided about these other ledgers.
    Decide(Vec<String>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Question {
    /// Whether to stop servers that have no leader.
    Stop,
    /// Whether to stop servers that are working, which causes an outage.
    StopWorking,
}

/// The data from which a confirmed plan creates the new cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    pub origin: Origin,
    pub place: Place,
    pub former_cluster_id: String,
    /// True if the copy of the claims and settings is set aside, instead of being applied.
    pub ignores_copy: bool,
}

/// The result of a step that berthctl was able to carry out.
#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    /// The step is done. For a question, the user has agreed.
    Done,
    Declined,
    /// `berthd` has succeeded, and printed this JSON.
    Printed(Value),
    /// `berthd` has failed with this message.
    Failed(String),
}

#[derive(Clone, Debug, PartialEq)]
pub enum Ending {
    /// The user only asked for this plan.
    Planned(Box<Plan>),
    /// The operator continues without these other ledgers.
    Dismissed(Vec<String>),
    /// The new cluster runs, and waits for the nodes to report their pods.
    Rebuilt,
    Refused(Refusal),
}

/// The reason why the command cannot continue, and what the user should do about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub cause: String,
    pub remedy: String,
}

impl Question {
    pub fn text(self) -> &'static str {
        match self {
            Self::Stop => {
                "Stop the servers, so that their data can be read and a recovery planned?"
            }
            Self::StopWorking => {
                "The servers are working. Stop them, so that their data can be read and a \
                 recovery planned? Pods with static addresses cannot start meanwhile."
            }
        }
    }
}

impl Refusal {
    pub fn new(cause: impl ToString, remedy: impl ToString) -> Self {
        Self {
            cause: cause.to_string(),
            remedy: remedy.to_string(),
        }
    }

    /// Creates the refusal for a wait that took longer than `timeout`.
    pub fn timed_out(timeout: impl Display, awaited: &str) -> Self {
        Self::new(
            format!("timed out after {timeout}: {awaited}"),
            format!("fix the cause or raise --step-timeout, {AGAIN}"),
        )
    }

    /// Creates the refusal for a question or a plan to which the user has not agreed.
    pub(crate) fn declined(step: &Step) -> Self {
        if *step == Step::Ask(Question::StopWorking) {
            return Self::new(
                "the servers are working, and even a plan must stop them to read their data; nothing was changed",
                "to allow that outage, answer yes or add --yes",
            );
        }
        Self::new(
            "the plan was not confirmed, so no data was replaced",
            "to run it, answer yes or add --yes",
        )
    }
}

impl From<Refusal> for Box<Step> {
    fn from(refusal: Refusal) -> Self {
        Self::new(Step::Conclude(Ending::Refused(refusal)))
    }
}

/// Makes `step` the next step.
pub(crate) fn take<T>(step: Step) -> Planned<T> {
    Err(Box::new(step))
}

pub(crate) fn change<T>(change: Change) -> Planned<T> {
    take(Step::Change(change))
}

pub(crate) fn refuse<T>(cause: impl ToString, remedy: impl ToString) -> Planned<T> {
    Err(Refusal::new(cause, remedy).into())
}
