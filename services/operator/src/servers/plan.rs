//! Makes three decisions about the server pods, without any I/O:
//! - which server creates a new cluster,
//! - which labels and annotations each pod gets, and
//! - whether a server occupies a node that a raft member needs.

use berth_disks::{Disk, State};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt;
use serde_json::{Value, json};

use super::rebuild::Lock;
use super::record::Members;
use super::volumes::{is_bound, selected_node};
use super::votes::Layout;
use super::{is_ready, node_of};

/// An annotation that the operator sets on the servers' pods, to tell each server how to start. It
/// is `new` on the pod that creates the cluster, and afterwards `existing` on all pods. During a
/// rebuild, the pod of the rebuilding server gets the instructions for the rebuild instead.
const CLUSTER_STATE: &str = "berth.io/initial-cluster-state";
/// A label that the operator sets on the servers' pods while there are fewer than three voters. The
/// value `true` exempts the pod from the disruption budgets, and from the admission policy that
/// guards rollouts. The value `holds-vote` blocks the pod's eviction until its vote has moved to
/// another server.
const NO_REDUNDANCY: &str = "berth.io/no-redundancy";
/// The annotations that stop autoscalers from removing a pod's node. They are set on the server
/// that is the only voter, because its node may have the only copy of the data. Unlike a disruption
/// budget, they still let an administrator drain the node.
const AUTOSCALER_ANNOTATIONS: [(&str, &str); 2] = [
    ("karpenter.sh/do-not-disrupt", "true"),
    ("cluster-autoscaler.kubernetes.io/safe-to-evict", "false"),
];

/// A server's pod and PVC, and what is known about its volume.
#[derive(Default)]
pub struct Server {
    pub pod: Pod,
    pub claim: PersistentVolumeClaim,
    /// The hostname label of the only node that can use the server's volume, if the volume is
    /// node-local.
    pub hostname: Option<String>,
    /// The name of the Node that has this hostname label, if it exists.
    pub volume_node: Option<String>,
    /// The name of the volume's folder on the node. Empty unless the operator provisioned the
    /// volume.
    pub folder: String,
    /// The server's own report about its disk. A ready server is not asked while the cluster has a
    /// leader.
    pub disk: Option<Disk>,
}

impl Server {
    pub fn is_running(&self) -> bool {
        let phase = self
            .pod
            .status
            .as_ref()
            .and_then(|status| status.phase.as_deref());
        phase == Some("Running") && self.pod.metadata.deletion_timestamp.is_none()
    }

    /// Returns true if the server has reported this state for its data directory.
    pub fn has_disk_state(&self, state: State) -> bool {
        self.disk.as_ref().is_some_and(|disk| disk.state == state)
    }

    /// Returns the node that the server runs on, or else the node that has its volume or was
    /// selected for it.
    pub fn node(&self) -> Option<&str> {
        node_of(&self.pod)
            .or(self.volume_node.as_deref())
            .or_else(|| selected_node(&self.claim))
    }

    /// Returns true if the server's PVC restricts it to one node.
    pub fn is_tied(&self) -> bool {
        self.hostname.is_some() || !is_bound(&self.claim) && selected_node(&self.claim).is_some()
    }

    /// Returns true if the server already has a node, either through its pod or through its PVC.
    pub fn is_placed(&self) -> bool {
        self.is_tied() || node_of(&self.pod).is_some()
    }

    /// Returns true if the server's volume may hold data that the cluster needs.
    fn has_data(&self, members: &Members) -> bool {
        let is_unknown = members.voters.is_empty();
        let is_member = members.contains(&self.pod.name_any());
        is_bound(&self.claim) && (is_unknown || is_member || is_ready(&self.pod))
    }
}

/// Returns the initial membership of a new cluster. Its only voter is the first server that has
/// answered the operator's request to describe its disk. An answer shows that the server runs,
/// whereas a server that is merely scheduled may never start.
pub fn first_server(servers: &[Server]) -> Option<Members> {
    let first = servers.iter().find(|server| server.disk.is_some())?;
    Some(Members {
        voters: [first.pod.name_any()].into(),
        bootstrap_claim: first.claim.uid(),
        ..Members::default()
    })
}

/// The cluster's state, from which the labels and annotations of all server pods are derived.
pub struct ClusterState<'a> {
    pub members: &'a Members,
    /// True if the cluster has been created, which the ConfigMap `berth-cluster` records.
    pub is_cluster_created: bool,
    /// True if enough servers are scheduled for the leader to promote them to voters. The leader
    /// does that by itself, so there may be more voters before the operator's next round.
    pub may_grow: bool,
    pub layout: &'a Layout,
    pub rebuild: Option<&'a Lock>,
    /// The annotations in the StatefulSet's pod template. If the user has set one of the autoscaler
    /// annotations there, the operator does not override it.
    pub declared: &'a Value,
}

impl ClusterState<'_> {
    /// Returns the labels and annotations that the server's pod should have, as a merge patch for
    /// its metadata.
    pub fn metadata_patch(&self, server: &Server) -> Value {
        let first = &self.members.bootstrap_claim;
        // Let the other servers join only after the operator has recorded that the cluster exists.
        // Until then, the first server is the only member. If it has to start over, no second
        // cluster is left behind.
        let state = if self.is_cluster_created {
            Some("existing")
        } else {
            (first.is_some() && *first == server.claim.uid()).then_some("new")
        };
        let order = self.rebuild.and_then(|lock| lock.order_for(server));
        let mut annotations = json!({CLUSTER_STATE: order.as_deref().or(state)});
        let has_sole_voter = self.members.voters.len() == 1;
        let is_pinned = has_sole_voter && self.members.voters.contains(&server.pod.name_any());
        for (key, value) in AUTOSCALER_ANNOTATIONS {
            if self.declared[key].is_null() {
                annotations[key] = json!(is_pinned.then_some(value));
            }
        }
        let replica = self
            .layout
            .replicas
            .iter()
            .find(|replica| replica.name == server.pod.name_any());
        let label = if replica.is_some_and(|replica| self.layout.must_stay(replica)) {
            Some("holds-vote")
        } else {
            (has_sole_voter && !self.may_grow).then_some("true")
        };
        json!({"annotations": annotations, "labels": {NO_REDUNDANCY: label}})
    }
}

/// Finds a server without data that occupies the node on which another server's data is stored.
///
/// This can happen if there are fewer nodes than servers. While a server's pod is being recreated,
/// the scheduler may give its node to another server. The server with the data could then never run
/// again.
pub fn intruder<'a>(servers: &'a [Server], members: &Members) -> Option<&'a Server> {
    let owners = servers.iter().filter(|server| server.has_data(members));
    let taken = Vec::from_iter(owners.filter_map(Server::node));
    let mut empty = servers.iter().filter(|server| !server.has_data(members));
    empty.find(|server| server.node().is_some_and(|node| taken.contains(&node)))
}

/// Finds a running non-voter that should give up its node to a voter. There is one only if a voter
/// is waiting for a node, and its volume can be used on any node.
pub fn in_a_voters_way<'a>(servers: &'a [Server], members: &Members) -> Option<&'a Server> {
    let (voters, others): (Vec<_>, Vec<_>) = servers
        .iter()
        .partition(|server| members.voters.contains(&server.pod.name_any()));
    let is_awaited = voters
        .iter()
        .any(|voter| is_bound(&voter.claim) && !voter.is_placed());
    others
        .into_iter()
        .find(|server| is_awaited && server.is_running())
}

#[cfg(test)]
mod tests;
