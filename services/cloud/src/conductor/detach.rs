//! A detach that does not end. The API reference says to repeat the call, and then to restart the instance.

use super::{Conductor, PATIENCE_MS};
use crate::id::InstanceId;
use berth_domain::row::Step;

/// By then a step has been repeated, and has had time to work.
pub const STUCK_MS: u64 = PATIENCE_MS + 30_000;

impl Conductor {
    pub(super) fn repeats_detach(&self) -> bool {
        self.job.step == Step::Detach && self.job.attempt > 0
    }

    /// The instance that does not let the ENI go, and the remedy.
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
