//! Why Kubernetes did not do what it was asked. All of it may pass by itself.

use std::sync::Arc;
use std::time::Duration;

use kube::core::Status;
use kube::runtime::watcher;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

/// Of one request.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// It said no.
    #[error("the Kubernetes API server returned {}: {}", .0.code, .0.message)]
    Refused(Box<Status>),
    /// It said nothing.
    #[error("the request to the Kubernetes API server timed out")]
    Silence(#[from] Elapsed),
    /// It could not be asked, or was not understood.
    #[error("the request to the Kubernetes API server failed")]
    Broken(#[source] kube::Error),
    /// A cache's list failed, which all its readers learn.
    #[error(transparent)]
    Shared(Arc<Self>),
}

/// The request is malformed.
pub const BAD_REQUEST: u16 = 400;
/// The operator's roles do not allow it.
pub const FORBIDDEN: u16 = 403;
/// There is no such object, or no such kind.
pub const NOT_FOUND: u16 = 404;
/// The state of things is not the one that the request was made for.
pub const CONFLICT: u16 = 409;
/// What was asked for is forgotten.
pub const GONE: u16 = 410;
/// Among other things: the API server has not reached the version that was asked for.
pub const TIMEOUT: u16 = 504;

/// A request that takes longer would only be in the way of the next one.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// The answer to a request for one object, if it comes in time.
pub async fn within<T>(answer: impl Future<Output = kube::Result<T>>) -> Result<T, Failure> {
    Ok(timeout(ANSWER_WITHIN, answer).await??)
}

// === impl Failure ===

impl Failure {
    /// Whether it was refused with this HTTP status.
    pub fn is(&self, code: u16) -> bool {
        match self {
            Self::Refused(status) => status.code == code,
            Self::Shared(failure) => failure.is(code),
            Self::Silence(_) | Self::Broken(_) => false,
        }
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
