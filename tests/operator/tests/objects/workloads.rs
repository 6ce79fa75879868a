//! Claim templates and workloads, with an operator that may not read the optional workloads.

use berth_testkit::polling::eventually;
use serde_json::json;

use crate::world::{World, items};

const ROLE: &str = "/apis/rbac.authorization.k8s.io/v1/clusterroles/berth-operator";

/// Promise: without the right to read Jobs, a template still serves a CronJob's scheduled pods. Mistakes become events, and the printed patch works.
#[tokio::test(flavor = "multi_thread")]
async fn a_narrow_role_is_enough() {
    let world = World::start().await;
    let api = &world.api;
    let role = api.kubernetes.get(ROLE).await.expect("the role");
    let mut rules = items(&role["rules"]).to_vec();
    rules.retain(|rule| {
        !matches!(
            rule["apiGroups"][0].as_str(),
            Some("apps" | "batch" | "argoproj.io")
        )
    });
    rules.push(json!({"apiGroups": ["apps"], "resources": ["statefulsets", "deployments"], "verbs": ["list", "watch"]}));
    api.kubernetes.patch(ROLE, &json!({"rules": rules})).await;
    let spec = "workload: {kind: cronjobs.batch, name: export}, podSelector: {matchLabels: {app: etl}}, vSwitch: storage, slots: 1";
    api.declare("IPClaimTemplate", "export", spec)
        .expect("valid");
    let containers = json!([{"name": "main", "image": "main"}]);
    let labels = json!({"app": "etl"});
    let set = json!({
        "metadata": {"name": "queue", "annotations": {"berth.io/static-address": "keep"}},
        "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": {"containers": containers}}},
    });
    api.kubernetes
        .create("/apis/apps/v1/namespaces/shop/statefulsets", &set)
        .await;
    let _operator = world.operator(&[]);
    api.reason("ipclaimtemplates/export", "Applied").await;

    let name = "export-29451720-x7k2p";
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "name": "export-29451720", "uid": "1", "controller": true});
    let pod = json!({
        "metadata": {"name": name, "labels": labels, "ownerReferences": [job]},
        "spec": {"nodeName": "worker-1", "containers": containers},
    });
    let pod = api
        .kubernetes
        .create("/api/v1/namespaces/shop/pods", &pod)
        .await;
    let add = berth_operator_tests::pod::add(name, pod["metadata"]["uid"].as_str().expect("a uid"));
    let given = eventually("an address", async || {
        world.berth.allocate(add.clone()).await.ok()
    });
    assert_eq!(given.await.claim, "default/shop/export#0");

    let note = api.event("web", "TemplateUnmatched").await;
    assert!(note.contains("edit ipclaimtemplate web"), "{note}");
    let note = api.event("queue", "AnnotationMisplaced").await;
    let note: String = serde_json::from_str(&note).expect("a text");
    let command = note.split('`').nth(1).expect("a command");
    api.run("sh", &["-c", command], "").expect("patched");
    let moved =
        api.kubectl("get -n shop sts/queue -o jsonpath={.spec.template.metadata.annotations}");
    assert!(moved.contains("keep"), "{moved}");
}
