//! Handles the call that lists the inconsistencies in the ledger which can be repaired now.

use super::repair_commands;
use crate::grpc::decode::number;
use berth_domain::id::ClaimName;
use berth_domain::repair;
use berth_proto::v1;
use berthd_facts::Lookup;
use berthd_leader::Backend;
use berthd_replica::failure::Failure;

/// The number of findings in a reply if the request sets no limit.
const FINDINGS: u32 = 100;
/// The largest limit on the number of findings that a request may set.
const FINDINGS_MAX: u32 = 500;

/// Returns the repairable problems in the ledger, each with its repair. It scans a snapshot on a
/// blocking thread, because reading a million rows would delay the raft thread.
pub(super) async fn plan(
    backend: &Backend,
    request: v1::PlanRepairRequest,
) -> Result<v1::PlanRepairResponse, Failure> {
    let limit = match request.limit {
        0 => FINDINGS,
        requested => number("limit", requested, 1..=FINDINGS_MAX)?,
    };
    let (ledger, _) = backend.reads.freeze().await?;
    let facts = backend.reads.facts().clone();
    let planned = tokio::task::spawn_blocking(move || {
        let is_gone = |claim: &ClaimName| {
            let fact = facts.pod_of_claim(claim);
            matches!(fact, Some(Lookup::Gone(_)))
        };
        let findings = repair::plan(&ledger, &is_gone, limit as usize);
        v1::PlanRepairResponse {
            findings: findings
                .iter()
                .filter_map(repair_commands::finding)
                .collect(),
            revision: ledger.revision().0,
        }
    });
    planned.await.map_err(|error| Failure::Unavailable {
        reason: format!(
            "cannot compute the repair plan: {error}; try again, and report a bug if it recurs"
        ),
    })
}
