//! Pods' owners, from Kubernetes to claim templates, the history and `berthctl claim prune`.

use berth_client::{Client, Options};
use berth_operator_tests::api_server::ApiServer;
use berth_operator_tests::kubernetes::Kubernetes;
use berth_operator_tests::operator::Operator;
use berth_operator_tests::{history, pod};
use berth_proto::v1::{AllocateRequest, ReleaseRequest};
use berth_testkit::berthctl;
use berth_testkit::polling::eventually;
use berth_testkit::process::{Cluster, Setup};
use serde_json::{Value, json};

const PODS: &str = "/api/v1/namespaces/shop/pods";
const BATCH: &str = "/apis/batch/v1/namespaces/shop";

fn owned(name: &str, kind: &str, owner: &str) -> Value {
    let owner = json!({"kind": kind, "name": owner, "controller": true});
    json!({"metadata": {"name": name, "labels": {"app": name}, "ownerReferences": [owner]}, "spec": {"nodeName": "worker-1"}})
}

/// Creates a pod, and returns its ADD.
async fn create(kubernetes: &Kubernetes, name: &str, kind: &str, owner: &str) -> AllocateRequest {
    let made = kubernetes.create(PODS, &owned(name, kind, owner)).await;
    pod::add(name, made["metadata"]["uid"].as_str().expect("a uid"))
}

async fn delete(kubernetes: &Kubernetes, berth: &Client, add: AllocateRequest) {
    let del = ReleaseRequest {
        attachment: add.attachment,
        node: add.node,
        boot_id: add.boot_id,
        invoked_at_ms: 2_000,
        ..ReleaseRequest::default()
    };
    berth.release(del).await.expect("a DEL");
    kubernetes
        .delete(&format!("{PODS}/{}", add.pod.expect("a pod").name))
        .await;
}

/// Promise: templates serve a CronJob and labels, and the history has owners, also of a pod that started before the operator.
/// Only a confirmed prune deletes the slots of a deleted CronJob, and it spares the other template (negative control).
#[tokio::test(flavor = "multi_thread")]
async fn owners_reach_templates_history_and_prune() {
    let server = ApiServer::start().await;
    let kubernetes = Kubernetes::of(&server).await;
    history::begin(&kubernetes).await;
    let cluster = tokio::task::spawn_blocking(|| Cluster::start_with(1, &Setup::default())).await;
    let cluster = cluster.expect("no panic").expect("berthd");
    let berth = Client::new(Options::endpoints(cluster.endpoints())).expect("a client");
    let run = |words: &str| {
        let mut command = berthctl::command(&cluster.endpoints());
        let output = command
            .args(words.split(' '))
            .arg("--timeout=60s")
            .output()
            .expect("it runs");
        output
            .status
            .success()
            .then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    };
    let shows = async |words: &str, text: &str| {
        eventually(words, async || {
            run(words).filter(|said| said.contains(text))
        })
        .await
    };
    run("vswitch create pods --zone a --cidr 10.0.0.0/24").expect("a vSwitch");
    run("node register worker-1 --zone a").expect("a node");
    let early = create(&kubernetes, "etl-load-1234", "Workflow", "etl").await;
    berth.allocate(early.clone()).await.expect("an address");
    assert_eq!(run("claim list --orphaned"), None, "there are no facts");

    run("claim template set shop/export --workload cj/export --slots 2 --vswitch pods")
        .expect("set");
    run("claim template set shop/pay -l app=pay --slots 1 --vswitch pods").expect("set");
    kubernetes
        .create(
            &format!("{BATCH}/cronjobs"),
            &json!({"metadata": {"name": "export"}}),
        )
        .await;
    kubernetes
        .create(&format!("{BATCH}/jobs"), &owned("now", "CronJob", "export"))
        .await;
    let _operator = Operator::start("one", server.kubeconfig(), &cluster.endpoints()[0]);
    shows("holdings --workload etl", "etl-load-1234").await;
    delete(&kubernetes, &berth, early).await;
    for (name, job, slot) in [("now-x2x9z", "now", "export#0"), ("pay", "once", "pay#0")] {
        let add = create(&kubernetes, name, "Job", job).await;
        let given = berth.allocate(add.clone()).await.expect("a slot");
        assert_eq!(given.claim, format!("default/shop/{slot}"));
        delete(&kubernetes, &berth, add).await;
    }
    shows("holdings --workload Workflow/etl", "etl-load-1234").await;
    shows("holdings --workload export", "now-x2x9z").await;

    kubernetes.delete(&format!("{BATCH}/cronjobs/export")).await;
    shows("claim prune --dry-run", "CronJob/export").await;
    assert_eq!(run("claim prune"), None, "nobody has confirmed it");
    shows("claim prune --yes", "export#1").await;
    assert!(!shows("claim list", "pay#0").await.contains("export"));
}
