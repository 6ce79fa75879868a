//! Lists the pods whose status shows an address that has left them. It compares states, so the kind of proof does not matter, and an
//! operator that was down misses nothing.

use crate::grpc::decode::name;
use berth_domain::Ledger;
use berth_domain::id::ClusterName;
use berth_proto::v1::{FormerHolder, ListFormerHoldersRequest, ListFormerHoldersResponse};
use berthd_facts::NamedPod;
use berthd_leader::Backend;
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;
use std::net::IpAddr;

const PODS_MAX: usize = 1_000;

pub(super) async fn list(
    backend: &Backend,
    request: ListFormerHoldersRequest,
) -> Result<ListFormerHoldersResponse, Failure> {
    let cluster = name("cluster", &request.cluster, ClusterName::new)?;
    // The facts are read first, so that the ledger has every bind that they show.
    let stranded = backend.reads.facts().stranded_pods(&cluster);
    let has_stranded = !stranded.is_empty();
    // A restored ledger may name a holder that the pod has replaced.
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
    let address = shown.find(|address| has_left(ledger, pod, **address))?;
    Some(FormerHolder {
        namespace: pod.namespace.to_string(),
        name: pod.name.to_string(),
        uid: pod.fact.uid.clone(),
        address: address.to_string(),
    })
}

/// A missing allocation is not enough: the pod may be another plugin's, and then its status makes the audit withhold the address.
fn has_left(ledger: &Ledger, pod: &NamedPod, address: IpAddr) -> bool {
    let own = ledger.pod_allocations(&pod.cluster, &pod.namespace, &pod.name);
    if own.iter().any(|row| row.addresses.contains(&address)) {
        return false;
    }
    if let Some(holder) = ledger.holder(address) {
        // On the pod's own node, the holder may be this pod without its name, or one whose DEL the agent has not delivered.
        let node = ledger.node(holder.node);
        return node.is_some_and(|node| !node.name.is_said(&pod.fact.node));
    }
    pod.fact.is_terminating
        && ledger.claim_with(address).is_some_and(|claim| {
            claim.name.cluster == pod.cluster && claim.name.namespace == pod.namespace
        })
}
