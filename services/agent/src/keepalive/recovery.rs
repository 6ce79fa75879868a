//! Reports the node's running pods to servers that were restored from a backup. The servers assign
//! no addresses until they have this report.

use std::sync::atomic::Ordering;
use std::time::Duration;

use berth_client::Error;
use berth_proto::v1::{ConfirmNodeResponse, LiveSandbox, NodeAllocation, NodeReportRequest};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tracing::{info, warn};

use super::report::Survey;
use crate::clock::boot_time_ms;
use crate::features::Parts;
use crate::pods::attachments::Attachments;
use crate::pods::record::{Allocation, Key};
use parking_lot::Mutex;

/// The timeout for sending the node's report, which the servers write in a single Raft commit.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The report of running pods that was sent to a restored cluster, if any. It is kept until the
/// next session opens.
#[derive(Debug, Default)]
pub struct LastReport(Mutex<Option<Sent>>);

#[derive(Debug)]
struct Sent {
    live: Vec<LiveSandbox>,
    /// The time at which the report was started, in ms since boot.
    at_ms: u64,
}

impl LastReport {
    /// Returns false if the node has already sent its report, so that the servers do not request it
    /// again.
    pub fn can_report(&self) -> bool {
        self.0.lock().is_none()
    }

    /// Returns the allocations in the servers' `list` that had already ended when the node reported
    /// its pods. The restored backup still has them, because their DELs were sent after the backup
    /// was taken.
    ///
    /// Only the first call after a report returns anything.
    pub fn ended_since_backup(&self, list: &[NodeAllocation]) -> Vec<NodeAllocation> {
        let Some(Sent { live, at_ms }) = self.0.lock().take() else {
            return Vec::new();
        };
        let is_over = |listed: &&NodeAllocation| {
            listed.invoked_at_ms < at_ms
                && !live
                    .iter()
                    .any(|sandbox| may_be_same_sandbox(sandbox, listed))
        };
        list.iter().filter(is_over).cloned().collect()
    }
}

fn may_be_same_sandbox(live: &LiveSandbox, listed: &NodeAllocation) -> bool {
    match live.attachment.as_ref().zip(listed.attachment.as_ref()) {
        Some((item, other)) => Key::from(item).may_refer_to(&Key::from(other)),
        None => {
            live.addresses.is_empty()
                || listed
                    .addresses
                    .iter()
                    .any(|item| live.addresses.contains(item))
        }
    }
}

/// Reports the node's running pods to a cluster that was restored from a backup.
pub struct Recovery {
    pub parts: &'static Parts,
    pub last: LastReport,
}

impl Recovery {
    /// Reports the node's running pods to the servers. Returns true if the servers now have the
    /// reports of all nodes. It is safe to call this again.
    pub async fn report(&'static self) -> bool {
        // The report includes the node's endpoint. An agent that has just started has it only after
        // its first network check, so wait for that.
        drop(
            timeout(
                REPORT_TIMEOUT,
                self.parts
                    .cluster
                    .report
                    .subscribe()
                    .wait_for(Option::is_some),
            )
            .await,
        );
        let at_ms = boot_time_ms();
        self.parts.session.reports.fetch_add(1, Ordering::SeqCst);
        let surveyed = spawn_blocking(move || {
            let attachments = self.parts.pods.attachments().clone();
            self.survey(&attachments).report(&attachments)
        });
        // After a panic, just return. The servers will request the report again.
        let Ok(live) = surveyed.await else {
            return false;
        };
        let outcome = self.send(&live).await;
        let sandboxes = live
            .iter()
            .filter(|sandbox| sandbox.attachment.is_some())
            .count();
        // If the servers reject the report's content, count it as sent anyway. Otherwise the node
        // would repeat it forever, and never get a session.
        let is_final = outcome.is_ok()
            || matches!(&outcome, Err(Error::Refused(refusal)) if refusal.field.starts_with("live"));
        if is_final {
            *self.last.0.lock() = Some(Sent { live, at_ms });
        }
        if is_final && outcome.is_err() {
            self.parts.session.ledger.forget();
        }
        match &outcome {
            Ok(response) => info!(
                sandboxes,
                waiting = response.waiting,
                "reported this node's pods to the servers, which were restored or have lost data"
            ),
            Err(error) => {
                warn!(%error, "cannot report this node's pods to the servers, which were restored or have lost data; retrying")
            }
        }
        outcome.is_ok_and(|response| response.waiting == 0)
    }

    /// Sends the report. Tries each of the node's possible identities until the servers accept one.
    async fn send(&self, live: &[LiveSandbox]) -> Result<ConfirmNodeResponse, Error> {
        let client = self.parts.session.client.within(REPORT_TIMEOUT);
        let mut identities = self.parts.session.identity.identities.iter().peekable();
        loop {
            let request = NodeReportRequest {
                node: self.parts.session.identity.node.clone(),
                identity: identities.next().cloned().unwrap_or_default(),
                boot_id: self.parts.session.identity.boot_id.clone(),
                live: live.to_vec(),
                endpoint: self.parts.cluster.for_renewal().0,
                egress: Some(self.parts.egress_claims.wait_for_applied().await),
            };
            match client.node_report(request).await {
                Err(Error::Refused(refusal))
                    if refusal.field == "identity" && identities.peek().is_some() => {}
                outcome => return outcome,
            }
        }
    }

    /// Inspects the node's interfaces and network namespaces for running pods. Blocks the thread.
    fn survey(&self, attachments: &Attachments) -> Survey {
        let mut survey = Survey {
            // If the veths cannot be listed, the pods' addresses are still reported from the scan
            // of their namespaces.
            links: berth_datapath::pod_links().unwrap_or_default(),
            addresses: self.parts.scanner.unrecorded(),
            ..Survey::default()
        };
        for (key, record) in attachments.records() {
            if record.allocation.as_ref().is_some_and(Allocation::is_gone) {
                survey.gone.insert(key.clone());
            }
            let target = record.link.as_ref().filter(|link| link.request.is_standby);
            if target.is_some_and(|link| {
                !link
                    .request
                    .ips()
                    .all(|address| self.parts.cluster.is_here(address))
            }) {
                survey.standbys.insert(key.clone());
            }
        }
        survey
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use berth_proto::v1::AttachmentKey;

    fn listed(container: &str, invoked_at_ms: u64) -> NodeAllocation {
        NodeAllocation {
            attachment: Some(AttachmentKey::from(&Key::of_container(container))),
            invoked_at_ms,
            ..NodeAllocation::default()
        }
    }

    /// Promise: what a backup has, and had ended before the node's report, is named once; what came after the report is not.
    #[test]
    fn what_ended_since_the_backup_is_found() {
        let recovery = LastReport::default();
        let list = [listed("lives", 0), listed("ended", 0), listed("later", 101)];
        assert_eq!(recovery.ended_since_backup(&list), []);
        let live = vec![LiveSandbox {
            attachment: list[0].attachment.clone(),
            ..LiveSandbox::default()
        }];
        *recovery.0.lock() = Some(Sent { live, at_ms: 100 });
        assert_eq!(recovery.ended_since_backup(&list), [listed("ended", 0)]);
        assert_eq!(recovery.ended_since_backup(&list), []);
    }
}
