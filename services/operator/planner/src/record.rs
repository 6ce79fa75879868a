//! Defines what the operator stores in Kubernetes about the servers. The types are stored as JSON,
//! so their fields must not be renamed.

use std::collections::{BTreeMap, BTreeSet};

use berth_disks::Summary;
use serde::{Deserialize, Serialize};

/// The names of all servers that the StatefulSet can have, in the order of their ordinals.
pub const SERVERS: [&str; 3] = ["berth-0", "berth-1", "berth-2"];

/// The last known state of the raft cluster. The record tells the planner on which nodes to expect
/// the servers' data. It does not prove that the data still exist; only a report from the disk
/// does.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Record {
    /// A number that grows with each change of the record. Nodes remember the record with the
    /// highest number, so that a restore of etcd cannot erase it.
    pub version: u64,
    /// The newest cluster and its membership. No server starts on the data of a cluster that this
    /// one replaces. During a rebuild, the list of voters is empty until the new cluster has a
    /// leader.
    pub cluster: Option<Summary>,
    pub voters: BTreeSet<String>,
    pub learners: BTreeSet<String>,
    /// Maps each member to the node and volume that it had when it last worked.
    pub hosts: BTreeMap<String, Host>,
    /// True if the record came from a backup or from a node, and no leader has confirmed it since.
    /// Kubernetes may then have forgotten Nodes, so a missing Node does not prove a loss of data.
    pub is_unconfirmed: bool,
    /// The uid of the PVC on which a new cluster is to be created.
    pub bootstrap_claim: Option<String>,
    /// The uids of the PVCs to delete as soon as their servers are no longer raft members. Such a
    /// server can then join again with an empty volume. If an administrator has removed a member,
    /// its PVC is not listed here, so that server stays out of the cluster.
    pub retiring: BTreeSet<String>,
    /// A node from which a new server could not join. New volumes go to other nodes if possible.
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

    /// Compares the record that a node has stored (`memory`) with the one in Kubernetes
    /// (`published`). If `memory` is newer, it is returned, and the node must report it to the
    /// operator. Otherwise `memory` is overwritten with `published`.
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
