//! Remembers that a CNI ADD failed because the kernel lacks a feature, so that the node can report
//! it. The failed ADD leaves nothing behind that the periodic repair could find.

use std::mem::{Discriminant, discriminant};
use std::time::{Duration, Instant};

use berth_conventions::reason::Reason;

use super::Node;
use crate::{Error, Mode, Problem};

/// How long the node keeps reporting a failed ADD. If the pod is still waiting, the kubelet retries
/// the ADD well within this time, which renews the report.
const REPORTED_FOR: Duration = Duration::from_secs(300);

/// The latest ADD that failed because the kernel lacks a feature.
#[derive(Debug)]
pub struct UnsupportedAdd {
    mode: Discriminant<Mode>,
    error: String,
    failed_at: Instant,
}

impl Node {
    /// Records the outcome of a CNI ADD. A success clears an earlier failure only if both ADDs used
    /// the same network mode, because each mode needs different kernel features.
    pub(super) fn record_support(&mut self, mode: Mode, error: Option<&Error>) {
        let mode = discriminant(&mode);
        match error {
            Some(error @ Error::Unsupported { .. }) => {
                self.unsupported_add = Some(UnsupportedAdd {
                    mode,
                    error: error.to_string(),
                    failed_at: Instant::now(),
                });
            }
            Some(_) => {}
            None => drop(self.unsupported_add.take_if(|failed| failed.mode == mode)),
        }
    }

    /// Returns a problem if a pod recently could not start because the kernel lacks a feature.
    pub fn support_problem(&self) -> Option<Problem> {
        let failed = self.unsupported_add.as_ref()?;
        let message = format!("a pod cannot start, because berth-agent {}", failed.error);
        (failed.failed_at.elapsed() < REPORTED_FOR)
            .then(|| Problem::new(Reason::KernelSupport, message))
    }
}
