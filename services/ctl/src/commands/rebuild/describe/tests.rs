use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::*;

fn parse<T: DeserializeOwned>(object: Value) -> T {
    serde_json::from_value(object).expect("a valid object")
}

/// Returns a StatefulSet whose pods have a sidecar before `berthd`, and no other object.
fn objects() -> Objects {
    let variable = json!({"name": "BERTH_BACKUP_TO", "value": "/backups"});
    let containers = json!([{"name": "agent"}, {"name": "berthd", "env": [variable]}]);
    Objects {
        stateful_set: parse(json!({
            "metadata": {"name": "berth", "namespace": "berth"},
            "spec": {"replicas": 3, "template": {"spec": {"containers": containers}}},
        })),
        ..Objects::default()
    }
}

fn describe(objects: &Objects) -> Result<Cluster, String> {
    cluster(objects, &[], 0).map_err(|error| error.to_full_message())
}

/// Promise: a PVC counts as Berth's only by its labels, which 0.9.0's StatefulSet also set.
#[test]
fn only_labels_show_that_a_claim_is_berths() {
    let name = "app.kubernetes.io/name";
    let component = "app.kubernetes.io/component";
    for (labels, is_berths) in [
        (json!({name: "berth", component: "server"}), true),
        (json!({OWNED_LABEL: "true"}), true),
        (json!({name: "minio", component: "server"}), false),
        (json!({name: "berth"}), false),
        (json!(null), false),
    ] {
        let found = parse(json!({"metadata": {"name": "data-berth-0", "labels": labels}}));
        assert_eq!(claim(&found).is_labelled, is_berths, "{labels}");
    }
}

/// Promise: only a labelled lock that the operator does not hold counts as berthctl's.
#[test]
fn only_a_label_shows_that_the_lock_is_berthctls() {
    for (holder, labels, expected) in [
        ("ada", json!({OWNED_LABEL: "true"}), Lock::Berthctl),
        ("ada", json!(null), Lock::Unlabelled),
        (OPERATOR, json!({OWNED_LABEL: "true"}), Lock::Operator),
    ] {
        let mut objects = objects();
        let map = json!({"metadata": {"name": LOCK, "labels": labels}, "data": {HOLDER: holder}});
        objects.maps.push(parse(map));
        assert_eq!(lock(&objects), expected);
    }
}

/// Promise: an unreadable record or list of folders is refused, and not taken for a missing one.
/// Controls: 0.9.0's record is read, and objects without optional fields are.
#[test]
fn unreadable_records_are_refused() {
    let mut objects = objects();
    objects.pods.push(Pod::default());
    objects.volumes.push(PersistentVolume::default());
    let mut annotate = |text: &str| {
        objects.stateful_set.metadata.annotations = parse(json!({PROGRESS: text}));
        describe(&objects)
    };
    let error = annotate(r#"{"progress":"verifying","replicas":3,"written_s":1}"#);
    assert!(error.is_err_and(|error| error.contains("berth.io/rebuild-")));
    let old = r#"{"progress":{"stopped":{"survivor":"pvc-1"}},"replicas":3,"written_s":1}"#;
    let cluster = annotate(old).expect("a cluster");
    let expected = Progress::Stopped {
        survivor: Some("pvc-1".into()),
        ignores_copy: None,
    };
    assert_eq!(cluster.record.map(|record| record.progress), Some(expected));
    assert!(cluster.backups.is_some());

    let disks = json!({"metadata": {"name": CONFIG_MAP}, "data": {FOLDERS: "[{"}});
    objects.maps.push(parse(disks));
    assert!(describe(&objects).is_err_and(|error| error.contains("the key folders")));
}
