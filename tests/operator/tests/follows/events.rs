//! What is wrong stands where people look.

use berth_operator_tests::history;
use berth_operator_tests::kubernetes::Kubernetes;
use berth_operator_tests::operator::Operator;
use berth_operator_tests::sink::Sink;
use berth_proto::v1::Trouble;
use berth_testkit::polling::eventually;
use serde_json::{Value, json};

const EVENTS: &str = "/apis/events.k8s.io/v1/events";

async fn node(kubernetes: &Kubernetes, name: &str) -> Value {
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}});
    kubernetes.create("/api/v1/nodes", &node).await
}

fn trouble(name: &str, reason: &str) -> Trouble {
    Trouble {
        kind: "Node".to_owned(),
        name: name.to_owned(),
        reason: reason.to_owned(),
        message: format!("{name} is not registered: {}", "do this. ".repeat(200)),
        ..Trouble::default()
    }
}

/// Promise: an object in trouble has one event for each reason, as Kubernetes takes them, with cause and next step. The next operator goes on with it and counts.
/// Of an object that is not there nothing is said.
#[tokio::test]
async fn an_object_in_trouble_has_one_event() {
    let (kubernetes, sink) = (Kubernetes::any().await, Sink::start().await);
    history::begin(&kubernetes).await;
    let made = node(&kubernetes, "worker-1").await;
    let gone = trouble("worker-9", "UnknownNode");
    sink.troubles()
        .are(vec![gone, trouble("worker-1", "UnknownNode")]);
    for count in 1..3 {
        let operator = Operator::start("one", kubernetes.kubeconfig(), sink.endpoint());
        let written = eventually("its event", async || {
            let events = kubernetes.list(EVENTS).await;
            let ours = |event: &&Value| event["reportingController"] == "berth.io/operator";
            let ours: Vec<Value> = events.iter().filter(ours).cloned().collect();
            let said = ours.first()?["series"]["count"].as_i64().unwrap_or(1);
            (said == count).then_some(ours)
        });
        let written = written.await;
        assert_eq!(written.len(), 1, "{written:?}");
        let event = &written[0];
        assert_eq!(event["regarding"]["uid"], made["metadata"]["uid"]);
        assert_eq!(
            (&event["reason"], &event["type"]),
            (&json!("UnknownNode"), &json!("Warning"))
        );
        let note = event["note"].as_str().expect("a note");
        assert!(note.starts_with("worker-1 is not registered") && note.len() <= 1_024);
        assert!(operator.stop().await.success());
    }
}
