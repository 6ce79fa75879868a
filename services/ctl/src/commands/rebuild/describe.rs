//! Converts Kubernetes' objects into the planner's description of the cluster. This module does no
//! I/O.

#[cfg(test)]
mod tests;

use berth_conventions::installation::OWNED_LABEL;
use berth_conventions::rebuild::{COPY, CURRENT, HOLDER, LOCK, OPERATOR, PROGRESS};
use berth_disks::Lineage;
use berth_disks::published::{
    CONFIG_MAP, FOLDERS, Location, MEMBERS, RECORD, UNDECIDED, recorded_cluster,
};
use berth_proto::v1::LedgerCopy;
use berthctl_planner::{
    self as planner, BackupStore, Backups, ClaimRef, Cluster, Lock, Progress, Record,
};
use k8s_openapi::ByteString;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{
    ConfigMap, Container, PersistentVolume, PersistentVolumeClaim, Pod, PodSpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use prost::Message;

use crate::kubernetes::node::{HOSTNAME_LABEL, Node};
use crate::kubernetes::pod;
use berthctl_common::error::Error;
use berthctl_common::kubernetes::states::{ReclaimPolicy, VolumePhase};
use berthctl_common::variant;

/// The ConfigMap that stops servers with empty volumes from creating a cluster.
pub const BEGUN: &str = "berth-cluster";
/// kubectl's selector for the helper pods of all releases.
pub const HELPERS: &str = "--selector=berth.io/task=rebuild";
/// The annotation on a volume that berthctl has retained, because somebody was deleting its PVC.
pub const RESCUED: &str = "berth.io/rescued";

/// The objects that a restore or recovery reads.
#[derive(Default)]
pub struct Objects {
    pub stateful_set: StatefulSet,
    pub pods: Vec<Pod>,
    pub helpers: Vec<Pod>,
    pub claims: Vec<PersistentVolumeClaim>,
    pub volumes: Vec<PersistentVolume>,
    pub maps: Vec<ConfigMap>,
}

impl Objects {
    fn map(&self, name: &str) -> Option<&ConfigMap> {
        let mut maps = self.maps.iter();
        maps.find(|map| map.metadata.name.as_deref() == Some(name))
    }

    /// Returns the value of a ConfigMap's key, or `None` if the ConfigMap or the key is missing.
    pub fn value(&self, map: &str, key: &str) -> Option<&str> {
        Some(self.map(map)?.data.as_ref()?.get(key)?)
    }

    /// Returns the description of the operator's newest copy of the claims and settings.
    pub fn copy(&self) -> Option<&ByteString> {
        self.map(COPY)?.binary_data.as_ref()?.get(CURRENT)
    }

    /// Returns the spec of the servers' pods, and its container that runs `berthd`.
    pub fn server(&self) -> Result<(&PodSpec, &Container), Error> {
        let set = self.stateful_set.spec.as_ref();
        let spec = set.and_then(|set| set.template.spec.as_ref());
        let container = spec.and_then(|spec| {
            let mut containers = spec.containers.iter();
            containers.find(|container| container.name == "berthd")
        });
        spec.zip(container).ok_or_else(|| {
            Error::with_remedy(
                "the StatefulSet berth has no container berthd",
                "restore its pod template with `helm upgrade`, and run this command again",
            )
        })
    }
}

pub fn cluster(objects: &Objects, nodes: &[Node], now_s: u64) -> Result<Cluster, Error> {
    let set = &objects.stateful_set;
    let namespace = set.metadata.namespace.clone().unwrap_or_default();
    let (spec, container) = objects.server()?;
    // The API server fills in a missing replica count, so it is absent only in a broken object.
    let size = set.spec.as_ref().and_then(|spec| spec.replicas);
    let copy = objects.copy();
    let position = copy.and_then(|bytes| LedgerCopy::decode(&bytes.0[..]).ok()?.position);
    let recorded = objects.value(MEMBERS, RECORD).and_then(recorded_cluster);
    let undecided = objects.value(CONFIG_MAP, UNDECIDED).unwrap_or_default();
    Ok(Cluster {
        now_s,
        size: size.unwrap_or_default().unsigned_abs().into(),
        record: record(set)?,
        lock: lock(objects),
        nodes: nodes.iter().map(node).collect(),
        pods: objects.pods.iter().map(describe_pod).collect(),
        helpers: objects.helpers.iter().map(describe_pod).collect(),
        claims: objects.claims.iter().map(claim).collect(),
        volumes: objects.volumes.iter().map(volume).collect(),
        has_begun: objects.map(BEGUN).is_some(),
        backups: backups(spec, container),
        has_copy: copy.is_some(),
        copy_folder: variable(container, "BERTH_COPY_DIR"),
        lineage: planner::lineage(position.map(Lineage::from), recorded),
        folders: folders(objects, &namespace)?,
        undecided: undecided.split_whitespace().map(str::to_owned).collect(),
        namespace,
    })
}

/// Parses the StatefulSet's progress annotation. An unreadable annotation is an error, because it
/// may be the only record of which volume has the data.
pub fn record(set: &StatefulSet) -> Result<Option<Record>, Error> {
    let annotations = set.metadata.annotations.as_ref();
    let Some(text) = annotations.and_then(|annotations| annotations.get(PROGRESS)) else {
        return Ok(None);
    };
    serde_json::from_str(text).map(Some).map_err(|error| {
        Error::with_remedy(
            format!("cannot parse the annotation {PROGRESS} of the StatefulSet berth: {error}"),
            format!(
                "if a newer berthctl was interrupted, run that one again. Otherwise, remove the annotation with `kubectl \
                 --namespace {} annotate statefulset berth {PROGRESS}-`",
                set.metadata.namespace.as_deref().unwrap_or_default()
            ),
        )
    })
}

/// Parses the operator's list of folders. The key is missing until the operator has published one.
/// An unreadable list is an error, because a recovery without it could miss the newest data.
fn folders(objects: &Objects, namespace: &str) -> Result<Vec<Location>, Error> {
    let text = objects.value(CONFIG_MAP, FOLDERS).unwrap_or("[]");
    serde_json::from_str(text).map_err(|error| {
        Error::with_remedy(
            format!("cannot parse the key {FOLDERS} of the ConfigMap {CONFIG_MAP}: {error}"),
            format!(
                "use the berthctl of the operator's release. If somebody has edited the key, remove it with `kubectl \
                 --namespace {namespace} edit configmap {CONFIG_MAP}`"
            ),
        )
    })
}

fn has_label(metadata: &ObjectMeta, key: &str, value: &str) -> bool {
    let labels = metadata.labels.as_ref();
    labels.is_some_and(|labels| labels.get(key).is_some_and(|found| found == value))
}

fn lock(objects: &Objects) -> Lock {
    match objects.map(LOCK) {
        None => Lock::Free,
        Some(_) if objects.value(LOCK, HOLDER) == Some(OPERATOR) => Lock::Operator,
        Some(map) if has_label(&map.metadata, OWNED_LABEL, "true") => Lock::Berthctl,
        Some(_) => Lock::Unlabelled,
    }
}

fn variable(container: &Container, name: &str) -> Option<String> {
    let mut variables = container.env.iter().flatten();
    let variable = variables.find(|variable| variable.name == name)?;
    variable.value.clone()
}

fn backups(spec: &PodSpec, container: &Container) -> Option<Backups> {
    let location = variable(container, "BERTH_BACKUP_TO")?;
    let mut volumes = spec.volumes.iter().flatten();
    let mut mounts = container.volume_mounts.iter().flatten();
    let store = if volumes.any(|volume| volume.name == "backups" && volume.host_path.is_some()) {
        BackupStore::Nodes
    } else if mounts.any(|mount| mount.name == "data" && mount.mount_path == location) {
        BackupStore::Volumes
    } else {
        BackupStore::Shared
    };
    Some(Backups { location, store })
}

fn node(node: &Node) -> planner::Node {
    planner::Node {
        name: node.name.clone(),
        hostname: node.hostname.clone(),
        is_reachable: node.is_reachable,
        is_cordoned: node.is_cordoned,
    }
}

fn describe_pod(pod: &Pod) -> planner::Pod {
    planner::Pod {
        name: pod::name(pod).to_owned(),
        node: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()),
        is_deleting: pod.metadata.deletion_timestamp.is_some(),
        has_started: pod::berthd_status(pod).is_some_and(|status| status.started == Some(true)),
        is_ready: pod::is_ready(pod),
        is_unschedulable: pod::is_unschedulable(pod),
        obstacle: pod::obstacle(pod),
    }
}

fn claim(claim: &PersistentVolumeClaim) -> planner::Claim {
    let metadata = &claim.metadata;
    // The StatefulSet of every release copies its selector's labels to the PVCs that it creates.
    let is_of_stateful_set = has_label(metadata, "app.kubernetes.io/name", "berth")
        && has_label(metadata, "app.kubernetes.io/component", "server");
    let spec = claim.spec.as_ref();
    planner::Claim {
        name: metadata.name.clone().unwrap_or_default(),
        uid: metadata.uid.clone().unwrap_or_default(),
        volume: spec.and_then(|spec| spec.volume_name.clone()),
        is_deleting: metadata.deletion_timestamp.is_some(),
        is_labelled: is_of_stateful_set || has_label(metadata, OWNED_LABEL, "true"),
    }
}

fn volume(volume: &PersistentVolume) -> planner::Volume {
    let spec = volume.spec.clone().unwrap_or_default();
    let reference = spec.claim_ref.unwrap_or_default();
    let required = spec.node_affinity.and_then(|affinity| affinity.required);
    let terms = required.unwrap_or_default().node_selector_terms.into_iter();
    let mut expressions = terms.flat_map(|term| term.match_expressions).flatten();
    let by_host = expressions.find(|expression| expression.key == HOSTNAME_LABEL);
    let status = volume.status.as_ref();
    let phase = status.and_then(|status| status.phase.as_deref());
    let policy = spec.persistent_volume_reclaim_policy.as_deref();
    let annotations = volume.metadata.annotations.as_ref();
    planner::Volume {
        name: volume.metadata.name.clone().unwrap_or_default(),
        claim: ClaimRef {
            namespace: reference.namespace.unwrap_or_default(),
            name: reference.name.unwrap_or_default(),
            uid: reference.uid,
        },
        is_bound: phase.and_then(variant::<VolumePhase>) == Some(VolumePhase::Bound),
        is_retained: policy.and_then(variant::<ReclaimPolicy>) == Some(ReclaimPolicy::Retain),
        is_rescued: annotations.is_some_and(|annotations| annotations.contains_key(RESCUED)),
        hostname: by_host.and_then(|expression| expression.values?.into_iter().next()),
    }
}

/// Returns true if a server has used the volume, or if an interrupted run has chosen it.
pub fn is_needed(found: &PersistentVolume, record: Option<&Record>) -> bool {
    let volume = volume(found);
    let survivor = record.and_then(|record| match &record.progress {
        Progress::Stopped { survivor, .. } => survivor.as_ref(),
        Progress::Starting => None,
    });
    volume.server().is_some() || survivor == Some(&volume.name)
}
