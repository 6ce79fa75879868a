//! Handles the calls that compute, for the Kubernetes scheduler, what a pod needs and what each
//! node can provide.

use crate::grpc::decode::name;
use berth_domain::id::{ClusterName, Namespace, NetworkName, PodName};
use berth_proto::v1;
use berthd_diagnostics::finding::Finding;
use berthd_leader::Backend;
use berthd_leader::scheduling::{self, PodNetwork};
use berthd_replica::failure::Failure;

pub(super) async fn node_resources(
    backend: &Backend,
    request: v1::ListNodeResourcesRequest,
) -> Result<v1::ListNodeResourcesResponse, Failure> {
    let network = network(request.network)?;
    let offers = scheduling::node_resources(backend, network, request.switched_off).await?;
    let findings = offers.troubles.into_iter().map(Finding::from);
    Ok(v1::ListNodeResourcesResponse {
        nodes: offers.nodes,
        troubles: findings.map(Into::into).collect(),
    })
}

pub(super) async fn placement(
    backend: &Backend,
    request: v1::GetPodPlacementRequest,
) -> Result<v1::GetPodPlacementResponse, Failure> {
    let network = network(request.network)?;
    let pod = request.pod.unwrap_or_default();
    let namespace = name("pod.namespace", &pod.namespace, Namespace::new)?;
    let pod_name = name("pod.name", &pod.name, PodName::new)?;
    scheduling::placement(backend, network, namespace, pod_name, pod).await
}

fn network(network: Option<v1::PodNetwork>) -> Result<PodNetwork, Failure> {
    let network = network.unwrap_or_default();
    Ok(PodNetwork {
        cluster: name("network.cluster", &network.cluster, ClusterName::new)?,
        name: name("network.name", &network.name, NetworkName::new)?,
        peer_annotations: network.peer_annotations,
    })
}
