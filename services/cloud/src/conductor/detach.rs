//! Detects a detach that never finishes. The API reference advises first repeating the call in that
//! case, and then restarting the instance.

use super::{Conductor, PATIENCE_MS};
use crate::id::InstanceId;
use berth_domain::row::Step;

/// The time after which a job's step is reported as stuck. By then the step has been retried once,
/// and the retry has had 30 s to work.
pub const STUCK_MS: u64 = PATIENCE_MS + 30_000;

impl Conductor {
    pub(super) fn repeats_detach(&self) -> bool {
        self.job.step == Step::Detach && self.job.attempt > 0
    }

    /// If the ENI has been detaching for too long, returns its instance and a message with the
    /// remedy.
    pub fn stuck_detach(&self, now_ms: u64) -> Option<(&InstanceId, String)> {
        self.detaching_since_ms
            .filter(|since_ms| now_ms >= since_ms + STUCK_MS)?;
        let instance = self.on.as_ref()?;
        let message = format!(
            "ENI {} has been detaching for minutes, although Berth repeats the call; the operating system may not respond, so drain the \
             node and restart its instance {instance}",
            self.cloud_eni()
        );
        Some((instance, message))
    }
}
