//! Old rules for recoveries, and for the nodes' reports that follow them.

use crate::ledger::Ledger;
use crate::row::Recovery;
use crate::version::{ClusterVersion, V10};

old_rules! {
    /// A recovery did not record the IDs that the cluster had before earlier recoveries.
    omits_earlier_cluster_ids before V3;
    /// A node's report released only the allocations that conflicted with it.
    keeps_unreported_allocations before V5;
    /// A claim's next pod could start without a wait, even during a recovery.
    skips_settling_during_recovery before V5;
    /// An address that a stray used became free when its exclusion was removed.
    frees_formerly_excluded_strays before V5;
    /// Each report was decided when it arrived, so the result depended on the order of the reports.
    /// A stray had no details and was never resolved, and no node could report late.
    decides_reports_at_once before V7;
    /// A reported pod could neither get nor quarantine an address that was marked as foreign.
    keeps_reported_addresses_foreign before V7;
    /// A recovery did not record the time to which it had restored the ledger.
    omits_restored_time before V8;
    /// No take-over was needed, so a recovered cluster could change every ENI.
    has_no_cloud_gate before V10;
    /// A cloud job freed an address, or removed an ENI, even if a node had reported a pod on it.
    jobs_ignore_reported_pods before V10;
    /// A report moved a pod's dedicated ENI even while a job was working on it.
    moves_enis_with_jobs before V10;
    /// `recover-eni` left a claim's addresses in a job that tried to add them to another ENI.
    keeps_hopeless_assigns before V10;
    /// A recovery did not record an earlier loss of claims.
    omits_earlier_loss before V11;
}

/// Returns true if the cluster's row does not record a take-over of the ENIs.
pub(crate) fn omits_take_over(version: ClusterVersion) -> bool {
    version < V10
}

/// Returns true if a pod has started on an ENI since the recovery. Without a cloud gate, that
/// counted as taking over the ENIs.
pub(crate) fn has_started_pod_on_eni(ledger: &Ledger, recovery: &Recovery) -> bool {
    let pooled = ledger.nodes().filter(|node| node.pool.is_some());
    pooled
        .flat_map(|node| ledger.node_allocations(node.id))
        .any(|row| row.generation.0 > recovery.began.0)
}
