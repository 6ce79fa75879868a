//! Why a command was not done: one line, and what to do next.

use std::io;
use std::path::PathBuf;

use berth_client::Error as CallError;

/// Why a command was not done.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The cluster refused, or could not be reached.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The contexts or the saved certificate cannot be used.
    #[error(transparent)]
    Context(#[from] berth_context::Error),
    /// What was asked for is not there.
    #[error("{what}; {next}")]
    NothingFound { what: String, next: String },
    /// A period in which nothing can have happened.
    #[error("{0}")]
    Period(String),
    /// A member of that name takes part already.
    #[error(
        "member {name} already exists, as a {role}; choose another name, or see `berthctl member replace --help`"
    )]
    MemberKnown {
        name: String,
        /// As what.
        role: String,
    },
    /// A line of the input is no fact.
    #[error("line {line} of the input is invalid: {source}; see `berthctl facts report --help`")]
    Line {
        /// From 1.
        line: u64,
        source: serde_json::Error,
    },
    /// A file of ours.
    #[error("{} cannot be written", path.display())]
    File { path: PathBuf, source: io::Error },
    /// A file or directory that is missing or cannot be read.
    #[error("{} cannot be read", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    /// A plan's file that is no plan.
    #[error("{} is not a valid plan file: {reason}; see `berthctl plan check --help`", path.display())]
    NoPlan {
        path: PathBuf,
        /// Where, and what is wrong there.
        reason: String,
    },
    /// What the environment says of the cloud cannot be.
    #[error("cannot set up the Alibaba Cloud client")]
    Cloud(#[from] berth_cloud::alibaba::client::SetupError),
    /// A backup that did not come to its end.
    #[error("the backup was interrupted ({0}), and nothing was saved; try again")]
    CutOff(String),
    /// A long answer that did not come to its end.
    #[error("the server's response was interrupted ({0}); try again")]
    CutShort(String),
    /// The server's program cannot be run.
    #[error("this command needs berthd, but cannot run {} ({source}); install it on this machine, or set the environment variable BERTHD to its path", program.display())]
    NoServer { program: PathBuf, source: io::Error },
    /// What is asked of Kubernetes.
    #[error("kubectl {command}: {reason}")]
    Kubectl {
        /// Its first words.
        command: String,
        reason: String,
    },
    /// No key, or no request for a certificate.
    #[error("cannot generate a private key and certificate request")]
    NoKey(#[source] rcgen::Error),
    /// The question to one of several replicas ended without an answer.
    #[error("a request to a server was aborted inside berthctl; this is a bug, please report it")]
    Stopped(#[source] tokio::task::JoinError),
    /// Standard input cannot be read.
    #[error("cannot read standard input")]
    Input(#[source] io::Error),
    /// The working directory is gone or inaccessible.
    #[error("cannot determine the current directory")]
    CurrentDirectory(#[source] io::Error),
    /// The answer cannot be written.
    #[error("cannot write the output")]
    Output(#[source] io::Error),
    /// The answer cannot be shown as JSON.
    #[error("cannot convert the server's response to or from JSON")]
    Json(#[source] serde_json::Error),
}

// === impl Error ===

impl Error {
    /// What is wrong, and what to do about it.
    pub fn with_remedy(what: impl ToString, next: impl ToString) -> Self {
        Self::NothingFound {
            what: what.to_string(),
            next: next.to_string(),
        }
    }

    /// For a command that asks again and again: an outage is only noted.
    pub fn unless_passing(self) -> Result<(), Self> {
        match self {
            Self::Call(CallError::Unreachable { .. } | CallError::DeadlineExceeded { .. }) => {
                berth_conventions::output::note(&format!("berthctl: {self}; trying again"));
                Ok(())
            }
            error => Err(error),
        }
    }

    /// One line: what, why, and what to do next.
    pub fn sentence(&self) -> String {
        let mut sentence = self.to_string();
        let mut cause = std::error::Error::source(self);
        while let Some(error) = cause {
            let text = error.to_string();
            // Some errors say their cause themselves.
            if !sentence.contains(&text) {
                sentence = format!("{sentence}: {text}");
            }
            cause = error.source();
        }
        if let Self::Call(error) = self {
            let reasons = because(error)
                .into_iter()
                .chain(next(error).map(str::to_owned));
            for addition in reasons {
                // The last "not now" is often the last failure of an endpoint too.
                if !sentence.contains(&addition) {
                    sentence = format!("{sentence}; {addition}");
                }
            }
        }
        sentence.push_str(self.after_cause());
        sentence.replace('\n', " ")
    }

    /// The next step of an error whose own text is followed by its cause.
    fn after_cause(&self) -> &'static str {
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

/// The reasons that Berth gave beneath the first one, and the last "not now" before the deadline.
fn because(error: &CallError) -> Option<String> {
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

/// What a person does about it. A refusal's own words say that themselves.
fn next(error: &CallError) -> Option<&'static str> {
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
        };
        let unreachable = Error::from(CallError::Unreachable {
            attempts: vec![attempt],
        })
        .sentence();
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
        let refused = Error::from(CallError::Refused(Box::new(refusal.clone()))).sentence();
        assert_eq!(refused, "no address left; 3 are cooling");
        let late = CallError::DeadlineExceeded {
            sent: true,
            refusal: Some(Box::new(refusal)),
            attempts: Vec::new(),
        };
        let late = Error::from(late).sentence();
        assert!(
            late.contains("no address left; 3 are cooling; `berthctl raft status`"),
            "{late}"
        );
    }
}
