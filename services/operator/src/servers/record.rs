//! Reads and writes the ConfigMap `berth-members`, which records which servers are raft members.
//! This keeps the membership available while no server is reachable. The chart's admission policy
//! also reads it.

use std::collections::{BTreeMap, BTreeSet};

use berth_proto::v1::Member;
use k8s_openapi::api::core::v1::{ConfigMap, Node};
use kube::ResourceExt;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::apis::{Apis, save, value};
use super::nodes;
use super::placement::Placements;
use crate::failure::Failure;

const CONFIG_MAP: &str = "berth-members";

/// The recorded raft membership, with each member identified by its pod's name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    pub voters: BTreeSet<String>,
    pub learners: BTreeSet<String>,
    /// The uid of the PVC on which the cluster is to be created. `None` once a leader has answered.
    pub bootstrap_claim: Option<String>,
    /// Maps each member to the machine and volume that it had when it was last in contact with the
    /// leader.
    pub hosts: BTreeMap<String, Host>,
    /// The uids of the PVCs to delete as soon as their servers are no longer raft members.
    pub retiring: BTreeSet<String>,
    /// The servers that are being moved to a specific node and data folder.
    pub placements: Placements,
}

/// The machine and volume on which a server runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Host {
    pub node: String,
    pub node_uid: Option<String>,
    pub machine: String,
    pub addresses: Vec<String>,
    pub claim_uid: Option<String>,
    /// The name of the volume's folder. Empty unless the operator provisioned the volume.
    pub folder: String,
    /// True if the volume is on the machine's own disk, and so is lost with the machine.
    pub is_local: bool,
}

impl Host {
    /// Returns true if `node` is this host's Node, or is the same machine after registering again.
    pub fn matches(&self, node: &Node) -> bool {
        node.metadata.name.as_ref() == Some(&self.node)
            && (node.uid() == self.node_uid || nodes::machine(node) == self.machine)
    }
}

/// Returns the StatefulSet ordinal in a server's name, such as 2 for "berth-2".
pub fn ordinal(name: &str) -> Option<usize> {
    name.strip_prefix("berth-")?.parse().ok()
}

/// Returns the smallest replica count at which the StatefulSet runs all the named servers.
pub fn replicas_for<'a>(names: impl Iterator<Item = &'a String>) -> usize {
    names.filter_map(|name| ordinal(name)).max().unwrap_or(0) + 1
}

impl Members {
    /// Builds the membership from the leader's member list. Members without a name are skipped.
    /// They were listed when the cluster was created but never started, so they need no pod.
    pub fn from_member_list(members: &[Member]) -> Self {
        let names = |role: &str| {
            let found = members
                .iter()
                .filter(|member| member.role == role && !member.name.is_empty());
            found.map(|member| member.name.clone()).collect()
        };
        Self {
            voters: names("voter"),
            learners: names("learner"),
            ..Self::default()
        }
    }

    pub fn contains(&self, name: &str) -> bool {
        self.voters.contains(name) || self.learners.contains(name)
    }

    /// Returns the smallest replica count at which the StatefulSet runs every member and every
    /// server that is being moved.
    pub fn min_replicas(&self) -> usize {
        replicas_for(
            self.voters
                .union(&self.learners)
                .chain(self.placements.keys()),
        )
    }
}

/// The ConfigMap `berth-members`, as it was read from Kubernetes.
pub struct Record(ConfigMap);

impl Record {
    pub async fn read(apis: &Apis) -> Result<Self, Failure> {
        apis.map(CONFIG_MAP).await.map(Self)
    }

    pub fn members(&self) -> Members {
        let words = |key: &str| value(&self.0, key).split_whitespace().map(str::to_owned);
        // The ConfigMap stores its own uid in its data. If the two differ, a backup tool may have
        // copied it from another cluster. Ignore the recorded hosts in that case, because they
        // would be that cluster's nodes, which are still running.
        let is_original = words("uid").next() == self.0.uid();
        let hosts = serde_json::from_str(value(&self.0, "hosts"))
            .ok()
            .filter(|_| is_original);
        Members {
            voters: words("voters").collect(),
            learners: words("learners").collect(),
            bootstrap_claim: words("bootstrapClaim").next(),
            hosts: hosts.unwrap_or_default(),
            retiring: words("retiring").collect(),
            placements: serde_json::from_str(value(&self.0, "placements")).unwrap_or_default(),
        }
    }

    /// Saves `members`. Fails if the ConfigMap has changed since it was read, so two operators can
    /// never choose different servers to create the cluster.
    pub async fn write(self, apis: &Apis, members: &Members) -> Result<(), Failure> {
        let joined = |names: &BTreeSet<String>| Vec::from_iter(names.iter().cloned()).join(" ");
        let data = [
            ("voters", joined(&members.voters)),
            ("learners", joined(&members.learners)),
            ("minReplicas", members.min_replicas().to_string()),
            (
                "bootstrapClaim",
                members.bootstrap_claim.clone().unwrap_or_default(),
            ),
            ("hosts", json!(members.hosts).to_string()),
            ("retiring", joined(&members.retiring)),
            ("placements", json!(members.placements).to_string()),
            ("uid", self.0.uid().unwrap_or_default()),
        ];
        let mut map = self.0;
        map.data = Some(data.map(|(key, value)| (key.to_owned(), value)).into());
        save(&apis.maps, CONFIG_MAP, map).await.map(drop)
    }
}
