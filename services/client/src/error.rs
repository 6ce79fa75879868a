//! The error type for all of the client's calls.

use std::fmt;

use berth_proto::v1::{Refusal, RefusalCode};
use tonic::Code;

/// The reason why a call to Berth failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// A client option is invalid, so nothing was sent.
    #[error("{option}: {reason}")]
    Option {
        /// The option's name, such as "endpoint" or "tls.ca".
        option: &'static str,
        /// What is wrong with the option, and how to correct it.
        reason: String,
    },
    /// Berth refused the request, and an automatic retry would not help.
    #[error("{}", .0.message)]
    Refused(Box<Refusal>),
    /// No endpoint accepted a connection, so nothing was sent.
    #[error("no server can be reached: {}", Listed(attempts))]
    Unreachable {
        /// The last failure at each endpoint.
        attempts: Vec<Attempt>,
    },
    /// At every endpoint, one side rejected the other's TLS certificate. The request had no effect,
    /// and retrying would not help.
    #[error("cannot establish a TLS connection: {}", Listed(attempts))]
    Distrusted {
        /// The last failure at each endpoint.
        attempts: Vec<Attempt>,
    },
    /// The deadline passed before the call got a result.
    #[error("no answer before the deadline: {}", Listed(attempts))]
    DeadlineExceeded {
        /// True if the request was sent at least once, and so may have taken effect.
        sent: bool,
        /// The last temporary refusal, if any, such as that the server was busy or low on disk
        /// space.
        refusal: Option<Box<Refusal>>,
        /// The last failure at each endpoint.
        attempts: Vec<Attempt>,
    },
    /// The request was sent, but it is unknown whether it took effect. This is returned only for
    /// calls that are unsafe to retry.
    #[error("{endpoint} did not answer, so the request may or may not have taken effect: {reason}")]
    OutcomeUnknown {
        /// The endpoint that the request was sent to.
        endpoint: String,
        /// How the connection failed.
        reason: String,
    },
    /// The server returned a gRPC error without Berth's error details. Possible causes are that it
    /// is not a Berth server, that it runs another version, or that the message was too large.
    #[error("{endpoint} returned the gRPC error {code:?}: {message}")]
    Protocol {
        /// The endpoint that returned the error.
        endpoint: String,
        /// The gRPC status code.
        code: Code,
        /// The server's error message.
        message: String,
    },
}

/// The outcome of a call's last attempt at one endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// The endpoint, as configured or as named by a leader hint.
    pub endpoint: String,
    /// A description of the failure, such as "connection refused" or "is not the leader".
    pub failure: String,
    /// True if the server rejected our certificate as revoked.
    pub is_revoked: bool,
}

struct Listed<'a>(&'a [Attempt]);

// === impl Error ===

impl Error {
    /// Returns Berth's refusal, if any. After a timeout, this is the last temporary refusal before
    /// the deadline.
    pub fn refusal(&self) -> Option<&Refusal> {
        match self {
            Self::Refused(refusal) => Some(refusal),
            Self::DeadlineExceeded { refusal, .. } => refusal.as_deref(),
            _ => None,
        }
    }

    /// Returns true if a server rejected our own certificate as revoked.
    pub fn is_revoked(&self) -> bool {
        match self {
            Self::Unreachable { attempts }
            | Self::Distrusted { attempts }
            | Self::DeadlineExceeded { attempts, .. } => {
                attempts.iter().any(|attempt| attempt.is_revoked)
            }
            _ => false,
        }
    }

    /// Returns the code of [`Error::refusal`], or `Unspecified` if there is no refusal.
    pub fn code(&self) -> RefusalCode {
        self.refusal()
            .map_or(RefusalCode::Unspecified, Refusal::code)
    }
}

// === impl Listed ===

impl fmt::Display for Listed<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return formatter
                .write_str("the first attempt to reach a Berth server was still in progress");
        }
        for (at, attempt) in self.0.iter().enumerate() {
            let comma = if at == 0 { "" } else { "; " };
            write!(formatter, "{comma}{} {}", attempt.endpoint, attempt.failure)?;
        }
        Ok(())
    }
}
