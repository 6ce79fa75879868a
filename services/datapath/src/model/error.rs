//! The errors that can occur while setting up or checking a pod's network.

use std::io;

use rustix::io::Errno;

use super::kernel_feature::{KernelFeature, explain};
use crate::Mac;

/// An error in the data path. Each message names the cause and tells the user what to do next.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The container runtime passed a network namespace or an interface name that cannot be used.
    #[error("{0}")]
    Sandbox(String),
    /// The configuration does not work on this node.
    #[error("{0}")]
    Config(String),
    /// The node has no interface with the ENI's MAC address. This may be temporary, because the ENI
    /// can still appear.
    #[error(
        "this node has no interface with the ENI's MAC address {0}; run `berthctl check --cloud` to see whether the ENI was detached"
    )]
    EniMissing(Mac),
    /// The pod's network setup is incomplete. The list describes what is missing, as found by CNI
    /// CHECK.
    #[error("{}. berth-agent repairs the node's network setup within seconds; if the error persists, delete the pod", .0.join("; "))]
    Broken(Vec<String>),
    /// An operation failed because the kernel was built without a feature, or cannot load its
    /// module.
    #[error("cannot {step}: {}", explain(.missing))]
    Unsupported {
        step: String,
        missing: Vec<KernelFeature>,
    },
    /// A system call to the kernel, or a disk operation, failed.
    #[error("cannot {step}: {source}; if this persists, check the node's kernel log (dmesg)")]
    System {
        /// The operation that failed, such as "add route 10.0.3.7/32".
        step: String,
        source: io::Error,
    },
}

/// Adds context to an I/O error by naming the operation that failed.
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
    pub(crate) fn is(&self, errno: Errno) -> bool {
        matches!(self, Self::System { source, .. } if source.raw_os_error() == Some(errno.raw_os_error()))
    }

    /// Converts a "not supported" error from the kernel into an error that names `feature` as
    /// missing. Any other error is returned unchanged.
    pub(crate) fn needing(self, feature: KernelFeature) -> Self {
        let codes = [Errno::OPNOTSUPP, Errno::AFNOSUPPORT, Errno::PROTONOSUPPORT];
        if codes.into_iter().any(|code| self.is(code)) {
            self.caused_by(vec![feature])
        } else {
            self
        }
    }

    /// Converts a failed system call into an `Unsupported` error that names the `missing` features.
    /// Returns the error unchanged if it is of another kind, or if `missing` is empty.
    pub(crate) fn caused_by(self, missing: Vec<KernelFeature>) -> Self {
        match self {
            Self::System { step, .. } if !missing.is_empty() => Self::Unsupported { step, missing },
            other => other,
        }
    }
}
