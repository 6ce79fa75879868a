//! Converts Nodes into reports. Berth treats a Node's out-of-service taint, or its deletion, as an
//! administrator's confirmation that its pods have stopped.

use berth_proto::v1::NodeFact;
use berth_proto::v1::facts_report::Report;
use serde::Deserialize;

use super::metadata::wall_ms;
use super::{Metadata, Name, Object, Quantities};
use crate::terms::{ConditionStatus, ConditionType, NodeAddressType};

/// The taint that an administrator sets on a node that is shut down. Kubernetes then lets other
/// nodes use its volumes.
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
/// The taints that the cluster autoscaler and Karpenter set on a node that they are about to
/// remove. They use these taints instead of cordoning the node.
const REMOVAL_TAINTS: [&str; 2] = [AUTOSCALER_TAINT, "karpenter.sh/disrupted"];
/// If a node has this taint, kube-proxy tells load balancers to stop using the node. No other taint
/// has that effect.
const AUTOSCALER_TAINT: &str = "ToBeDeletedByClusterAutoscaler";

/// The fields that Berth uses from a `v1` Node.
#[derive(Clone, Debug, Deserialize)]
pub struct Node {
    metadata: Metadata,
    #[serde(default)]
    spec: Spec,
    #[serde(default)]
    status: Status,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Spec {
    taints: Vec<Taint>,
    unschedulable: bool,
    #[serde(rename = "providerID")]
    provider_id: String,
}

#[derive(Clone, Debug, Deserialize)]
struct Taint {
    key: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Status {
    conditions: Vec<Condition>,
    capacity: Quantities,
    node_info: NodeInfo,
    addresses: Vec<Address>,
}

#[derive(Clone, Debug, Deserialize)]
struct Address {
    #[serde(rename = "type")]
    kind: NodeAddressType,
    address: String,
}

#[derive(Clone, Debug, Deserialize)]
struct Condition {
    #[serde(rename = "type")]
    kind: ConditionType,
    status: ConditionStatus,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct NodeInfo {
    #[serde(rename = "bootID")]
    boot_id: String,
    #[serde(rename = "machineID")]
    machine_id: String,
}

impl Object for Node {
    const KIND: &str = "nodes";
    const TYPE: (&str, &str) = ("v1", "Node");
    const PATH: &str = "/api/v1/nodes";

    fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    fn capacity(&self) -> Quantities {
        self.status.capacity.clone()
    }

    fn fact(self) -> Report {
        let is_removal = |taint: &Taint| REMOVAL_TAINTS.contains(&taint.key.as_str());
        let cordoned = self.spec.unschedulable
            || self.metadata.deletion_timestamp.is_some()
            || self.spec.taints.iter().any(is_removal);
        let is_autoscalers = |taint: &Taint| taint.key == AUTOSCALER_TAINT;
        let being_deleted = self.metadata.deletion_timestamp.is_some()
            || self.spec.taints.iter().any(is_autoscalers);
        let mut taints = self.spec.taints.iter();
        let ready = self
            .status
            .conditions
            .iter()
            .find(|condition| condition.kind == ConditionType::Ready);
        let addresses = { self.status.addresses.into_iter() }.filter(|entry| {
            matches!(
                entry.kind,
                NodeAddressType::Internal | NodeAddressType::External
            )
        });
        Report::Node(NodeFact {
            addresses: addresses.map(|entry| entry.address).collect(),
            out_of_service: taints.any(|taint| taint.key == OUT_OF_SERVICE),
            created_wall_ms: wall_ms(self.metadata.creation_timestamp.as_deref()).unwrap_or(0),
            name: self.metadata.name,
            uid: self.metadata.uid,
            labels: self.metadata.labels,
            gone: false,
            cordoned,
            being_deleted,
            ready: ready.is_some_and(|condition| condition.status == ConditionStatus::True),
            reports_not_ready: ready
                .is_some_and(|condition| condition.status == ConditionStatus::False),
            boot_id: self.status.node_info.boot_id,
            machine_id: self.status.node_info.machine_id,
            provider_id: self.spec.provider_id,
        })
    }

    fn gone(name: Name, uid: String) -> Report {
        Report::Node(NodeFact {
            name: name.name,
            uid,
            gone: true,
            ..NodeFact::default()
        })
    }
}
