//! Defines the errors of requests to the Kubernetes API server. Any of them may be temporary.

use std::sync::Arc;
use std::time::Duration;

use kube::core::Status;
use kube::runtime::watcher;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use crate::terms::RefusalCause;

/// The reason why a request to the Kubernetes API server failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The API server answered with an error status.
    #[error("the Kubernetes API server returned {}: {}", .0.code, .0.message)]
    Refused(Box<Status>),
    /// The API server did not answer in time.
    #[error("the request to the Kubernetes API server timed out")]
    TimedOut(#[from] Elapsed),
    /// The request could not be sent, or the response could not be parsed.
    #[error("the request to the Kubernetes API server failed")]
    Broken(#[source] kube::Error),
    /// A cache's list request failed. The error is shared among all readers of that cache.
    #[error(transparent)]
    Shared(Arc<Self>),
}

/// The HTTP status for a malformed request.
pub const BAD_REQUEST: u16 = 400;
/// The HTTP status for a request that the operator's RBAC roles do not allow.
pub const FORBIDDEN: u16 = 403;
/// The HTTP status for an object or resource type that does not exist.
pub const NOT_FOUND: u16 = 404;
/// The HTTP status for an object that already exists, or that has changed since it was read.
pub const CONFLICT: u16 = 409;
/// The HTTP status for a resource version that is too old for the API server to serve.
pub const GONE: u16 = 410;
/// The HTTP status for an eviction that a PodDisruptionBudget forbids at present.
pub const TOO_MANY_REQUESTS: u16 = 429;
/// The HTTP status for a server-side timeout. The API server also returns it if it has not yet
/// reached the requested resource version.
pub const TIMEOUT: u16 = 504;

/// The timeout of a single API request. Waiting longer would only delay the retry.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// Awaits a Kubernetes API request, and fails if it takes longer than `ANSWER_WITHIN`.
pub async fn with_timeout<T>(answer: impl Future<Output = kube::Result<T>>) -> Result<T, Failure> {
    Ok(timeout(ANSWER_WITHIN, answer).await??)
}

// === impl Failure ===

impl Failure {
    /// Returns true if the API server answered with this HTTP status code.
    pub fn has_status(&self, code: u16) -> bool {
        match self {
            Self::Refused(status) => status.code == code,
            Self::Shared(failure) => failure.has_status(code),
            Self::TimedOut(_) | Self::Broken(_) => false,
        }
    }

    /// Returns true if the API server refused the request for this cause.
    pub fn has_cause(&self, cause: RefusalCause) -> bool {
        let Self::Refused(status) = self else {
            return false;
        };
        let mut causes = status.details.iter().flat_map(|details| &details.causes);
        causes.any(|given| cause == given.reason.as_str().into())
    }
}

impl From<kube::Error> for Failure {
    fn from(error: kube::Error) -> Self {
        match error {
            kube::Error::Api(status) => Self::Refused(status),
            error => Self::Broken(error),
        }
    }
}

impl From<watcher::Error> for Failure {
    fn from(error: watcher::Error) -> Self {
        match error {
            watcher::Error::InitialListFailed(error) => error.into(),
            error => Self::Broken(kube::Error::Service(error.into())),
        }
    }
}
