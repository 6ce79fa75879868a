//! Decides which server creates the cluster, how the pods are marked, and which server is in a member's way. Pure.

use berth_inventory::{Disk, State};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt;
use serde_json::{Value, json};

use super::rebuild::Lock;
use super::record::Members;
use super::volumes::{is_bound, selected_node};
use super::votes::Layout;
use super::{is_ready, node_of};

/// Set by the operator on the servers' pods: `new` on the one that creates the cluster, and then `existing` on all. It also carries
/// the order to rebuild.
const CLUSTER_STATE: &str = "berth.io/initial-cluster-state";
/// A label that the operator sets on the servers' pods while fewer than three vote. With `true`, disruption budgets and the rollout's
/// guard skip them. With `holds-vote`, a second budget refuses their eviction.
const NO_REDUNDANCY: &str = "berth.io/no-redundancy";
/// An autoscaler would delete the only data with the node. Unlike a disruption budget, these let an administrator drain it.
const PINS: [(&str, &str); 2] = [
    ("karpenter.sh/do-not-disrupt", "true"),
    ("cluster-autoscaler.kubernetes.io/safe-to-evict", "false"),
];

#[derive(Default)]
pub struct Server {
    pub pod: Pod,
    pub claim: PersistentVolumeClaim,
    /// The host name of the only node that can use its volume.
    pub hostname: Option<String>,
    /// The name of that node.
    pub volume_node: Option<String>,
    /// The name of its volume's folder. Empty unless the operator has made it.
    pub folder: String,
    /// Its own answer. A ready server is not asked beside a leader.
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

    /// Whether it has answered with this state.
    pub fn says(&self, state: State) -> bool {
        self.disk.as_ref().is_some_and(|disk| disk.state == state)
    }

    /// The node that the server runs on, or that its volume was requested for.
    pub fn node(&self) -> Option<&str> {
        node_of(&self.pod)
            .or(self.volume_node.as_deref())
            .or_else(|| selected_node(&self.claim))
    }

    /// Whether its claim keeps it from other nodes.
    pub fn is_tied(&self) -> bool {
        self.hostname.is_some() || !is_bound(&self.claim) && selected_node(&self.claim).is_some()
    }

    /// Whether its node is chosen.
    pub fn is_placed(&self) -> bool {
        self.is_tied() || node_of(&self.pod).is_some()
    }

    /// Whether its volume may hold data that the cluster needs.
    fn has_data(&self, members: &Members) -> bool {
        let is_unknown = members.voters.is_empty();
        let is_member = members.contains(&self.pod.name_any());
        is_bound(&self.claim) && (is_unknown || is_member || is_ready(&self.pod))
    }
}

/// The members of a new cluster: the first server that has said what its node has. A server that only has a node may never start.
pub fn first_server(servers: &[Server]) -> Option<Members> {
    let first = servers.iter().find(|server| server.disk.is_some())?;
    Some(Members {
        voters: [first.pod.name_any()].into(),
        bootstrap_claim: first.claim.uid(),
        ..Members::default()
    })
}

/// What the marks of all servers follow from.
pub struct ClusterState<'a> {
    pub members: &'a Members,
    /// Whether the ConfigMap berth-cluster exists.
    pub has_begun: bool,
    /// Whether enough servers have a node for the leader to promote them, which may come before the next round.
    pub may_grow: bool,
    pub layout: &'a Layout,
    pub rebuild: Option<&'a Lock>,
    /// The annotations of the pod template, which are the user's choice.
    pub declared: &'a Value,
}

impl ClusterState<'_> {
    /// The labels and annotations that the pod should have, as a merge patch of its metadata.
    pub fn marks(&self, server: &Server) -> Value {
        let first = &self.members.bootstrap_claim;
        // The others join only a cluster that has begun. Until then, the first server can start over without leaving a second cluster.
        let state = if self.has_begun {
            Some("existing")
        } else {
            (first.is_some() && *first == server.claim.uid()).then_some("new")
        };
        let order = self.rebuild.and_then(|lock| lock.order_for(server));
        let mut annotations = json!({CLUSTER_STATE: order.as_deref().or(state)});
        let has_sole_voter = self.members.voters.len() == 1;
        let is_pinned = has_sole_voter && self.members.voters.contains(&server.pod.name_any());
        for (key, value) in PINS {
            if self.declared[key].is_null() {
                annotations[key] = json!(is_pinned.then_some(value));
            }
        }
        let replica = self
            .layout
            .replicas
            .iter()
            .find(|one| one.name == server.pod.name_any());
        let label = if replica.is_some_and(|replica| self.layout.must_stay(replica)) {
            Some("holds-vote")
        } else {
            (has_sole_voter && !self.may_grow).then_some("true")
        };
        json!({"annotations": annotations, "labels": {NO_REDUNDANCY: label}})
    }
}

/// A server without data that has taken the node of a server with data. With fewer nodes than servers, the scheduler gives a
/// node away while its server's pod is re-created, and the member could never return.
pub fn intruder<'a>(servers: &'a [Server], members: &Members) -> Option<&'a Server> {
    let owners = servers.iter().filter(|server| server.has_data(members));
    let taken = Vec::from_iter(owners.filter_map(Server::node));
    let mut empty = servers.iter().filter(|server| !server.has_data(members));
    empty.find(|server| server.node().is_some_and(|node| taken.contains(&node)))
}

/// A server without a vote that has a node, while a voter whose volume could follow it there has none.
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
