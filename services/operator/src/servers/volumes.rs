//! Provisions the servers' volumes as folders on the nodes that the scheduler has chosen.
//!
//! An ordinary provisioner would cause a deadlock. Its pod would need an IP address from the
//! servers, and the servers cannot start without their volumes.

use std::path::Path;
use std::sync::Arc;

use berth_operator_planner::{self as planner, RetainedVolume, ordinal};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use kube::ResourceExt;
use kube::api::{ListParams, PostParams};
use serde_json::json;

use super::apis::{Apis, delete};
use super::nodes::{self, HOSTNAME};
use crate::failure::{Failure, with_timeout};
use crate::runner::TaskError;
use crate::terms::{Comparison, Phase};

/// The PVC annotation in which the scheduler names the node that it has selected.
const NODE: &str = "volume.kubernetes.io/selected-node";

/// Returns the name of an empty folder for this PVC. A PVC that is created again has a new uid, and
/// so gets another folder.
pub fn new_folder(claim: &PersistentVolumeClaim) -> String {
    format!("pvc-{}", claim.uid().unwrap_or_default())
}

/// Creates a PersistentVolume for `claim` that points to `folder` on `node`. This never deletes
/// data on disk.
///
/// The volume is named after the folder, so each folder has at most one volume. That keeps
/// Kubernetes from giving one folder to two pods. If the folder already has a released volume, this
/// call deletes that volume, and the next call creates the new one.
pub async fn provision(
    apis: &Apis,
    claim: &PersistentVolumeClaim,
    node: &Node,
    folder: &str,
) -> Result<(), TaskError> {
    let parent = apis.volumes_folder.as_ref().ok_or("--volumes is not set")?;
    match with_timeout(apis.volumes.get_opt(folder)).await? {
        Some(former) if is_released(&former) => delete(&apis.volumes, &former).await?,
        Some(_) => {}
        None => {
            let mut volume = volume(claim, nodes::hostname(node), parent, folder)?;
            crate::owned::mark(&mut volume);
            with_timeout(apis.volumes.create(&PostParams::default(), &volume)).await?;
        }
    }
    Ok(())
}

fn volume_name(claim: &PersistentVolumeClaim) -> Option<&String> {
    claim.spec.as_ref()?.volume_name.as_ref()
}

fn is_released(volume: &PersistentVolume) -> bool {
    volume
        .status
        .iter()
        .any(|status| Phase::of(status.phase.as_deref()) == Phase::Released)
}

/// Describes a server's PVC and its volume for the planner.
pub async fn describe(
    apis: &Apis,
    claim: &PersistentVolumeClaim,
    nodes: &[Arc<Node>],
) -> Result<planner::Claim, Failure> {
    let mut described = None;
    if let Some(name) = volume_name(claim) {
        let found = with_timeout(apis.volumes.get_opt(name)).await?;
        let volume = found.as_ref();
        let owner = volume.and_then(|own| own.spec.as_ref()?.claim_ref.as_ref()?.uid.clone());
        described = Some(planner::Volume {
            name: name.clone(),
            node: volume.and_then(|own| node_of(own, nodes)),
            folder: volume
                .and_then(|own| folder_of(own, apis))
                .unwrap_or_default(),
            is_missing: volume.is_none(),
            is_unbindable: volume.is_none() || owner.is_some() && owner != claim.uid(),
        });
    }
    Ok(planner::Claim {
        uid: claim.uid().unwrap_or_default(),
        is_deleting: claim.metadata.deletion_timestamp.is_some(),
        selected_node: claim.annotations().get(NODE).cloned(),
        volume: described,
    })
}

/// Lists the volumes that earlier servers have left, except those on deleted Nodes. A volume that
/// is bound to the PVC `berth-survivor` also counts, because `kubectl berth recover` uses that PVC
/// to read an old server's volume.
pub async fn list_retained(
    apis: &Apis,
    nodes: &[Arc<Node>],
) -> Result<Vec<RetainedVolume>, Failure> {
    let volumes = with_timeout(apis.volumes.list(&ListParams::default())).await?;
    let describe = |volume: &PersistentVolume| {
        let claim = volume.spec.as_ref()?.claim_ref.as_ref()?.name.as_ref()?;
        let was_a_servers =
            claim.strip_prefix("data-").and_then(ordinal).is_some() && is_released(volume);
        let is_retained = was_a_servers || claim == "berth-survivor";
        let node = is_retained.then(|| node_of(volume, nodes))?;
        let exists = node.is_none() || nodes.iter().any(|own| own.metadata.name == node);
        exists.then(|| RetainedVolume {
            name: volume.name_any(),
            reported_by: folder_of(volume, apis).and(node),
        })
    };
    Ok(volumes.iter().filter_map(describe).collect())
}

/// Returns the name of the only Node that can use the volume. If that Node was deleted, returns the
/// hostname from the volume's node affinity instead.
fn node_of(volume: &PersistentVolume, all: &[Arc<Node>]) -> Option<String> {
    let hostname = pinned_to(volume)?;
    let node = all.iter().find(|node| nodes::hostname(node) == hostname);
    Some(node.map_or(hostname.to_owned(), |node| node.name_any()))
}

/// Returns the hostname label of the only node that can use this volume. Returns `None` if the
/// volume is not pinned to one node, as with a network disk.
fn pinned_to(volume: &PersistentVolume) -> Option<&str> {
    let affinity = volume.spec.as_ref()?.node_affinity.as_ref()?;
    let [term] = &affinity.required.as_ref()?.node_selector_terms[..] else {
        return None;
    };
    let mut all = term.match_expressions.iter().flatten();
    let by_host = all.find(|requirement| {
        requirement.key == HOSTNAME && Comparison::In == requirement.operator.as_str().into()
    })?;
    match by_host.values.as_deref()? {
        [hostname] => Some(hostname),
        _ => None,
    }
}

/// Returns the name of the volume's folder if it lies in the operator's volumes folder, whose
/// contents the nodes report.
fn folder_of(volume: &PersistentVolume, apis: &Apis) -> Option<String> {
    let path = &volume.spec.as_ref()?.host_path.as_ref()?.path;
    let name = volume.name_any();
    (apis.volumes_folder.as_ref()?.join(&name) == Path::new(path)).then_some(name)
}

fn volume(
    claim: &PersistentVolumeClaim,
    hostname: &str,
    parent: &Path,
    folder: &str,
) -> serde_json::Result<PersistentVolume> {
    let metadata = &claim.metadata;
    let spec = json!(claim.spec);
    let here =
        json!({"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [hostname]}]});
    serde_json::from_value(json!({
        "metadata": {"name": folder},
        "spec": {
            "accessModes": spec["accessModes"],
            "capacity": {"storage": spec["resources"]["requests"]["storage"]},
            "claimRef": {
                "apiVersion": "v1",
                "kind": "PersistentVolumeClaim",
                "name": metadata.name,
                "namespace": metadata.namespace,
                "uid": metadata.uid,
            },
            "hostPath": {"path": parent.join(folder), "type": "DirectoryOrCreate"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [here]}},
            "persistentVolumeReclaimPolicy": "Retain",
            "storageClassName": spec["storageClassName"],
        },
    }))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{HOSTNAME, Path, PersistentVolume, pinned_to, volume};

    fn claim() -> k8s_openapi::api::core::v1::PersistentVolumeClaim {
        let claim = json!({
            "metadata": {
                "name": "data-berth-0", "namespace": "berth", "uid": "7",
            },
            "spec": {
                "accessModes": ["ReadWriteOnce"], "storageClassName": "berth",
                "resources": {"requests": {"storage": "10Gi"}},
            },
        });
        serde_json::from_value(claim).expect("a claim")
    }

    /// Promise: a server's volume is a folder of its own on the node that Kubernetes chose, and stays there.
    #[test]
    fn a_volume_is_where_kubernetes_wants_it() {
        let claim = claim();
        let made = volume(&claim, "host-1", Path::new("/var/lib/berth"), "pvc-7").expect("whole");
        let made = serde_json::to_value(made).expect("JSON");
        assert_eq!(made["spec"]["hostPath"]["path"], "/var/lib/berth/pvc-7");
        assert_eq!(made["spec"]["claimRef"]["name"], "data-berth-0");
        assert_eq!(made["spec"]["capacity"]["storage"], "10Gi");
        let affinity = made["spec"]["nodeAffinity"].to_string();
        assert!(affinity.contains(r#"["host-1"]"#), "{affinity}");
    }

    /// Promise: only a volume that is tied to exactly one node is lost with it.
    #[test]
    fn only_a_local_volume_is_lost_with_its_node() {
        let pinned = |key: &str, values: &[&str]| {
            let term =
                json!({"matchExpressions": [{"key": key, "operator": "In", "values": values}]});
            let volume =
                json!({"spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}});
            let volume = serde_json::from_value(volume).expect("a volume");
            pinned_to(&volume).map(str::to_owned)
        };
        assert_eq!(pinned(HOSTNAME, &["n1"]).as_deref(), Some("n1"));
        assert_eq!(pinned(HOSTNAME, &["n1", "n2"]), None);
        assert_eq!(pinned("topology.kubernetes.io/zone", &["a"]), None);
        assert_eq!(pinned_to(&PersistentVolume::default()), None);
    }
}
