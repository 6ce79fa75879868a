//! Lists the pods that the operator should evict, because they started too early to get their
//! static addresses.

use crate::grpc::decode::name;
use berth_domain::id::ClusterName;
use berth_proto::v1::{ListEarlyPodsRequest, ListEarlyPodsResponse};
use berthd_diagnostics::early_pods::{Arrivals, served_nodes};
use berthd_leader::Backend;
use berthd_leader::wall_clock::now_wall_ms;
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;

pub(super) async fn list(
    backend: &Backend,
    request: ListEarlyPodsRequest,
) -> Result<ListEarlyPodsResponse, Failure> {
    let cluster = name("cluster", &request.cluster, ClusterName::new)?;
    // Read the objects before the ledger, so that the ledger contains each one that is applied.
    let arrivals = Arrivals::of(backend.reads.facts(), cluster, now_wall_ms());
    let is_needed = !arrivals.is_empty();
    let copy = backend
        .reads
        .read(move |ledger| is_needed.then(|| ledger.clone()));
    let Some(ledger) = copy.await? else {
        return Ok(ListEarlyPodsResponse::default());
    };
    let backend = backend.clone();
    blocking(move || {
        let served = served_nodes(&ledger, &backend);
        let pods = arrivals.early_pods(&ledger, backend.reads.facts(), &served);
        Ok(ListEarlyPodsResponse { pods })
    })
    .await
}
