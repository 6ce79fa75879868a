//! Removals that run none of Helm's hooks.

use std::fs;
use std::process::Command;

use berth_testkit::polling::eventually;
use berth_testkit::process::{Process, Signal, binary, program};
use serde_json::{Value, json};

use crate::world::{Api, World, path};

const SERVICE: &str = "/api/v1/namespaces/berth/services/berth-0";
const BINDING: &str =
    "/apis/rbac.authorization.k8s.io/v1/namespaces/berth/rolebindings/berth-agent";
const CLEAN_UP: &str = "/apis/apps/v1/namespaces/berth/daemonsets/berth-cleanup";

/// Deletes the chart's objects in the manifest's order. The admission policies stay, because the
/// shared API server would not enforce them again for later tests.
fn delete_manifest(api: &Api) {
    let manifest = api.run("helm", &["get", "manifest", "berth", "-nberth"], "");
    let manifest = manifest.expect("a manifest");
    let mut objects = Vec::from_iter(manifest.split("\n---\n"));
    objects.retain(|object| !object.contains("\nkind: ValidatingAdmissionPolicy"));
    let words = ["delete", "--filename=-", "--wait=false"];
    api.run("kubectl", &words, &objects.join("\n---\n"))
        .expect("deleted");
}

/// Promise: deleting the manifest ends, frees nothing, and keeps the servers' addresses. A mere
/// restart of the operator leaves the finalizers (control).
#[tokio::test(flavor = "multi_thread")]
async fn deleting_the_manifest_ends_and_frees_nothing() {
    let world = World::start().await;
    let api = &world.api;
    let subnets = api.folder.path().join("subnets.json");
    fs::write(&subnets, "[]").expect("written");
    let subnets = format!("--subnets={}", subnets.display());
    let start = async || {
        let operator = world.operator(&["--servers=app=none", &subnets]);
        operator.await_log("has a spare account").await;
        operator.await_log("recorded the installation").await;
        api.reason("ipclaims/db-0", "Applied").await;
        operator
    };
    start().await.stop().await;
    let claim = api.kubernetes.get(&path("ipclaims/db-0")).await;
    assert_eq!(
        claim.expect("there")["metadata"]["finalizers"],
        json!(["berth.io/ledger"])
    );

    let operator = start().await;
    let before = api.kubernetes.get(SERVICE).await.expect("there");
    delete_manifest(api);
    operator.stop().await;
    eventually("the definitions are gone", async || {
        !api.kubectl("get crd --output=name").contains("berth.io")
    })
    .await;
    assert!(world.claim("db-0").await.is_some() && world.vswitch("storage").await.is_some());
    let after = api.kubernetes.get(SERVICE).await.expect("restored");
    assert_eq!(after["spec"]["clusterIP"], before["spec"]["clusterIP"]);
    api.helm(&[]).expect("Helm installs again");
}

/// Runs the agent's container `node`, calls `event`, stops the container, and returns its verdict.
async fn verdict_after(api: &Api, event: impl FnOnce()) -> String {
    let folder = api.folder.path();
    let kubeconfig = api.kubeconfig_of("berth", "berth-agent");
    let text = fs::read(&kubeconfig).expect("a kubeconfig");
    let mut config: Value = serde_json::from_slice(&text).expect("JSON");
    config["contexts"][0]["context"]["namespace"] = "berth".into();
    fs::write(&kubeconfig, config.to_string()).expect("written");
    let mut command = Command::new(program("berth-operator"));
    command
        .args(["node", "--node=worker-1", "--beside-cidrs=10.42.0.0/16"])
        .env("KUBECONFIG", kubeconfig)
        .env("BERTH_CNI_BIN_DIR", folder)
        .env("BERTH_AGENT_SOCKET", folder.join("agent.sock"));
    for name in ["BERTH_TLS_CA", "BERTH_TLS_CERT", "BERTH_TLS_KEY"] {
        command.env(name, folder.join(name));
    }
    let log = tempfile::NamedTempFile::new().expect("a file");
    let mut node = Process::start(&mut command, log.path()).expect("it starts");
    eventually("both watches are open", async || {
        node.log().text().matches("watching the DaemonSet").count() == 2
    })
    .await;
    event();
    node.signal(Signal::TERM).expect("it runs");
    eventually("the container ends", async || node.ended()).await;
    fs::read_to_string(folder.join("removal")).expect("a verdict")
}

/// Promise: a node is not handed back after a restart, or if the API server only refuses to answer.
/// It is after the deletion of the manifest, which takes its rights first (control).
#[tokio::test(flavor = "multi_thread")]
async fn only_a_deleted_daemon_set_hands_a_node_back() {
    let api = Api::start().await;
    assert_eq!(verdict_after(&api, || {}).await, "");
    let binding = api.kubernetes.get(BINDING).await.expect("installed");
    let refuse = || drop(api.kubectl("delete rolebinding berth-agent --namespace=berth"));
    assert_eq!(verdict_after(&api, refuse).await, "");
    api.create_again(BINDING, binding).await;
    assert_eq!(
        verdict_after(&api, || delete_manifest(&api)).await,
        "deleted"
    );
}

/// Promise: `uninstall` gives the clean-up the install's settings, also when it is repeated after
/// the release is gone, and Helm can install again. An unconfirmed purge changes nothing, and
/// a user's object with the name of one of the chart's stays.
#[tokio::test(flavor = "multi_thread")]
async fn an_uninstall_can_be_repeated() {
    let values = "image.repository=registry.example.org/berth,imagePullSecrets[0].name=key,\
        agent.podLabels.team=net,agent.nodeSelector.pool=a,apiServer.host=192.0.2.1";
    let api = Api::start_with(&crate::world::newest_release(), &[values]).await;
    let berthctl = binary("berthctl").expect("built");
    let uninstall = |option| {
        let outcome = api.run(&berthctl.to_string_lossy(), &["uninstall", option], "");
        outcome.expect_err("this cluster runs no pods")
    };
    api.kubectl("create role berth-client --namespace=berth --verb=get --resource=pods");
    assert!(uninstall("--purge").contains("nothing was changed"));
    api.kubectl("get daemonset berth-agent --namespace=berth");
    for _ in 0..2 {
        let error = uninstall("--step-timeout=1ms");
        assert!(error.contains("berth/berth-cleanup lacks pods"), "{error}");
        let set = api.kubernetes.get(CLEAN_UP).await.expect("created");
        let pod = set["spec"]["template"].to_string();
        for setting in [
            "registry.example.org/",
            "\"key\"",
            "\"team\"",
            "\"pool\"",
            "192.0.2.1",
        ] {
            assert!(pod.contains(setting), "{setting} is not in {pod}");
        }
        api.kubernetes.delete(CLEAN_UP).await;
    }
    let roles = api.kubectl("get roles --namespace=berth --output=name");
    assert!(roles.contains("/berth-client") && !roles.contains("/berth-agent"));
    assert_eq!(
        api.run("helm", &["list", "--short", "-nberth"], ""),
        Ok(String::new())
    );
    api.helm(&[]).expect("Helm installs again");
}
