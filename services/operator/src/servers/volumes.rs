//! Provisions the servers' volumes as folders on the nodes that the scheduler has chosen.
//!
//! An ordinary provisioner would cause a deadlock. Its pod would need an IP address from the
//! servers, and the servers cannot start without their volumes.

use std::collections::BTreeMap;
use std::path::Path;

use k8s_openapi::api::core::v1::{
    HostPathVolumeSource, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, ObjectReference,
    PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec, VolumeNodeAffinity,
};
use kube::ResourceExt;
use kube::api::{ListParams, PostParams};
use tracing::info;

use super::apis::{Apis, delete};
use super::record::{Members, Record};
use crate::failure::{CONFLICT, Failure, with_timeout};

/// The provisioner of the StorageClass whose volumes the operator creates as folders on the nodes.
const PROVISIONER: &str = "berth.io/host-path";
/// The PVC annotations in which Kubernetes names the responsible provisioner and the selected node.
const PROVISIONER_ANNOTATION: &str = "volume.kubernetes.io/storage-provisioner";
const NODE: &str = "volume.kubernetes.io/selected-node";
/// The Node label by which a volume's node affinity pins it to one node.
pub const HOSTNAME: &str = "kubernetes.io/hostname";

/// Creates a PersistentVolume for each unbound server PVC that has a node. It never deletes data on
/// disk.
pub async fn provision(apis: &Apis) -> Result<(), Failure> {
    let Some(parent) = &apis.volumes_folder else {
        return Ok(());
    };
    let mut claims = with_timeout(apis.claims.list(&ListParams::default()))
        .await?
        .items;
    claims.retain(|claim| claim.metadata.deletion_timestamp.is_none());
    let members = Record::read(apis).await?.members();
    for claim in claims.iter().filter(|claim| !is_bound(claim)) {
        let placement = server_of(claim).and_then(|server| members.placements.get(server));
        let chosen = requested_node(claim)
            .filter(|node| members.placements.values().all(|other| other.node != *node));
        let Some(node) = placement.map(|own| own.node.as_str()).or(chosen) else {
            continue;
        };
        let named = ListParams::default().fields(&format!("metadata.name={node}"));
        let node = with_timeout(apis.nodes.list(&named)).await?.items.pop();
        let Some(hostname) = node.and_then(|node| node.metadata.labels?.remove(HOSTNAME)) else {
            continue;
        };
        if placement.is_none() && has_a_member(apis, &hostname, &claims, &members).await? {
            continue;
        }
        // Name a new folder after the PVC's uid. A recreated PVC has a new uid, so it gets an empty
        // folder.
        let name = match placement {
            Some(own) if !own.folder.is_empty() => own.folder.clone(),
            _ => format!("pvc-{}", claim.uid().unwrap_or_default()),
        };
        // Each folder has at most one PersistentVolume, which has the folder's name. This keeps
        // Kubernetes from giving one folder to two pods. If that volume already exists but is
        // released, delete it now, and a later round recreates it.
        if let Some(former) = with_timeout(apis.volumes.get_opt(&name)).await? {
            if former
                .status
                .iter()
                .any(|status| status.phase.as_deref() == Some("Released"))
            {
                delete(&apis.volumes, &former).await?;
            }
            continue;
        }
        let Some(volume) = volume(claim, &hostname, parent, name) else {
            continue;
        };
        match with_timeout(apis.volumes.create(&PostParams::default(), &volume)).await {
            Ok(_) => info!(
                claim = claim.metadata.name,
                "created a PersistentVolume for a server"
            ),
            Err(failure) if failure.has_status(CONFLICT) => {}
            Err(failure) => return Err(failure),
        }
    }
    Ok(())
}

/// Returns the hostname label of the only node that can use this volume. Returns `None` if the
/// volume is not pinned to one node, as with a network disk.
pub fn pinned_to(volume: &PersistentVolume) -> Option<&str> {
    let affinity = volume.spec.as_ref()?.node_affinity.as_ref()?;
    let [term] = &affinity.required.as_ref()?.node_selector_terms[..] else {
        return None;
    };
    let mut all = term.match_expressions.iter().flatten();
    let by_host =
        all.find(|requirement| requirement.key == HOSTNAME && requirement.operator == "In")?;
    match by_host.values.as_deref()? {
        [hostname] => Some(hostname),
        _ => None,
    }
}

/// Returns the node on which an unbound PVC is waiting for Berth's provisioner to create a volume.
fn requested_node(claim: &PersistentVolumeClaim) -> Option<&str> {
    let is_ours = claim
        .annotations()
        .get(PROVISIONER_ANNOTATION)
        .is_some_and(|by| by == PROVISIONER);
    selected_node(claim).filter(|_| is_ours && !is_bound(claim))
}

/// Returns the node that the scheduler has selected for the PVC's volume.
pub fn selected_node(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.annotations().get(NODE).map(String::as_str)
}

pub fn is_bound(claim: &PersistentVolumeClaim) -> bool {
    claim
        .spec
        .as_ref()
        .is_some_and(|spec| spec.volume_name.is_some())
}

fn server_of(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.metadata.name.as_ref()?.strip_prefix("data-")
}

/// Returns true if a raft member's volume is pinned to this node. Such a node gets no second
/// volume, because two servers cannot run on one node.
async fn has_a_member(
    apis: &Apis,
    hostname: &str,
    claims: &[PersistentVolumeClaim],
    members: &Members,
) -> Result<bool, Failure> {
    let held = claims
        .iter()
        .filter(|claim| server_of(claim).is_some_and(|name| members.contains(name)));
    for name in held.filter_map(|claim| claim.spec.as_ref()?.volume_name.as_ref()) {
        if with_timeout(apis.volumes.get_opt(name))
            .await?
            .as_ref()
            .and_then(pinned_to)
            == Some(hostname)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the name of the volume's folder if it lies in the operator's volumes folder, whose
/// contents the nodes report.
pub fn folder_of(volume: &PersistentVolume, apis: &Apis) -> Option<String> {
    let path = &volume.spec.as_ref()?.host_path.as_ref()?.path;
    let name = volume.name_any();
    (apis.volumes_folder.as_ref()?.join(&name) == Path::new(path)).then_some(name)
}

fn volume(
    claim: &PersistentVolumeClaim,
    hostname: &str,
    folder: &Path,
    name: String,
) -> Option<PersistentVolume> {
    let metadata = &claim.metadata;
    let spec = claim.spec.as_ref()?;
    let here = NodeSelectorRequirement {
        key: HOSTNAME.to_owned(),
        operator: "In".to_owned(),
        values: Some(vec![hostname.to_owned()]),
    };
    let here = NodeSelectorTerm {
        match_expressions: Some(vec![here]),
        ..NodeSelectorTerm::default()
    };
    let size = spec.resources.as_ref()?.requests.as_ref()?.get("storage")?;
    let mut volume = PersistentVolume {
        spec: Some(PersistentVolumeSpec {
            access_modes: spec.access_modes.clone(),
            capacity: Some(BTreeMap::from([("storage".to_owned(), size.clone())])),
            claim_ref: Some(ObjectReference {
                api_version: Some("v1".to_owned()),
                kind: Some("PersistentVolumeClaim".to_owned()),
                name: metadata.name.clone(),
                namespace: metadata.namespace.clone(),
                uid: metadata.uid.clone(),
                ..ObjectReference::default()
            }),
            host_path: Some(HostPathVolumeSource {
                path: folder.join(&name).to_string_lossy().into_owned(),
                type_: Some("DirectoryOrCreate".to_owned()),
            }),
            node_affinity: Some(VolumeNodeAffinity {
                required: Some(NodeSelector {
                    node_selector_terms: vec![here],
                }),
            }),
            persistent_volume_reclaim_policy: Some("Retain".to_owned()),
            storage_class_name: spec.storage_class_name.clone(),
            ..PersistentVolumeSpec::default()
        }),
        ..PersistentVolume::default()
    };
    volume.metadata.name = Some(name);
    Some(volume)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::{HOSTNAME, Path, PersistentVolume, pinned_to, requested_node, volume};

    fn claim(by: &str, bound: Value) -> k8s_openapi::api::core::v1::PersistentVolumeClaim {
        let claim = json!({
            "metadata": {
                "name": "data-berth-0", "namespace": "berth", "uid": "7",
                "annotations": {
                    "volume.kubernetes.io/storage-provisioner": by,
                    "volume.kubernetes.io/selected-node": "n1",
                },
            },
            "spec": {
                "accessModes": ["ReadWriteOnce"], "storageClassName": "berth", "volumeName": bound,
                "resources": {"requests": {"storage": "10Gi"}},
            },
        });
        serde_json::from_value(claim).expect("a claim")
    }

    /// Promise: a server's volume is a folder of its own on the node that Kubernetes chose, and stays there.
    #[test]
    fn a_volume_is_where_kubernetes_wants_it() {
        let claim = claim("berth.io/host-path", Value::Null);
        assert_eq!(requested_node(&claim), Some("n1"));
        let made = volume(
            &claim,
            "host-1",
            Path::new("/var/lib/berth"),
            "pvc-7".into(),
        )
        .expect("whole");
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

    /// Promise (negative control): nobody else's claim gets one, and none gets a second.
    #[test]
    fn only_our_claims_that_wait_get_one() {
        assert_eq!(
            requested_node(&claim("rancher.io/local-path", Value::Null)),
            None
        );
        assert_eq!(
            requested_node(&claim("berth.io/host-path", json!("pvc-7"))),
            None
        );
    }
}
