//! Requests a long lease from the servers when the agent shuts down.
//!
//! Some static addresses are blocked as soon as the agent stops renewing their lease. The long
//! lease keeps them working until the next agent runs, which may take as long as an image pull.

use tokio::task::spawn_blocking;
use tracing::{info, warn};

use super::Keepalive;
use crate::kernel::fence::Fences;
use crate::session::state::Grant;

impl Keepalive {
    /// Obtains a long lease for the node's static addresses, and then applies it to the kernel's
    /// timers with one last renewal. The order matters: the servers must have stored the lease
    /// before the kernel relies on it.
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
        let Some(epoch) = self.parts.session.epoch() else {
            return;
        };
        let answer = self.request_session(0, true).await.ok();
        // Accept the lease only if the response belongs to our current session. In a new session,
        // the servers could list different allocations for this node.
        let granted = answer.filter(|answer| answer.epoch == epoch && answer.long_lease_ms > 0);
        if let Some(answer) = granted {
            let grant = Grant {
                epoch,
                ttl_ms: answer.ttl_ms.into(),
                fence_after_ms: answer.long_lease_ms.into(),
            };
            if self.renew(grant, false, warnings).await {
                // Sync the boot file, which records the time of this renewal. After a reboot, that
                // record proves to the servers that the machine has restarted. They then need not
                // wait for the long lease to expire.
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
