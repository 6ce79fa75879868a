//! Builds the objects of an install, and objects of others that resemble them.

use berth_conventions::installation::OWNED_LABEL;
use serde_json::{Value, json};

/// The objects of release 0.9.0's `deploy/berth.yaml`, without the fields that an uninstall does
/// not read.
const RELEASED: &str = include_str!("0.9.0.json");

#[derive(Clone, Copy, Debug)]
pub enum Installer {
    /// The manifest of today's chart, whose objects have the label.
    Manifest,
    /// The manifest of release 0.9.0.
    OldManifest,
    /// The chart of release 0.9.0, as a subchart in a Helm release.
    Helm,
    /// The chart of release 0.9.0 in an Argo CD Application.
    ArgoCd,
}

impl Installer {
    pub const ALL: [Self; 4] = [Self::Manifest, Self::OldManifest, Self::Helm, Self::ArgoCd];
}

/// Returns an object. `path` is `NAMESPACE/NAME`, or the name of a cluster-scoped object.
fn object(api_version: &str, kind: &str, path: &str, mut rest: Value) -> Value {
    rest["apiVersion"] = api_version.into();
    rest["kind"] = kind.into();
    rest["metadata"]["name"] = path.rsplit('/').next().into();
    if let Some((namespace, _)) = path.split_once('/') {
        rest["metadata"]["namespace"] = namespace.into();
    }
    rest
}

/// Returns the metadata of an object that the first of `managers` created, and the others changed.
fn written_by(managers: &[&str]) -> Value {
    let fields = ["f:type", "f:data"].into_iter().zip(managers);
    let entry =
        |(field, manager): (&str, &&str)| json!({"manager": manager, "fieldsV1": {field: {}}});
    json!({"metadata": {"managedFields": Vec::from_iter(fields.map(entry))}})
}

fn labelled(name: &str, component: &str) -> Value {
    let labels = json!({"app.kubernetes.io/name": name, "app.kubernetes.io/component": component});
    json!({"metadata": {"labels": labels}})
}

fn volume(name: &str, source: Value) -> Value {
    let mut spec = source;
    spec["storageClassName"] = "berth".into();
    object("v1", "PersistentVolume", name, json!({"spec": spec}))
}

/// Returns the objects of a running install in the namespace `berth`.
pub fn install(installer: Installer) -> Vec<Value> {
    let mut objects: Vec<Value> = serde_json::from_str(RELEASED).expect("JSON");
    if matches!(installer, Installer::Manifest | Installer::ArgoCd) {
        let api_version = "monitoring.coreos.com/v1";
        objects.push(object(
            api_version,
            "PrometheusRule",
            "berth/berth",
            json!({}),
        ));
    }
    for object in &mut objects {
        let tracking_id = format!("network:{}", object["kind"]);
        let metadata = &mut object["metadata"];
        match installer {
            Installer::Manifest => metadata["labels"][OWNED_LABEL] = "true".into(),
            Installer::OldManifest => {}
            Installer::Helm => {
                metadata["annotations"]["meta.helm.sh/release-name"] = "platform".into();
                metadata["annotations"]["meta.helm.sh/release-namespace"] = "berth".into();
            }
            Installer::ArgoCd => {
                metadata["annotations"]["argocd.argoproj.io/tracking-id"] = tracking_id.into();
            }
        }
    }
    let by_operator = |kind, path| object("v1", kind, path, written_by(&["unknown"]));
    let survivor = json!({"spec": {"volumeName": "pvc-2"}});
    let claim = "PersistentVolumeClaim";
    objects.extend([
        by_operator("ConfigMap", "berth/berth-members"),
        by_operator("ConfigMap", "berth/berth-node"),
        by_operator("Secret", "berth/berth-member-0"),
        object(
            "v1",
            "Secret",
            "berth/berth-copy-a-0",
            labelled("berth-copy", ""),
        ),
        object(
            "v1",
            claim,
            "berth/data-berth-0",
            labelled("berth", "server"),
        ),
        object("v1", claim, "berth/berth-survivor", survivor),
        volume(
            "pvc-1",
            json!({"hostPath": {"path": "/var/lib/berth/pvc-1"}}),
        ),
        volume(
            "pvc-2",
            json!({"hostPath": {"path": "/var/lib/berth/pvc-2"}}),
        ),
    ]);
    objects
}

/// Returns the objects that must survive every uninstall.
pub fn strangers() -> Vec<Value> {
    let rbac = "rbac.authorization.k8s.io/v1";
    let admission = "admissionregistration.k8s.io/v1";
    let claim = "PersistentVolumeClaim";
    let mut metrics = labelled("berth", "agent");
    metrics["spec"]["selector"] = json!({"app": "exporter"});
    let client = json!({
        "roleRef": {"kind": "ClusterRole", "name": "berth-client"},
        "subjects": [{"kind": "ServiceAccount", "name": "ci", "namespace": "berth"}],
    });
    let policy = json!({"spec": {"validations": [{"expression": "object.spec.size < 9"}]}});
    let binding = json!({"spec": {"policyName": "team-volumes.berth"}});
    let ready = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});
    vec![
        object("v1", "Namespace", "berth", json!({})),
        object("v1", "Node", "n1", ready),
        object(
            "v1",
            claim,
            "berth/data-berth-minio-0",
            labelled("minio", "server"),
        ),
        object(
            "v1",
            claim,
            "berth/data-berth-2",
            labelled("other", "server"),
        ),
        volume(
            "pvc-3",
            json!({"csi": {"driver": "csi.example.org", "volumeHandle": "minio"}}),
        ),
        // The user has supplied this authority, and the operator has renewed it.
        object(
            "v1",
            "Secret",
            "berth/berth-authority",
            written_by(&["kubectl-create", "unknown"]),
        ),
        object(
            "v1",
            "Secret",
            "berth/berth-copy-of-keys",
            written_by(&["kubectl-create"]),
        ),
        object(
            "v1",
            "ConfigMap",
            "berth/berth-hosts",
            written_by(&["kubectl-create"]),
        ),
        object("v1", "Service", "berth/berth-agent", metrics),
        object("v1", "ServiceAccount", "berth/berth-cleanup", json!({})),
        object("batch/v1", "Job", "kube-system/berth-uninstall", json!({})),
        object(
            "networking.k8s.io/v1",
            "NetworkPolicy",
            "berth/berth",
            labelled("berth", "server"),
        ),
        object(rbac, "ClusterRole", "berth-client", json!({})),
        object(rbac, "ClusterRoleBinding", "berth-client", client),
        object(
            admission,
            "ValidatingAdmissionPolicy",
            "team-volumes.berth",
            policy,
        ),
        object(
            admission,
            "ValidatingAdmissionPolicyBinding",
            "team-volumes.berth",
            binding,
        ),
    ]
}
