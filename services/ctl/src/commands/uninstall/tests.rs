//! Runs the uninstall against a simulated cluster, in which other people's objects have the names
//! of Berth's.

mod objects;
mod simulation;

use std::collections::BTreeSet;

use berth_conventions::installation::OWNED_LABEL;
use serde_json::{Value, json};

use super::object::Object;
use objects::{Installer, install, strangers};
use simulation::{Simulation, parse};

fn names(objects: &[Value]) -> BTreeSet<String> {
    let name = |json| Simulation::name_of(&parse(json).id);
    objects.iter().map(name).collect()
}

fn cluster(installer: Installer) -> Simulation {
    Simulation::new([install(installer), strangers()].concat())
}

/// Interrupts an uninstall before each of its changes in turn, and runs it again. Returns the first
/// number of changes after which the end differs from that of an uninterrupted run.
fn find_harmful_interruption(start: &Simulation, purges: bool) -> Option<usize> {
    let mut whole = start.clone();
    whole.uninstall(purges).expect("it ends");
    assert!(whole.changes > 30);
    (0..whole.changes).find(|changes| {
        let mut cluster = start.clone();
        cluster.interrupt_after = Some(*changes);
        assert!(cluster.uninstall(purges).is_err());
        cluster.interrupt_after = None;
        cluster.uninstall(purges).is_err() || cluster.state() != whole.state()
    })
}

/// Promise: however Berth was installed, a purge deletes all of its objects and data, and neither
/// a namespace nor an object of others. It deletes those objects if they get the label (control).
#[test]
fn only_berths_objects_are_deleted() {
    for installer in Installer::ALL {
        let mut cluster = cluster(installer);
        let notes = cluster.uninstall(true).expect("it ends").join("\n");
        let state = cluster.state();
        assert_eq!(state.objects, names(&strangers()), "{installer:?}");
        assert!(state.are_nodes_clean && !state.have_nodes_data && !state.has_finalizers);
        assert!(notes.contains("secret/berth-authority in berth"), "{notes}");
    }
    let mut labelled = strangers();
    for object in &mut labelled {
        object["metadata"]["labels"][OWNED_LABEL] = "true".into();
    }
    let mut cluster = Simulation::new([install(Installer::Helm), labelled].concat());
    cluster.uninstall(true).expect("it ends");
    let left = cluster.state().objects;
    assert!(!left.contains("berth secret/berth-authority") && left.contains("namespace/berth"));
}

/// Promise: a StorageClass named `berth` stays, unless Berth is its provisioner (control).
#[test]
fn the_users_storage_class_stays() {
    for (provisioner, stays) in [("csi.example.org", true), ("berth.io/host-path", false)] {
        let mut objects = install(Installer::ArgoCd);
        let class = objects
            .iter_mut()
            .find(|json| json["kind"] == "StorageClass");
        class.expect("in the chart")["provisioner"] = provisioner.into();
        let mut cluster = Simulation::new([objects, strangers()].concat());
        cluster.uninstall(false).expect("it ends");
        let left = cluster.state().objects;
        assert_eq!(left.contains("storageclass.storage.k8s.io/berth"), stays);
    }
}

/// Promise: an uninstall that is interrupted at any change, and run again, ends as an
/// uninterrupted one does. It does not if the record of the installation is lost (control).
#[test]
fn an_uninstall_can_be_interrupted_anywhere() {
    let manifest = cluster(Installer::OldManifest);
    assert_eq!(find_harmful_interruption(&manifest, true), None);
    let mut argo_cd = cluster(Installer::ArgoCd);
    assert_eq!(find_harmful_interruption(&argo_cd, false), None);
    argo_cd.loses_record = true;
    assert!(find_harmful_interruption(&argo_cd, false).is_some());
}

/// Promise: without the user's consent, an uninstall that would end Services or BGP sessions, or
/// delete data, lists them and changes nothing. Any other uninstall asks nothing (control).
#[test]
fn losses_need_consent() {
    let question = |purges, prepare: &dyn Fn(&mut Simulation)| {
        let mut cluster = cluster(Installer::Helm);
        cluster.consents = false;
        prepare(&mut cluster);
        let outcome = cluster.uninstall(purges);
        assert_eq!(outcome.is_err(), !cluster.question.is_empty());
        assert_eq!(outcome.is_err(), cluster.changes == 0);
        cluster.question
    };
    let no_proxy = |cluster: &mut Simulation| {
        cluster.dependants.node_without_proxy = Some("n1".to_owned());
    };
    let has_peer = |cluster: &mut Simulation| cluster.dependants.bgp_peers = vec!["tor".to_owned()];
    assert!(question(false, &no_proxy).contains("No kube-proxy was found on n1"));
    assert!(question(false, &has_peer).contains("sessions with tor"));
    let data = question(true, &|_| {});
    for loss in ["data-berth-0", "pvc-1", "berth-copy-a-0", "/var/lib/berth,"] {
        assert!(data.contains(loss), "{loss} is not in {data}");
    }
    assert!(!data.contains("minio"), "{data}");

    assert_eq!(question(false, &|_| {}), "");
    let beside_cilium = |cluster: &mut Simulation| {
        no_proxy(cluster);
        let data = json!({"BERTH_AGENT_BESIDE_CIDRS": "10.42.0.0/16"});
        let metadata = json!({"name": "berth-node", "namespace": "berth"});
        cluster.put(
            &json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}),
        );
    };
    assert_eq!(question(false, &beside_cilium), "");
}

/// Promise: a purge deletes no data while a pod still uses Berth. Afterwards it does (control).
#[test]
fn data_outlast_the_last_pod() {
    let mut cluster = cluster(Installer::Manifest);
    cluster.has_pods = true;
    let error = cluster.uninstall(true).expect_err("refused").to_string();
    assert!(error.contains("Pods on n1 still use"), "{error}");
    let state = cluster.state();
    assert!(state.have_nodes_data && state.objects.contains("persistentvolume/pvc-1"));
    cluster.has_pods = false;
    cluster.uninstall(true).expect("it ends");
    assert_eq!(cluster.state().objects, names(&strangers()));
}

/// Promise: a field of the wrong type is an error, and never reads as absent.
#[test]
fn a_malformed_object_is_an_error() {
    let claim = |volume: Value| {
        let json = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {}, "spec": {"volumeName": volume}});
        Object::try_from(json)
    };
    assert!(claim(json!(7)).is_err() && claim(json!("pvc-7")).is_ok());
}
