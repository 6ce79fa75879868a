//! Defines the errors that prevent a load test from running. Failed requests during a run are
//! counted in the report instead.

use std::path::PathBuf;

/// The reason why a load test could not be run.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file could not be read or written.
    #[error("{path}: {source}")]
    File {
        path: PathBuf,
        source: std::io::Error,
    },
    /// The scenario is invalid or incomplete. The reason may quote a long value, so it is
    /// truncated.
    #[error("{scenario}: {reason:.1000}")]
    Scenario {
        /// The scenario's file path, or its name if it is built in.
        scenario: String,
        reason: String,
    },
    /// A call to Berth's servers outside the measured load failed.
    #[error("cannot {what}: {source}")]
    Berth {
        /// The action that failed, such as "create vSwitch load-0".
        what: String,
        source: berth_client::Error,
    },
    /// The system under test could not be reached.
    #[error("cannot run the test against {endpoints}: {reason}")]
    Unreachable {
        /// The endpoints that were tried.
        endpoints: String,
        reason: String,
    },
    /// A watched process has exited, or the tester is not allowed to read its statistics.
    #[error("cannot read the CPU and memory use of process {name} ({id}): {source}")]
    Process {
        /// The name that the process was given, for example with `--watch`.
        name: String,
        id: u32,
        source: std::io::Error,
    },
    /// The berthctl context or its saved certificate could not be used.
    #[error(transparent)]
    Context(#[from] berth_context::Error),
    /// The command refuses to continue. The message explains why, and what to do.
    #[error("{0}")]
    Refused(String),
    /// The run was interrupted by Ctrl-C or another signal.
    #[error("interrupted")]
    Interrupted,
    /// The async runtime could not be started, or another I/O operation failed.
    #[error("cannot start the async runtime: {0}")]
    Runtime(#[from] std::io::Error),
}

/// Returns the error for a failed call to the servers. `what` completes "cannot ...".
pub fn failed(what: impl Into<String>, source: berth_client::Error) -> Error {
    Error::Berth {
        what: what.into(),
        source,
    }
}
