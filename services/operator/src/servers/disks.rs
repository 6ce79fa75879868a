//! Collects the servers' and nodes' reports about the Berth data on their disks, and publishes the
//! result for berthctl.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use berth_client::Client;
use berth_conventions::rebuild::CURRENT;
use berth_disks::published::{CONFIG_MAP, DECIDED, FOLDERS, Location, UNDECIDED, WAITING};
use berth_disks::{Candidate, Disk, Folder, Lineage, Plan, State, Summary, choose};
use berth_proto::v1::ListMembersResponse;
use futures::future;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::ResourceExt;
use serde_json::json;

use super::apis::{Apis, save, value};
use super::copy::Manifest;
use super::folder_search::Folders;
use super::is_ready;
use super::snapshot::Snapshot;
use crate::failure::Failure;

/// The timeout for asking a server about its disk.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// The most data folders to publish. The number is limited because berthctl starts a pod for each
/// of them.
const PUBLISHED_MAX: usize = 12;

/// A folder with server data on one node.
#[derive(Clone, Debug, Default)]
pub struct DataFolder {
    pub node: String,
    /// The folder's name and summary. The name is empty if another StorageClass provides the
    /// volume.
    pub folder: Folder,
    /// The name of the server whose PVC is bound to this folder, if there is one.
    pub server: Option<String>,
    /// Set if the folder holds a ledger other than the running cluster's, and then identifies that
    /// ledger. Such a ledger is from an earlier installation, or from a cluster that replaced the
    /// running one in a recovery.
    pub other_ledger: Option<String>,
}

/// All server data that the operator has found on the nodes in one round.
#[derive(Default)]
pub struct Inventory {
    pub data: Vec<DataFolder>,
    /// Identifies the current installation, according to the copy of the ledger in Kubernetes.
    /// `None` if there is no such copy.
    pub lineage: Option<Lineage>,
    /// True if the operator can ask the nodes for their folders. It is false if the operator's RBAC
    /// role comes from an earlier Helm chart, which lacks the permission.
    pub is_surveyed: bool,
    /// The names of PersistentVolumes that earlier servers left behind, and that other
    /// StorageClasses provide. The operator does not know their contents, because only a pod that
    /// mounts them could read them. The list is filled only before a cluster has been created.
    pub retained_volumes: Vec<String>,
    pub published: ConfigMap,
}

/// Asks the running servers about their disks, and stores the answers in `snapshot`. While the
/// cluster has a leader, servers with a ready pod are skipped, because they are known to be working
/// members.
pub async fn ask_servers(berth: &Client, snapshot: &mut Snapshot, has_leader: bool) {
    let clients = berth.within(ANSWER_WITHIN).each();
    let asked = snapshot
        .servers
        .iter_mut()
        .filter(|server| server.is_running() && !(has_leader && is_ready(&server.pod)));
    future::join_all(asked.map(async |server| {
        let name = server.pod.name_any();
        let (_, client) = clients.get(super::record::ordinal(&name)?)?;
        let answer = client.get_disk(Default::default()).await.ok()?;
        let disk: Disk = serde_json::from_str(&answer.json).ok()?;
        // Check that the answer comes from the expected pod. After etcd is restored from a backup,
        // another pod with the same name may still be running without Kubernetes knowing about it.
        let is_this_pod =
            disk.server == name && (disk.own.name.is_empty() || disk.own.name == server.folder);
        server.disk = is_this_pod.then_some(disk);
        Some(())
    }))
    .await;
}

/// Builds one list of all data folders, with the most recently changed first. `folders` holds what
/// each node has reported. If a server on a node has also described its disk, that description is
/// used instead, because it is more recent.
pub fn gather(snapshot: &Snapshot, mut folders: Folders) -> Vec<DataFolder> {
    let mut mounts = BTreeMap::new();
    for server in &snapshot.servers {
        let Some(node) = snapshot.node_for(server).map(ResourceExt::name_any) else {
            continue;
        };
        mounts.insert((node.clone(), server.folder.clone()), server.pod.name_any());
        if let Some(disk) = &server.disk {
            let own = (disk.state != State::Empty).then(|| Folder {
                name: server.folder.clone(),
                summary: disk.own.summary.clone(),
            });
            folders.insert(node, disk.others.iter().cloned().chain(own).collect());
        }
    }
    folders.retain(|name, _| snapshot.node_named(name).is_some());
    let mut all = Vec::new();
    for (node, found) in folders {
        all.extend(found.into_iter().map(|folder| DataFolder {
            server: mounts.get(&(node.clone(), folder.name.clone())).cloned(),
            node: node.clone(),
            folder,
            other_ledger: None,
        }));
    }
    all.sort_by_key(|data| Reverse(data.folder.summary.as_ref().map(|own| own.changed_wall_ms)));
    all
}

impl DataFolder {
    fn label(&self) -> String {
        match &self.server {
            Some(server) => format!("the server {server}"),
            None => format!("the folder {} on node {}", self.folder.name, self.node),
        }
    }

    /// Checks whether this folder holds a ledger other than the running cluster's, which an
    /// administrator must be told about. If so, returns that ledger's identifier. `running`
    /// describes the running cluster, and is `None` if no cluster has been created yet.
    fn other_ledger(&self, running: Option<&Summary>) -> Option<String> {
        let Some(own) = &self.folder.summary else {
            return (running.is_none() && self.server.is_none()).then(|| self.folder.name.clone());
        };
        let is_other = running.map_or(self.server.is_none(), |running| {
            own.supersedes(running)
                || !own.is_related_to(running) && own.founded_wall_ms < running.founded_wall_ms
        });
        is_other.then(|| ledger_id(own))
    }
}

fn ledger_id(summary: &Summary) -> String {
    format!("{}/{}", summary.cluster_id, summary.founded_wall_ms)
}

impl Inventory {
    pub async fn read(
        apis: &Apis,
        snapshot: &Snapshot,
        folders: Option<Folders>,
    ) -> Result<Self, Failure> {
        let copy = Manifest::read(apis).await?.copy(CURRENT);
        Ok(Self {
            is_surveyed: folders.is_some(),
            data: gather(snapshot, folders.unwrap_or_default()),
            lineage: copy.and_then(|copy| copy.position).map(Lineage::from),
            retained_volumes: Vec::new(),
            published: apis.map(CONFIG_MAP).await?,
        })
    }

    /// Marks the folders that hold a ledger other than the running cluster's. `list` is the
    /// leader's member list.
    ///
    /// The running cluster is identified by the copy of its ledger in Kubernetes. So nothing is
    /// marked unless that copy has the same cluster id as `list`, or no cluster has been created
    /// yet.
    pub fn mark_other_ledgers(&mut self, list: Option<&ListMembersResponse>, has_begun: bool) {
        let running = self
            .lineage
            .as_ref()
            .zip(list)
            .filter(|(copy, list)| copy.summary.cluster_id == list.cluster_id)
            .map(|(copy, list)| Summary {
                revision: list.revision,
                ..copy.summary.clone()
            });
        if running.is_some() || !has_begun {
            for data in &mut self.data {
                data.other_ledger = data.other_ledger(running.as_ref());
            }
        }
    }

    fn is_decided(&self, ledger_id: &str) -> bool {
        value(&self.published, DECIDED)
            .split_whitespace()
            .any(|decided| decided == ledger_id)
    }

    /// Returns the other ledgers on disk that no administrator has decided about yet. Each entry
    /// has the ledger's identifier and a description.
    fn undecided(&self) -> Vec<(&str, String)> {
        let mut all = Vec::new();
        for data in self
            .data
            .iter()
            .filter(|data| !self.is_decided(&data.folder.name))
        {
            let content = data
                .folder
                .summary
                .as_ref()
                .map_or("data".to_owned(), Summary::to_string);
            all.extend(
                data.other_ledger
                    .as_deref()
                    .map(|word| (word, format!("{} has {content}", data.label()))),
            );
        }
        for name in &self.retained_volumes {
            all.push((name, format!("the PersistentVolume {name} was a server's")));
        }
        all.retain(|(word, _)| !self.is_decided(word));
        all
    }

    /// If another ledger was found on disk, returns a message for the administrator. It asks
    /// whether to continue with that ledger or to dismiss it.
    pub fn other_ledger(&self) -> Option<String> {
        let (_, found) = self.undecided().into_iter().next()?;
        Some(format!(
            "another ledger of Berth exists, and may hold static addresses: {found}. To continue with it, run \
             `kubectl berth recover --other-ledger continue`; to go on without it, run `kubectl berth recover --other-ledger dismiss`"
        ))
    }

    /// Chooses the data to restore the cluster from. Returns the plan, and the folders that its
    /// indexes refer to. `obstacle` returns the reason if the caller cannot use a folder.
    pub fn choose(
        &self,
        obstacle: impl Fn(&DataFolder, &Summary) -> Option<&'static str>,
    ) -> (Plan, Vec<&DataFolder>) {
        let mut candidates = Vec::new();
        let mut described = Vec::new();
        for data in &self.data {
            if let Some(summary) = &data.folder.summary
                && (data.server.is_some() || !self.is_decided(&ledger_id(summary)))
            {
                candidates.push(Candidate {
                    obstacle: obstacle(data, summary).map(str::to_owned),
                    ..Candidate::data(data.label(), summary)
                });
                described.push(data);
            }
        }
        (choose(&candidates, self.lineage.as_ref()), described)
    }

    /// Writes the data folders that were found to the ConfigMap `berth-disks`. If the cluster has
    /// no leader, `waiting` explains why.
    ///
    /// While there is a leader, the folders that running servers use are omitted, because their
    /// contents change constantly.
    pub async fn publish(
        &self,
        apis: &Apis,
        has_leader: bool,
        waiting: Option<String>,
    ) -> Result<(), Failure> {
        let mut shown = Vec::from_iter(self.data.iter().filter(|data| {
            !data.folder.name.is_empty()
                && (!has_leader || data.server.is_none() || data.other_ledger.is_some())
        }));
        shown.sort_by_key(|data| data.other_ledger.is_none());
        let parent = apis.volumes_folder.clone().unwrap_or_default();
        let locations = shown.into_iter().take(PUBLISHED_MAX).map(|data| Location {
            node: data.node.clone(),
            path: parent
                .join(&data.folder.name)
                .to_string_lossy()
                .into_owned(),
            summary: data.folder.summary.clone(),
            is_other_ledger: data.other_ledger.is_some(),
        });
        let words = BTreeSet::from_iter(self.undecided().into_iter().map(|(word, _)| word));
        let mut map = self.published.clone();
        map.data.get_or_insert_default().extend([
            (
                FOLDERS.to_owned(),
                json!(Vec::from_iter(locations)).to_string(),
            ),
            (UNDECIDED.to_owned(), Vec::from_iter(words).join(" ")),
            (WAITING.to_owned(), waiting.unwrap_or_default()),
        ]);
        if self.is_surveyed && map != self.published {
            save(&apis.maps, CONFIG_MAP, map).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::servers::fixtures::{folder, snapshot};

    /// Promise: an earlier ledger is named before and after a new cluster has begun, until a person has decided. Control: the running
    /// cluster's own retired folder is not.
    #[test]
    fn an_earlier_ledger_needs_a_decision() {
        let leader = ListMembersResponse {
            cluster_id: "first".into(),
            revision: 9,
            ..ListMembersResponse::default()
        };
        let is_named = |founded_wall_ms, list: Option<_>, decided: &str| {
            let mut found = folder(10, &[10], 5);
            found.summary.as_mut().expect("data").founded_wall_ms = founded_wall_ms;
            let mut inventory = snapshot(Vec::new(), &[found]).inventory;
            inventory.published.data = Some([(DECIDED.to_owned(), decided.to_owned())].into());
            inventory.mark_other_ledgers(list, list.is_some());
            inventory.other_ledger().is_some()
        };
        for list in [None, Some(&leader)] {
            assert!(is_named(3, list, "first/2"));
            assert!(!is_named(3, list, "first/2 first/3"));
        }
        assert!(!is_named(5, Some(&leader), ""));
    }
}
