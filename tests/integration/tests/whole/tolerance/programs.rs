//! The shim and `berthctl` with a server of another release.

use super::proxy::Proxy;
use super::shape::Shape;
use crate::programs::{berthctl, ipam, printed};
use berth_testkit::plugin;
use berth_testkit::polling::wait_for;
use berth_testkit::process::Cluster;
use serde_json::{Value, json};

fn shim(endpoint: &str, verb: &str, container: &str, more: Value) -> plugin::Answer {
    let mut configuration = json!({
        "cniVersion": "1.1.0", "name": "pods", "type": "bridge",
        "ipam": ipam(&[endpoint.to_owned()]),
    });
    let fields = configuration.as_object_mut().expect("an object");
    fields.extend(more.as_object().expect("an object").clone());
    plugin::call(&plugin::environment(verb, container, "web"), &configuration)
}

/// A pod's life and an administrator's day through a proxy of this shape.
fn a_day(shape: Shape) {
    let mut cluster = Cluster::dev().expect("a server");
    let direct = cluster.members()[0].endpoint();
    let port = direct.rsplit(':').next().and_then(|port| port.parse().ok());
    let proxy = Proxy::before(port.expect("a port"), shape);
    let endpoint = proxy.endpoint();
    let ctl = |words: &[&str]| berthctl(&endpoint, words);
    for words in [
        &[
            "vswitch",
            "create",
            "pods",
            "--zone",
            "a",
            "--cidr",
            "10.8.0.0/24",
        ][..],
        &[
            "node",
            "register",
            "worker-1",
            "--zone",
            "a",
            "--identity",
            "machine-1",
        ],
        &[
            "claim",
            "create",
            "shop/db-0",
            "--vswitch",
            "pods",
            "--address",
            "10.8.0.9",
        ],
    ] {
        let ended = ctl(words);
        assert!(ended.exit == 0, "{words:?}: {}", ended.stderr);
    }
    let added = shim(&endpoint, "ADD", "one", json!({}));
    assert!(added.exit == 0, "{added:?}");
    let address = printed(&added)["ips"][0]["address"]
        .as_str()
        .expect("an address")
        .to_owned();
    let again = shim(&endpoint, "ADD", "one", json!({}));
    assert_eq!(again.json, added.json, "a repeat");
    let previous = json!({"prevResult": added.json});
    let checked = shim(&endpoint, "CHECK", "one", previous.clone());
    assert!(checked.exit == 0, "{checked:?}");
    assert!(shim(&endpoint, "STATUS", "one", json!({})).exit == 0);
    let bare = address.split('/').next().expect("an address");
    for words in [
        &["vswitch", "list"][..],
        &["vswitch", "show", "pods"],
        &["node", "list"],
        &["node", "show", "worker-1"],
        &["claim", "list"],
        &["claim", "show", "shop/db-0"],
        &["allocation", "list"],
        &["whohas", bare],
        &["history", "--ip", bare],
        &["member", "list"],
        &["raft", "status"],
        &["version", "show"],
    ] {
        // The server also writes by itself, so the proxy is asked between two equal direct answers.
        let (through, straight) = wait_for("a moment without changes", || {
            let before = berthctl(&direct, words).good();
            let through = ctl(words).good();
            let after = berthctl(&direct, words).good();
            is_part_of(&after, &before).then_some((through, before))
        });
        // An older one does not send all; what it sends is the same.
        assert!(
            is_part_of(&through, &straight),
            "{words:?}: {through} {straight}"
        );
    }
    let valid = json!({"cni.dev/valid-attachments": []});
    assert!(shim(&endpoint, "GC", "one", valid).exit == 0);
    let collected = shim(&endpoint, "CHECK", "one", previous);
    assert!(collected.exit != 0, "it was collected");
    assert!(shim(&endpoint, "DEL", "one", json!({})).exit == 0);
    assert!(ctl(&["claim", "delete", "shop/db-0"]).exit == 0);
    // What the other release does not have is said so; nothing is broken off in the middle.
    let check = ctl(&["check", "--only-given"]);
    assert!(check.exit == 0, "{} {}", check.json, check.stderr);
    assert!(proxy.messages() > 40, "nothing went through it");
}

/// Numbers that move by themselves are not compared; nor what is not there.
fn is_part_of(part: &Value, whole: &Value) -> bool {
    match (part, whole) {
        (Value::Object(part), Value::Object(whole)) => part.iter().all(|(name, value)| {
            let other = whole.get(name);
            // Where it was asked is not what was answered.
            let is_absent = name == "endpoint"
                || value.is_null()
                || *value == json!(0)
                || *value == json!("")
                || *value == json!([]);
            is_absent || other.is_some_and(|other| is_part_of(value, other))
        }),
        (Value::Array(part), Value::Array(whole)) => {
            part.len() == whole.len()
                && part
                    .iter()
                    .zip(whole)
                    .all(|(value, other)| is_part_of(value, other))
        }
        (Value::Number(_), Value::Number(_)) => true,
        (part, whole) => part == whole,
    }
}

/// Promise: shim and `berthctl` work with a server of the previous release.
#[test]
fn with_an_older_one() {
    a_day(Shape::of_the_previous_release());
}

/// Promise: they work with a server that sends what they do not know, and it with them.
#[test]
fn with_a_newer_one() {
    a_day(Shape::Newer);
}

/// The control: the proxy alone changes nothing.
#[test]
fn with_the_same() {
    a_day(Shape::Same);
}
