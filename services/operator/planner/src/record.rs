//! Defines what the operator stores in Kubernetes about the servers. The types are stored as JSON,
//! so their fields must not be renamed.

use std::collections::{BTreeMap, BTreeSet};

use berth_disks::Summary;
use serde::{Deserialize, Serialize};

/// The names of all servers that the StatefulSet can have, in the order of their ordinals.
pub const SERVERS: [&str; 3] = ["berth-0", "berth-1", "berth-2"];

/// The last known state of the raft cluster. The record tells the planner which nodes should hold
/// the servers' data. Only a report about the disk itself can prove that the data is still there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Record {
    /// A number that grows with each change to the record. Each node keeps a copy of the highest
    /// version that it has seen. So the latest record survives even if etcd is restored from a
    /// backup.
    pub version: u64,
    /// The newest raft cluster and its members. Servers refuse to start on the data of the older
    /// clusters that it replaces. During a rebuild, this summary lists no voters until the new
    /// cluster has a leader.
    pub cluster: Option<Summary>,
    pub voters: BTreeSet<String>,
    pub learners: BTreeSet<String>,
    /// Maps each member's name to the node and volume on which that member was last seen working.
    pub hosts: BTreeMap<String, Host>,
    /// True if the record came from a backup or from a node's copy, and no leader has confirmed it
    /// since. In that case a Node object can be missing only because etcd was restored. So a
    /// missing Node does not prove that the data on its disk is lost.
    pub is_unconfirmed: bool,
    /// The uid of the PVC on which a new cluster is to be created.
    pub bootstrap_claim: Option<String>,
    /// The uids of the PVCs that the operator will delete. Each PVC is deleted once its server has
    /// left the raft cluster, so that the server can rejoin with an empty volume.
    ///
    /// If an administrator removes a member, that member's PVC is not listed here. The server keeps
    /// its PVC, and so stays out of the cluster.
    pub retiring: BTreeSet<String>,
    /// A node on which a new server failed to join the cluster. New volumes go to other nodes if
    /// possible.
    pub avoided_node: Option<String>,
}

/// The node and volume on which a server runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Host {
    pub node: String,
    pub addresses: Vec<String>,
    pub claim_uid: Option<String>,
    /// The name of the volume's folder. Empty unless the operator provisioned the volume.
    pub folder: String,
}

/// The operator's order to rebuild the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Order {
    /// The id of the new cluster.
    pub cluster: String,
    pub copy_revision: u64,
    /// The node and volume of the server that creates the new cluster. An order is never passed on
    /// to another volume, so two volumes never create clusters with the same id.
    pub builder: Host,
    /// The id of the cluster that is replaced.
    pub replaces: String,
}

/// Returns the StatefulSet ordinal in a server's name, such as 2 for "berth-2".
pub fn ordinal(name: &str) -> Option<usize> {
    name.strip_prefix("berth-")?.parse().ok()
}

/// Returns the smallest replica count at which the StatefulSet runs all the named servers.
pub fn replicas_for<'a>(names: impl Iterator<Item = &'a str>) -> usize {
    names.filter_map(ordinal).max().unwrap_or(0) + 1
}

impl Record {
    pub fn has_member(&self, name: &str) -> bool {
        self.voters.contains(name) || self.learners.contains(name)
    }

    /// Returns the smallest replica count at which the StatefulSet runs every member.
    pub fn min_replicas(&self) -> usize {
        replicas_for(self.voters.union(&self.learners).map(String::as_str))
    }

    /// Compares a node's own copy of the record (`memory`) with the record in Kubernetes
    /// (`published`). If `memory` is newer, this returns it, and the node must report it to the
    /// operator. Otherwise this overwrites `memory` with `published`.
    pub fn remember(memory: &mut Self, published: &Self) -> Option<Self> {
        let clusters = memory.cluster.as_ref().zip(published.cluster.as_ref());
        let knows_successor = clusters.is_some_and(|(own, other)| own.supersedes(other));
        if knows_successor || published.version < memory.version {
            return Some(memory.clone());
        }
        memory.clone_from(published);
        None
    }
}
