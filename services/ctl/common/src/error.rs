//! Defines berthctl's error type. Each error is printed as one line that gives the cause and the
//! next step.

use std::io;
use std::path::PathBuf;

use berth_client::Error as CallError;

/// An error that prevented a berthctl command from completing.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The cluster refused the request or could not be reached.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The contexts file or the saved certificate is missing or invalid.
    #[error(transparent)]
    Context(#[from] berth_context::Error),
    /// A general error with a description and a suggested next step. It is used for missing
    /// objects, and by [`Error::with_remedy`].
    #[error("{what}; {next}")]
    NothingFound { what: String, next: String },
    /// The requested time period is invalid, for example because it ends before it starts.
    #[error("{0}")]
    Period(String),
    /// The cluster already has a member with this name.
    #[error(
        "member {name} already exists, as a {role}; choose another name, or see `berthctl member replace --help`"
    )]
    MemberKnown {
        name: String,
        /// The existing member's role, such as "voter".
        role: String,
    },
    /// A line in the input of `berthctl facts report` is invalid.
    #[error("line {line} of the input is invalid: {source}; see `berthctl facts report --help`")]
    Line {
        /// The line's number, starting at 1.
        line: u64,
        source: serde_json::Error,
    },
    /// An output file cannot be written.
    #[error("{} cannot be written", path.display())]
    File { path: PathBuf, source: io::Error },
    /// A file or directory is missing or cannot be read.
    #[error("{} cannot be read", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    /// The file given to `berthctl plan check` is not a valid plan.
    #[error("{} is not a valid plan file: {reason}; see `berthctl plan check --help`", path.display())]
    NoPlan {
        path: PathBuf,
        /// The line number and a description of the syntax error.
        reason: String,
    },
    /// The Alibaba Cloud client cannot be configured from the environment variables.
    #[error("cannot set up the Alibaba Cloud client")]
    Cloud(#[from] berth_cloud::alibaba::client::SetupError),
    /// The download of a backup ended prematurely or failed verification.
    #[error("the backup was interrupted ({0}), and nothing was saved; try again")]
    CutOff(String),
    /// A backup file is incomplete or damaged.
    #[error(transparent)]
    Backup(#[from] berth_disks::backup_frames::Error),
    /// A streamed response ended before it was complete.
    #[error("the server's response was interrupted ({0}); try again")]
    CutShort(String),
    /// The `berthd` binary, which this command needs, cannot be executed.
    #[error("this command needs berthd, but cannot run {} ({source}); install it on this machine, or set the environment variable BERTHD to its path", program.display())]
    NoServer { program: PathBuf, source: io::Error },
    /// A kubectl command failed.
    #[error("kubectl {command}: {reason}")]
    Kubectl {
        /// The first words of the kubectl command.
        command: String,
        reason: String,
    },
    /// Generating a private key or a certificate request failed.
    #[error("cannot generate a private key and certificate request")]
    NoKey(#[source] rcgen::Error),
    /// The task that was sending a request to a server panicked or was cancelled.
    #[error("a request to a server was aborted inside berthctl; this is a bug, please report it")]
    Stopped(#[source] tokio::task::JoinError),
    /// Standard input cannot be read.
    #[error("cannot read standard input")]
    Input(#[source] io::Error),
    /// The working directory is gone or inaccessible.
    #[error("cannot determine the current directory")]
    CurrentDirectory(#[source] io::Error),
    /// The command's output cannot be written.
    #[error("cannot write the output")]
    Output(#[source] io::Error),
    /// A response cannot be converted to or from JSON.
    #[error("cannot convert the server's response to or from JSON")]
    Json(#[source] serde_json::Error),
}

// === impl Error ===

impl Error {
    /// Creates an error from a description of the problem (`what`) and the step that the user
    /// should take (`next`).
    pub fn with_remedy(what: impl ToString, next: impl ToString) -> Self {
        Self::NothingFound {
            what: what.to_string(),
            next: next.to_string(),
        }
    }

    /// Returns `Ok` and prints a note if this error is a transient outage, and otherwise returns
    /// the error. Used by commands that poll, so that they can retry.
    pub fn ignore_if_transient(self) -> Result<(), Self> {
        match self {
            Self::Call(CallError::Unreachable { .. } | CallError::DeadlineExceeded { .. }) => {
                berth_conventions::output::note(&format!("berthctl: {self}; trying again"));
                Ok(())
            }
            error => Err(error),
        }
    }

    /// Formats the error as one line, with its causes and the suggested next step.
    pub fn to_full_message(&self) -> String {
        let mut sentence = self.to_string();
        let mut cause = std::error::Error::source(self);
        while let Some(error) = cause {
            let text = error.to_string();
            // Skip a cause whose text is already included in the message.
            if !sentence.contains(&text) {
                sentence = format!("{sentence}: {text}");
            }
            cause = error.source();
        }
        if let Self::Call(error) = self {
            let reasons = underlying_reasons(error)
                .into_iter()
                .chain(next_step(error).map(str::to_owned));
            for addition in reasons {
                // Skip text that the message already contains. For example, the server's last
                // temporary refusal is often already listed as the last failure of an endpoint.
                if !sentence.contains(&addition) {
                    sentence = format!("{sentence}; {addition}");
                }
            }
        }
        sentence.push_str(self.advice_after_cause());
        sentence.replace('\n', " ")
    }

    /// Returns advice on what to do next, or an empty string. Most errors include such advice in
    /// their message. The errors matched here are printed together with their cause, so their
    /// advice must be appended after that cause.
    fn advice_after_cause(&self) -> &'static str {
        match self {
            Self::NoKey(_) => "; try again, and report it as a bug if it fails again",
            Self::CurrentDirectory(_) => "; change to a directory that exists, and try again",
            Self::Json(_) => {
                "; use the same version of berthctl as the servers, and report it as a bug if it still fails"
            }
            _ => "",
        }
    }
}

/// Returns further reasons why a call failed, taken from the refusal that the server sent. These
/// are the refusal's nested causes. If the client gave up after retrying, the message of the last
/// refusal comes first.
fn underlying_reasons(error: &CallError) -> Option<String> {
    let refusal = error.refusal()?;
    let mut reasons: Vec<&str> = refusal
        .causes
        .iter()
        .map(|cause| cause.message.as_str())
        .collect();
    if !matches!(error, CallError::Refused(_)) {
        reasons.insert(0, &refusal.message);
    }
    (!reasons.is_empty()).then(|| reasons.join("; "))
}

/// Returns the suggested next step for a failed call. Returns `None` for a refusal, because the
/// server's message already includes one.
fn next_step(error: &CallError) -> Option<&'static str> {
    match error {
        CallError::Refused(_) => None,
        CallError::Distrusted { .. } => {
            Some("on Kubernetes, `berthctl login` replaces your certificate")
        }
        CallError::Option { .. } => Some("see `berthctl --help`"),
        CallError::Unreachable { .. } => {
            Some("start berthd there, or name another server with --endpoint or BERTH_ENDPOINTS")
        }
        CallError::DeadlineExceeded { .. } => Some(
            "`berthctl raft status` shows whether there is a leader; raise --timeout to wait longer",
        ),
        CallError::OutcomeUnknown { .. } => {
            Some("check whether the change was applied before you repeat it")
        }
        CallError::Protocol {
            code: tonic::Code::Unimplemented,
            ..
        } => Some(
            "check that the endpoint is a Berth server's client port, and upgrade the servers if \
             they are older than berthctl; from a release before 0.9.0, upgrade to 0.9.0 first, \
             then to this release",
        ),
        CallError::Protocol { .. } => Some(
            "check that the endpoint is a Berth server's client port, and that berthctl and the server have the same version",
        ),
    }
}

#[cfg(test)]
mod tests {
    use berth_client::{Attempt, Error as CallError};
    use berth_proto::v1::{Refusal, RefusalCode};

    use super::Error;

    /// Promise: every failure is one line that says what to do next.
    #[test]
    fn every_failure_is_one_line_with_a_next_step() {
        let attempt = Attempt {
            endpoint: "http://10.0.0.1:7400".to_owned(),
            failure: "connection refused".to_owned(),
            is_revoked: false,
        };
        let unreachable = Error::from(CallError::Unreachable {
            attempts: vec![attempt],
        })
        .to_full_message();
        assert_eq!(
            unreachable,
            "no server can be reached: http://10.0.0.1:7400 connection refused; start berthd there, or name another \
             server with --endpoint or BERTH_ENDPOINTS"
        );
        let word = str::to_owned;
        let below = Refusal {
            code: RefusalCode::Cooling.into(),
            message: word("3 are cooling"),
            ..Refusal::default()
        };
        let refusal = Refusal {
            message: word("no address\nleft"),
            causes: vec![below],
            ..Refusal::default()
        };
        let refused = Error::from(CallError::Refused(Box::new(refusal.clone()))).to_full_message();
        assert_eq!(refused, "no address left; 3 are cooling");
        let late = CallError::DeadlineExceeded {
            sent: true,
            refusal: Some(Box::new(refusal)),
            attempts: Vec::new(),
        };
        let late = Error::from(late).to_full_message();
        assert!(
            late.contains("no address left; 3 are cooling; `berthctl raft status`"),
            "{late}"
        );
    }
}
