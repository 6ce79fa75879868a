//! Lists the pods whose Kubernetes status still shows an address that they have lost.
//!
//! This compares the pods' current status with the current ledger, instead of following events. So
//! it does not matter how the address was taken away, and an operator that was down misses nothing.

use crate::grpc::decode::name;
use berth_domain::Ledger;
use berth_domain::id::ClusterName;
use berth_proto::v1::{FormerHolder, ListFormerHoldersRequest, ListFormerHoldersResponse};
use berthd_facts::NamedPod;
use berthd_leader::Backend;
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;
use std::net::IpAddr;

/// The maximum number of pods in one reply.
const PODS_MAX: usize = 1_000;

pub(super) async fn list(
    backend: &Backend,
    request: ListFormerHoldersRequest,
) -> Result<ListFormerHoldersResponse, Failure> {
    let cluster = name("cluster", &request.cluster, ClusterName::new)?;
    // Read the operator's report before the ledger, so that the ledger contains every allocation
    // that the report shows.
    let stranded = backend.reads.facts().stranded_pods(&cluster);
    let has_stranded = !stranded.is_empty();
    // Return nothing during a recovery, because a restored ledger may still assign the address to
    // an earlier pod.
    let copy =
        move |ledger: &Ledger| (has_stranded && !ledger.is_recovering()).then(|| ledger.clone());
    let Some(ledger) = backend.reads.read(copy).await? else {
        return Ok(ListFormerHoldersResponse::default());
    };
    blocking(move || {
        let found = stranded
            .iter()
            .filter_map(|pod| former_holder(&ledger, pod));
        let pods = found.take(PODS_MAX).collect();
        Ok(ListFormerHoldersResponse { pods })
    })
    .await
}

fn former_holder(ledger: &Ledger, pod: &NamedPod) -> Option<FormerHolder> {
    let mut shown = pod.fact.addresses.iter();
    let address = shown.find(|address| has_lost_address(ledger, pod, **address))?;
    Some(FormerHolder {
        namespace: pod.namespace.to_string(),
        name: pod.name.to_string(),
        uid: pod.fact.uid.clone(),
        address: address.to_string(),
    })
}

/// Returns true if the pod has lost this address, for example to a pod on another node.
///
/// It is not enough that the pod has no allocation for the address, because it may have got the
/// address from another plugin. In that case the pod keeps the address, and the audit keeps Berth
/// from assigning it.
fn has_lost_address(ledger: &Ledger, pod: &NamedPod, address: IpAddr) -> bool {
    let pod_allocations = ledger.pod_allocations(&pod.cluster, &pod.namespace, &pod.name);
    if pod_allocations
        .iter()
        .any(|row| row.addresses.contains(&address))
    {
        return false;
    }
    if let Some(holder) = ledger.holder(address) {
        // The pod has only lost the address if the allocation is on a different node. An allocation
        // on the pod's own node may be this same pod, recorded without its name. It may also be an
        // old pod whose DEL the agent has not delivered yet.
        let node = ledger.node(holder.node);
        return node.is_some_and(|node| !node.name.matches_lenient(&pod.fact.node));
    }
    pod.fact.is_terminating
        && ledger.claim_with(address).is_some_and(|claim| {
            claim.name.cluster == pod.cluster && claim.name.namespace == pod.namespace
        })
}
