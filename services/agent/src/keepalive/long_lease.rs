//! Keeps fenced addresses open while the agent is replaced, which may take an image pull.

use tokio::task::spawn_blocking;
use tracing::{info, warn};

use super::Keepalive;
use crate::clock::boot_time_ms;
use crate::kernel::fence::Fences;
use crate::session::state::{Grant, Right};

impl Keepalive {
    /// The last renewal of this run. The ledger has the long lease before the kernel's time for it begins.
    pub(super) async fn take_long_lease(self, warnings: &mut Vec<String>) {
        if self
            .parts
            .kernel
            .fences
            .as_ref()
            .is_none_or(Fences::is_empty)
        {
            return;
        }
        let right = self.parts.session.state.borrow().right(boot_time_ms());
        let Right::Session(epoch) = right else {
            return;
        };
        let answer = self.ask(0, true).await.ok();
        // Another session would come with another list of what is this node's.
        let granted = answer.filter(|answer| answer.epoch == epoch && answer.long_lease_ms > 0);
        if let Some(answer) = granted {
            let grant = Grant {
                epoch,
                ttl_ms: answer.ttl_ms.into(),
                fence_after_ms: answer.long_lease_ms.into(),
            };
            if self.renew(grant, false, warnings).await {
                // The next boot proves a reboot by this renewal's note, and then need not wait for the lease.
                let _ = spawn_blocking(move || self.parts.session.boot.sync()).await;
                info!(
                    lease_ms = answer.long_lease_ms,
                    "static addresses with fencing lease stay open until the next agent runs"
                );
                return;
            }
        }
        warn!(
            "the servers have granted no long lease, so static addresses with fencing lease fall silent soon; start the agent again"
        );
    }
}
