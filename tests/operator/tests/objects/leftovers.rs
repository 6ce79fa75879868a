//! The hooks of an uninstall whose pods never ran.

use berth_operator_tests::operator::Operator;
use berth_operator_tests::sink::Sink;
use berth_testkit::polling::eventually;
use serde_json::json;

use crate::world::Api;

const KINDS: &str =
    "jobs,daemonsets,serviceaccounts,roles,rolebindings,clusterroles,clusterrolebindings";
const AGENTS: &str = "/apis/apps/v1/namespaces/berth/daemonsets/berth-agent";
const JOB: &str = "/apis/batch/v1/namespaces/kube-system/jobs/berth-uninstall";

/// Lets an operator delete what it will, and returns the objects that still have a hook's name.
async fn kept_by_operator(api: &Api) -> Vec<String> {
    let kubeconfig = api.kubeconfig_of("berth", "berth-operator");
    let subnets = format!("--subnets={}/none", api.folder.path().display());
    let flags = ["--lease-namespace=berth", "--servers=app=none", &subnets];
    let sink = Sink::start().await;
    let operator = Operator::start_with("one", &kubeconfig, sink.endpoint(), &flags);
    operator.await_log("no hook of an earlier uninstall").await;
    operator.stop().await;
    let all = api.kubectl(&format!("get {KINDS} --all-namespaces --output=name"));
    let is_hook =
        |name: &&str| name.ends_with("/berth-cleanup") || name.ends_with("/berth-uninstall");
    all.lines().filter(is_hook).map(str::to_owned).collect()
}

/// Promise: the operator deletes all hooks that are older than its install. Controls: younger hooks stay, as does another chart's hook of the same name.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_install_deletes_earlier_hooks() {
    let api = Api::start().await;
    api.kubectl("create serviceaccount berth-cleanup --namespace=shop");
    api.kubectl("annotate serviceaccount berth-cleanup --namespace=shop helm.sh/hook=post-delete");
    let hooks = api.run("helm", &["get", "hooks", "berth", "--namespace=berth"], "");
    // The hooks of release 0.9.0 have no label.
    let hooks = hooks.expect("hooks").replace("berth.io/owned", "unrelated");
    api.run("kubectl", &["create", "--filename=-"], &hooks)
        .expect("valid");
    assert_eq!(kept_by_operator(&api).await.len(), 9);

    let job = api.kubernetes.get(JOB).await.expect("the last hook");
    let mut agents = api.kubernetes.get(AGENTS).await.expect("installed");
    agents["metadata"] = json!({"name": "berth-agent"});
    // Kubernetes records whole seconds.
    eventually("the agents are younger than the hooks", async || {
        api.kubernetes.delete(AGENTS).await;
        let new = api
            .kubernetes
            .create(AGENTS.trim_end_matches("/berth-agent"), &agents)
            .await;
        new["metadata"]["creationTimestamp"] != job["metadata"]["creationTimestamp"]
    })
    .await;
    assert_eq!(
        kept_by_operator(&api).await,
        ["serviceaccount/berth-cleanup"]
    );
}
