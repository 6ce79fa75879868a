//! Makes the planner's changes in Kubernetes.

use std::collections::BTreeMap;

use berth_conventions::installation::OWNED_LABEL;
use berth_conventions::output::note;
use berth_conventions::rebuild::{COPY, CURRENT, HOLDER, LOCK, PREVIOUS, PROGRESS};
use berth_disks::published::{CONFIG_MAP, DECIDED};
use berthctl_planner::{Change, FIRST_CLAIM, Record, SURVIVOR_CLAIM};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{
    ConfigMap, PersistentVolumeClaim, PersistentVolumeClaimSpec, VolumeResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

use super::describe::{BEGUN, HELPERS, RESCUED};
use super::servers::Servers;
use berthctl_common::error::Error;

/// The field manager under which the API server records the patches.
const MANAGER: &str = "berth-rebuild";
const VOLUMES: &str = "persistentvolumes";

pub fn make(servers: &Servers, change: &Change) -> Result<(), Error> {
    match change {
        Change::TakeLock => create_map(servers, LOCK, HOLDER, &servers.kubectl.username()?),
        Change::ReleaseLock => delete(servers, &["configmap", LOCK]),
        Change::Scale { size, record } => scale(servers, *size, record.as_ref()),
        Change::DeleteHelpers => delete(servers, &["pods", HELPERS]),
        Change::ForbidBootstrap => {
            create_map(servers, BEGUN, "BERTH_INITIAL_CLUSTER_STATE", "existing")
        }
        Change::SetCopyAside => {
            let keys = json!({CURRENT: null, PREVIOUS: servers.objects.copy()});
            patch(servers, "configmaps", COPY, &json!({"binaryData": keys}))
        }
        Change::Retain(volume) => {
            let spec = json!({"persistentVolumeReclaimPolicy": "Retain"});
            patch(servers, VOLUMES, volume, &json!({"spec": spec}))
        }
        Change::Rescue(volume) => {
            let fields = json!({
                "metadata": {"annotations": {RESCUED: "true"}},
                "spec": {"persistentVolumeReclaimPolicy": "Retain"},
            });
            patch(servers, VOLUMES, volume, &fields)
        }
        Change::DeleteClaim(claim) => delete(servers, &["persistentvolumeclaims", claim]),
        Change::Reserve(volume) => {
            let reference = json!({"name": SURVIVOR_CLAIM, "namespace": servers.namespace, "uid": null, "resourceVersion": null});
            let spec = json!({"claimRef": reference});
            patch(servers, VOLUMES, volume, &json!({"spec": spec}))
        }
        Change::CreateSurvivorClaim(volume) => create_survivor_claim(servers, volume),
        Change::CreateFirstClaim => create_first_claim(servers),
        Change::Decide(ledgers) => {
            let earlier = servers.objects.value(CONFIG_MAP, DECIDED);
            let words = format!("{} {}", earlier.unwrap_or_default(), ledgers.join(" "));
            let data = json!({DECIDED: words});
            patch(servers, "configmaps", CONFIG_MAP, &json!({"data": data}))
        }
    }
}

/// Returns the metadata for a new object, with `labels` and the label that marks it as Berth's.
pub fn metadata(servers: &Servers, name: &str, mut labels: BTreeMap<String, String>) -> ObjectMeta {
    labels.insert(OWNED_LABEL.to_owned(), "true".to_owned());
    ObjectMeta {
        name: Some(name.to_owned()),
        namespace: Some(servers.namespace.clone()),
        labels: Some(labels),
        ..ObjectMeta::default()
    }
}

fn create_map(servers: &Servers, name: &str, key: &str, value: &str) -> Result<(), Error> {
    servers.kubectl.create(&ConfigMap {
        metadata: metadata(servers, name, BTreeMap::new()),
        data: Some([(key.to_owned(), value.to_owned())].into()),
        ..ConfigMap::default()
    })
}

fn create_first_claim(servers: &Servers) -> Result<(), Error> {
    let set = servers
        .objects
        .stateful_set
        .spec
        .clone()
        .unwrap_or_default();
    let labels = set.selector.match_labels.unwrap_or_default();
    let mut templates = set.volume_claim_templates.into_iter().flatten();
    servers.kubectl.create(&PersistentVolumeClaim {
        metadata: metadata(servers, FIRST_CLAIM, labels),
        spec: templates.next().and_then(|template| template.spec),
        status: None,
    })
}

fn create_survivor_claim(servers: &Servers, name: &str) -> Result<(), Error> {
    let mut volumes = servers.objects.volumes.iter();
    let volume = volumes.find(|volume| volume.metadata.name.as_deref() == Some(name));
    let volume = volume.and_then(|volume| volume.spec.clone());
    let volume = volume.unwrap_or_default();
    servers.kubectl.create(&PersistentVolumeClaim {
        metadata: metadata(servers, SURVIVOR_CLAIM, BTreeMap::new()),
        spec: Some(PersistentVolumeClaimSpec {
            volume_name: Some(name.to_owned()),
            access_modes: volume.access_modes,
            // Without a class, Kubernetes would fill in the default one, which does not match.
            storage_class_name: Some(volume.storage_class_name.unwrap_or_default()),
            resources: Some(VolumeResourceRequirements {
                requests: volume.capacity,
                limits: None,
            }),
            ..PersistentVolumeClaimSpec::default()
        }),
        status: None,
    })
}

fn delete(servers: &Servers, objects: &[&str]) -> Result<(), Error> {
    let options = ["--ignore-not-found", "--wait=false"];
    servers.run(&[&["delete"], objects, &options].concat())?;
    Ok(())
}

fn patch(servers: &Servers, kind: &str, name: &str, patch: &Value) -> Result<(), Error> {
    let manager = format!("--field-manager={MANAGER}");
    let patch = format!("--patch={patch}");
    servers.run(&["patch", kind, name, "--type=merge", &manager, &patch])?;
    Ok(())
}

fn scale(servers: &Servers, size: u64, record: Option<&Record>) -> Result<(), Error> {
    let text = record.map(|record| json!(record).to_string());
    let fields = json!({"metadata": {"annotations": {PROGRESS: text}}, "spec": {"replicas": size}});
    patch(servers, "statefulset", "berth", &fields)?;
    let remove = || remove_field_manager(servers);
    if record.is_none() && remove().or_else(|_| remove()).is_err() {
        note(
            "cannot remove berthctl's field manager from the StatefulSet berth; a later `helm upgrade` that changes `replicas` will \
             need --force-conflicts",
        );
    }
    Ok(())
}

/// Removes berthctl's field manager from the StatefulSet. Otherwise Helm's server-side apply would
/// later refuse to change the replica count.
///
/// The patch identifies the manager by its position in the list. It fails if a concurrent status
/// update reorders that list.
fn remove_field_manager(servers: &Servers) -> Result<(), Error> {
    let namespace = format!("--namespace={}", servers.namespace);
    let arguments = [
        "get",
        "statefulset/berth",
        &namespace,
        "--show-managed-fields",
    ];
    let set: StatefulSet = servers.kubectl.read(&arguments)?;
    let mut entries = set.metadata.managed_fields.iter().flatten();
    let Some(at) = entries.position(|entry| entry.manager.as_deref() == Some(MANAGER)) else {
        return Ok(());
    };
    let path = format!("/metadata/managedFields/{at}");
    let operations = json!([
        {"op": "test", "path": format!("{path}/manager"), "value": MANAGER},
        {"op": "remove", "path": path},
    ]);
    let patch = format!("--patch={operations}");
    servers.run(&["patch", "statefulset", "berth", "--type=json", &patch])?;
    Ok(())
}
