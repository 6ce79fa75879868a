//! Describes why a custom resource is not ready, or needs attention.

use std::fmt;

use berth_client::Error;
use berth_conventions::reason::Reason;
use berth_proto::v1::RefusalCode;
use tonic::Code;

use crate::chain;
use crate::failure::{BAD_REQUEST, FORBIDDEN, Failure};

/// The reason why a custom resource is not ready or needs attention.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub kind: ProblemKind,
    /// A description of the cause and how to fix it.
    pub message: String,
}

/// The kind of a [`Problem`]. It is displayed as the one-word reason of a condition or an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProblemKind {
    /// The servers refuse the change with this code, or would do so.
    Refusal(RefusalCode),
    /// The servers report this finding about the object's pod.
    Finding(Reason),
    /// The row exists with a setting that the object cannot change.
    Conflict,
    /// Another object declares the same row.
    Duplicate,
    /// The operator's roles do not let it read an object that the spec refers to.
    Forbidden,
    /// The object has been applied, but no node can serve the pods that it selects.
    NoNodeCanServe,
    /// The object has changed since the operator read it.
    Outdated,
    /// A user has paused the object.
    Paused,
    /// The object has been applied, but Kubernetes has refused to update it from the Helm values.
    ValuesRefused,
    /// The object has been applied, and the servers warn about its row.
    Warning,
}

impl From<RefusalCode> for ProblemKind {
    fn from(code: RefusalCode) -> Self {
        Self::Refusal(code)
    }
}

impl fmt::Display for ProblemKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refusal(code) => write!(formatter, "{code:?}"),
            Self::Finding(reason) => formatter.write_str(reason.name()),
            other => write!(formatter, "{other:?}"),
        }
    }
}

impl Problem {
    pub fn new(kind: impl Into<ProblemKind>, message: impl Into<String>) -> Self {
        Self {
            kind: kind.into(),
            message: message.into(),
        }
    }

    pub fn invalid(field: &str, why: impl fmt::Display) -> Self {
        Self::new(RefusalCode::Invalid, format!("{field}: {why}"))
    }

    /// Creates the `Problem` to report when Berth's servers do not answer a request.
    pub fn unavailable(why: impl fmt::Display) -> Self {
        let message =
            format!("{why}. The operator will retry; check that Berth's servers are running");
        Self::new(RefusalCode::Unavailable, message)
    }

    /// Creates the problem for a failure to read the Kubernetes object that `field` refers to.
    pub fn unresolved(field: &str, failure: &Failure) -> Self {
        let (kind, next) = if failure.has_status(BAD_REQUEST) {
            (RefusalCode::Invalid.into(), "correct this field")
        } else if failure.has_status(FORBIDDEN) {
            (
                ProblemKind::Forbidden,
                "run `helm upgrade` to restore the operator's roles",
            )
        } else {
            (RefusalCode::Unavailable.into(), "the operator will retry")
        };
        Self::new(kind, format!("{field}: {}; {next}", chain(failure)))
    }

    /// Returns true if Berth's servers or Kubernetes could not be reached, so the state of the
    /// ledger row is unknown.
    pub fn is_unavailable(&self) -> bool {
        self.kind == RefusalCode::Unavailable.into()
    }

    /// Returns true if the ledger row, or something that it refers to, does not exist.
    pub fn is_not_found(&self) -> bool {
        self.kind == RefusalCode::NotFound.into()
    }

    /// Returns true if a pod or another row still uses the ledger row or its address.
    pub fn is_in_use(&self) -> bool {
        matches!(
            self.kind,
            ProblemKind::Refusal(RefusalCode::InUse | RefusalCode::AddressInUse)
        )
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        use RefusalCode::{Busy, DeadlineTooShort, NotLeader, OutcomeUnknown};
        let transient = [NotLeader, Busy, OutcomeUnknown, DeadlineTooShort];
        if let Error::Protocol { code, .. } = &error
            && [Code::OutOfRange, Code::ResourceExhausted].contains(code)
        {
            return Self::invalid(
                "spec",
                format_args!("it is too large for Berth; shorten its lists and texts ({error})"),
            );
        }
        match error.refusal() {
            Some(refusal) if !transient.contains(&refusal.code()) => {
                Self::new(refusal.code(), &refusal.message)
            }
            _ => Self::unavailable(error),
        }
    }
}
