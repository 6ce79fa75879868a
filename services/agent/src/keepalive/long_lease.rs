//! Requests a long lease when the agent shuts down, so that fenced static addresses keep working
//! until the next agent runs. That may take as long as an image pull.

use tokio::task::spawn_blocking;
use tracing::{info, warn};

use super::Keepalive;
use crate::clock::boot_time_ms;
use crate::kernel::fence::Fences;
use crate::session::state::{Grant, Right};

impl Keepalive {
    /// Obtains a long lease, and starts the fences' timers for it with a last renewal. The lease is
    /// recorded in the ledger before the kernel's timers start.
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
        // Accept the lease only within the current session. A new session could have a different
        // list of allocations for this node.
        let granted = answer.filter(|answer| answer.epoch == epoch && answer.long_lease_ms > 0);
        if let Some(answer) = granted {
            let grant = Grant {
                epoch,
                ttl_ms: answer.ttl_ms.into(),
                fence_after_ms: answer.long_lease_ms.into(),
            };
            if self.renew(grant, false, warnings).await {
                // Sync the boot file. After a reboot, its record of this renewal proves that the
                // machine restarted, so the servers need not wait for the lease to expire.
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
