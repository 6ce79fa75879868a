//! Why a pod has no working link.

use std::io;

use crate::Mac;

/// Each message names the cause and the next step.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The runtime named a namespace or an interface that cannot be used.
    #[error("{0}")]
    Sandbox(String),
    /// The configuration does not fit this node.
    #[error("{0}")]
    Config(String),
    /// The ENI may still appear.
    #[error(
        "this node has no interface with the ENI's MAC address {0}; run `berthctl check --cloud` to see whether the ENI was detached"
    )]
    EniMissing(Mac),
    /// What CHECK found.
    #[error("{}. berth-agent repairs the node's network setup within seconds; if the error persists, delete the pod", .0.join("; "))]
    Broken(Vec<String>),
    /// The kernel or the disk refused a step.
    #[error("cannot {step}: {source}; if this persists, check the node's kernel log (dmesg)")]
    System {
        /// "add route 10.0.3.7/32"
        step: String,
        source: io::Error,
    },
}

/// Names the step that an error belongs to.
pub(crate) trait During<T> {
    fn during(self, step: impl std::fmt::Display) -> Result<T, Error>;
}

impl<T, E: Into<io::Error>> During<T> for Result<T, E> {
    fn during(self, step: impl std::fmt::Display) -> Result<T, Error> {
        self.map_err(|source| Error::System {
            step: step.to_string(),
            source: source.into(),
        })
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        Self::other(error)
    }
}

impl Error {
    pub(crate) fn is(&self, errno: rustix::io::Errno) -> bool {
        matches!(self, Self::System { source, .. } if source.raw_os_error() == Some(errno.raw_os_error()))
    }
}
