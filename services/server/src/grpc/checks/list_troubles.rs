//! Lists the troubles of pods, nodes and NetworkPolicies, for Kubernetes events.

use crate::failure::Failure;
use crate::gate::AdmissionGate;
use crate::grpc::decode::optional_name;
use crate::network_policy::NetworkPolicies;
use crate::troubles::{self, Trouble};
use berth_domain::id::ClusterName;
use berth_proto::v1;

/// Each becomes an event in Kubernetes.
const POLICY_TROUBLES_MAX: usize = 500;

pub(super) async fn list(
    gate: &AdmissionGate,
    policies: &NetworkPolicies,
    request: v1::ListTroublesRequest,
) -> Result<v1::ListTroublesResponse, Failure> {
    let cluster = optional_name("cluster", &request.cluster, ClusterName::new)?;
    let mut troubles = troubles::list(gate, cluster.as_ref()).await?;
    let of_policies = policies.troubles(cluster.as_ref()).await?;
    troubles.extend(of_policies.into_iter().take(POLICY_TROUBLES_MAX));
    // The operator names its cluster, and has no object for this event.
    if cluster.is_none() {
        troubles.extend(troubles::reports_pending(gate).await?);
    }
    Ok(v1::ListTroublesResponse {
        troubles: troubles.into_iter().map(encode).collect(),
        not_compared: troubles::not_compared(gate).await?,
    })
}

pub(in crate::grpc) fn encode(trouble: Trouble) -> v1::Trouble {
    v1::Trouble {
        cluster: trouble
            .cluster
            .map_or_else(String::new, |name| name.to_string()),
        kind: trouble.kind,
        namespace: trouble.namespace,
        name: trouble.name,
        reason: trouble.reason,
        message: trouble.message,
    }
}
