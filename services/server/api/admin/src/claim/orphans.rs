//! Lists orphaned claims: those whose workload or namespace no longer exists in Kubernetes.

use crate::{AdminService, view};
use berth_domain::Ledger;
use berth_domain::id::Namespace;
use berth_domain::row::Claim;
use berth_proto::v1;
use berthd_api::grpc::decode::invalid;
use berthd_diagnostics::workloads::Workloads;
use berthd_leader::wall_clock::now_wall_ms;
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;

/// Returns one page of the claims whose workload or namespace no longer exists. Fails if the
/// operator's report of the Kubernetes state is out of date, because an empty list would wrongly
/// suggest that there are no such claims.
pub(super) async fn list(
    service: &AdminService,
    namespace: Option<Namespace>,
    after: u64,
    size: usize,
) -> Result<v1::ListClaimsResponse, Failure> {
    let ledger = service.backend.reads.read(Ledger::clone).await?;
    let cluster_version = ledger.version().0;
    let facts = service.backend.reads.facts().clone();
    let clusters = facts.clusters_with_source();
    if clusters
        .iter()
        .all(|cluster| facts.current_age_ms(cluster).is_none())
    {
        let reason =
            "needs current facts about Kubernetes; check that berth-operator runs, and try again";
        return Err(invalid("orphaned", reason).into());
    }
    let page = blocking(move || {
        let workloads = Workloads::new(&ledger, &facts, now_wall_ms());
        // Compare the namespace exactly, because `berthctl claim prune` deletes these claims.
        let rows = view::claims_after(&ledger, namespace.as_ref(), after).filter(|row| {
            namespace
                .as_ref()
                .is_none_or(|name| row.name.namespace == *name)
        });
        let orphan = |row: &Claim| {
            Some(v1::Claim {
                orphaned_by: workloads.orphaned_by(row)?,
                ..view::claim_named(&ledger, &row.name)?
            })
        };
        Ok(view::page(
            &ledger,
            rows,
            size,
            |row| row.id.0,
            |row| orphan(row),
        ))
    });
    let (claims, next_page_token, revision) = page.await?;
    Ok(v1::ListClaimsResponse {
        claims,
        next_page_token,
        revision,
        cluster_version,
    })
}
