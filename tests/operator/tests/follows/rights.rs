//! The manifest's rights are those that are used.

use std::collections::BTreeSet;
use std::path::Path;

use berth_operator_tests::api_server::{ApiServer, Asked};
use berth_operator_tests::history;
use berth_operator_tests::kubernetes::Kubernetes;
use berth_operator_tests::operator::Operator;
use berth_operator_tests::sink::Sink;
use berth_proto::v1::Trouble;
use berth_testkit::polling::eventually;
use serde_json::{Value, json};

use crate::former_holders::pod_with_address;

fn manifests() -> Vec<Value> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/operator.yaml");
    let text = std::fs::read_to_string(path).expect("the manifest");
    let documents = text.split("\n---\n");
    let read = |text| serde_saphyr::from_str(text).expect("good YAML");
    documents.map(read).collect()
}

fn words<'a>(rule: &'a Value, name: &str) -> Vec<&'a str> {
    let words = rule[name].as_array().into_iter().flatten();
    words.filter_map(Value::as_str).collect()
}

/// Each right by itself. A Role's rights are in its namespace.
fn granted(manifests: &[Value]) -> BTreeSet<Asked> {
    let mut granted = BTreeSet::new();
    for role in manifests {
        let namespace = role["metadata"]["namespace"].as_str().unwrap_or_default();
        for rule in role["rules"].as_array().into_iter().flatten() {
            let mut names = words(rule, "resourceNames");
            names.extend(names.is_empty().then_some(""));
            for verb in words(rule, "verbs") {
                for resource in words(rule, "resources") {
                    granted.extend(names.iter().map(|name| Asked {
                        verb: verb.to_owned(),
                        group: words(rule, "apiGroups")[0].to_owned(),
                        resource: resource.to_owned(),
                        namespace: namespace.to_owned(),
                        name: (*name).to_owned(),
                    }));
                }
            }
        }
    }
    granted
}

/// Promise: the operator's role allows exactly what the operator does: nothing is missing, nothing is too much.
#[tokio::test]
async fn the_role_allows_what_is_done_and_no_more() {
    let (server, sink) = (ApiServer::start().await, Sink::start().await);
    let before = in_trouble(&server, &sink).await;
    let operator = Operator::start("one", server.kubeconfig(), sink.endpoint());
    eventually("a first list", async || sink.picture()).await;
    let is_enough = async || {
        server
            .asked()
            .iter()
            .any(|asked| asked.verb == "update")
            .then_some(())
    };
    eventually("the lease is renewed", is_enough).await;
    let watches = async || {
        let asked = server.asked();
        (asked.iter().filter(|asked| asked.verb == "watch").count() == 10).then_some(())
    };
    eventually("everything is watched", watches).await;
    let says_again = async || {
        let asked = server.asked();
        (asked.iter().filter(|asked| asked.verb == "patch").count() == 2).then_some(())
    };
    eventually("an event and a pod are patched", says_again).await;
    assert!(operator.stop().await.success());
    let asked = server.asked().into_iter();
    let asked = asked.filter(|asked| !before.contains(asked));
    let asked: BTreeSet<Asked> = asked.map(anywhere).collect();
    assert_eq!(asked, granted(&manifests()));
}

/// A namespace that Berth says something of, as another operator has before: what was asked for that.
async fn in_trouble(server: &ApiServer, sink: &Sink) -> BTreeSet<Asked> {
    let kubernetes = Kubernetes::of(server).await;
    history::begin(&kubernetes).await;
    let former = pod_with_address(&kubernetes, "old", json!({})).await;
    sink.troubles().set_former_holders(vec![former]);
    let asked = server.asked();
    sink.troubles().are(vec![Trouble {
        kind: "Namespace".to_owned(),
        name: "shop".to_owned(),
        reason: "SubnetFull".to_owned(),
        ..Trouble::default()
    }]);
    let other = Operator::start("other", server.kubeconfig(), sink.endpoint());
    let says = async || {
        let asked = server.asked();
        asked
            .iter()
            .any(|asked| asked.resource == "events")
            .then_some(())
    };
    eventually("an event", says).await;
    assert!(other.stop().await.success());
    asked
}

/// Events and pods are written in every namespace, and under any name.
fn anywhere(asked: Asked) -> Asked {
    match asked.resource.as_str() {
        "events" | "pods/status" => Asked {
            namespace: String::new(),
            name: String::new(),
            ..asked
        },
        _ => asked,
    }
}

/// Promise (negative control): a right that is asked for beyond the role is seen.
#[tokio::test]
async fn a_new_right_is_seen() {
    let server = ApiServer::start().await;
    let kubernetes = Kubernetes::of(&server).await;
    history::begin(&kubernetes).await;
    let beyond: Vec<Asked> = server
        .asked()
        .difference(&granted(&manifests()))
        .cloned()
        .collect();
    assert!(
        beyond.iter().any(|asked| asked.verb == "create"),
        "{beyond:?}"
    );
}
