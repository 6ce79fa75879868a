//! Deleted objects and definitions.

use berth_proto::v1::{ClaimState, ReleaseClaimRequest};
use berth_testkit::process::binary;

use crate::world::{World, path};

const DEFINITION: &str =
    "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/ipclaims.berth.io";

/// Promise: a deleted definition and a renamed object free no address. A deleted object does (negative control), but not before its pod is gone.
#[tokio::test(flavor = "multi_thread")]
async fn only_a_deleted_object_deletes_its_row() {
    let world = World::start().await;
    let (api, _operator) = (&world.api, world.operator(&[]));
    api.reason("ipclaims/db-0", "Applied").await;
    let id = world.claim("db-0").await.expect("there").id;
    let definition = api.kubernetes.get(DEFINITION).await.expect("installed");
    api.kubectl("delete crd ipclaims.berth.io");
    api.event("ipclaims.berth.io", "DefinitionMissing").await;
    api.create_again(DEFINITION, definition).await;
    api.await_definitions().await;
    api.apply_examples();
    api.reason("ipclaims/db-0", "Applied").await;
    api.declare("IPClaim", "renamed", "pod: db-0, vSwitchOptions: [storage]")
        .expect("valid");
    api.kubectl("delete --namespace=shop ipclaim/db-0");
    api.reason("ipclaims/renamed", "Applied").await;
    assert_eq!(world.claim("db-0").await.expect("there").id, id);

    world.start_pod("db-0").await;
    api.kubectl("delete berth --all --namespace=shop --wait=false");
    api.reason("ipclaims/renamed", "InUse").await;
    api.reason("vswitches/storage", "InUse").await;
    let request = ReleaseClaimRequest {
        name: "default/shop/db-0".into(),
        confirmed_gone: true,
        change: None,
    };
    // The operator may delete the claim before the answer is read from it.
    println!("{:?}", world.berth.release_claim(request).await);
    // Berth deletes a vSwitch only after all claims, templates, rules and pools that name it.
    for name in ["storage", "vpc-h"] {
        api.gone(&format!("vswitches/{name}")).await;
        assert_eq!(world.vswitch(name).await, None);
    }
}

/// Promise: no finalizer blocks a namespace for ever: not for a pod that stays, not without servers, and not after `helm uninstall`.
#[tokio::test(flavor = "multi_thread")]
async fn no_finalizer_stays() {
    let mut world = World::start().await;
    let (api, operator) = (&world.api, world.operator(&["--finalizer-seconds=1"]));
    for object in ["ipclaims/db-0", "ipclaimtemplates/web", "vswitches/storage"] {
        api.reason(object, "Applied").await;
    }
    world.start_pod("db-0").await;
    api.kubernetes.delete(&path("ipclaims/db-0")).await;
    api.gone("ipclaims/db-0").await;
    let claim = world.claim("db-0").await.expect("it stays");
    assert_eq!(claim.state(), ClaimState::Bound);
    assert!(claim.is_ending, "the ledger has recorded the deletion");

    world.cluster.members()[0].kill().expect("killed");
    api.kubernetes.delete(&path("ipclaimtemplates/web")).await;
    api.gone("ipclaimtemplates/web").await;
    let orphan = api.event("ipclaimtemplates.berth.io", "Orphaned").await;
    assert!(orphan.contains("default/shop/web"), "{orphan}");
    let for_tenants =
        "get events --namespace=default --field-selector=reason=Orphaned --output=name";
    assert_eq!(api.kubectl(for_tenants), "", "it names a tenant's template");

    operator.kill();
    api.kubernetes.delete(&path("vswitches/storage")).await;
    assert!(
        api.kubernetes
            .get(&path("vswitches/storage"))
            .await
            .is_some()
    );
    let hooks = api.run("helm", &["get", "hooks", "berth", "--namespace=berth"], "");
    api.run(
        "kubectl",
        &["create", "--filename=-"],
        &hooks.expect("hooks"),
    )
    .expect("valid");
    let kubeconfig = format!(
        "--kubeconfig={}",
        api.kubeconfig_of("kube-system", "berth-uninstall")
            .display()
    );
    let program = binary("berth-operator").expect("built");
    api.run(
        program.to_str().expect("text"),
        &["remove-finalizers", &kubeconfig],
        "",
    )
    .expect("removed");
    api.gone("vswitches/storage").await;
}
