//! The IPClaims that show claims which no object declares.

use berth_proto::v1::{Claim, CreateClaimRequest, DeleteClaimRequest, GetClaimRequest};
use berth_testkit::polling::eventually;

use crate::world::{World, path};

/// Makes a claim that no object declares.
async fn create(world: &World, namespace: &str, pod: &str) -> Claim {
    let request = CreateClaimRequest {
        namespace: namespace.into(),
        pod: pod.into(),
        vswitch: "storage".into(),
        ..CreateClaimRequest::default()
    };
    world.berth.create_claim(request).await.expect("a claim")
}

/// Makes a claim in the namespace shop, and returns its object as "ipclaims/NAME".
async fn generate(world: &World, pod: &str) -> String {
    let claim = create(world, "shop", pod).await;
    let object = format!("ipclaims/generated.{pod}.{}", claim.id);
    let status = world.api.reason(&object, "Applied").await;
    assert_eq!(status["addresses"][0], claim.addresses[0]);
    object
}

/// Promise: deleting a generated object frees its claim once no pod uses it (the control). Neither an adoption, nor a later claim of the
/// same name, nor a namespace's deletion frees anything.
#[tokio::test(flavor = "multi_thread")]
async fn only_its_own_deletion_frees_a_claim() {
    let world = World::start().await;
    let api = &world.api;
    let operator = world.operator(&[]);
    api.reason("vswitches/storage", "Applied").await;

    let used = generate(&world, "used").await;
    world.start_pod("used").await;
    api.kubernetes.delete(&path(&used)).await;
    api.reason(&used, "InUse").await;
    api.kubernetes
        .end("/api/v1/namespaces/shop/pods/used")
        .await;
    api.gone(&used).await;
    assert_eq!(world.claim("used").await, None);

    let adopted = generate(&world, "adopted").await;
    let id = world.claim("adopted").await.expect("there").id;
    api.declare("IPClaim", "adopted", "vSwitchOptions: [storage]")
        .expect("valid");
    api.gone(&adopted).await;
    assert_eq!(world.claim("adopted").await.expect("kept").id, id);

    let stale = generate(&world, "again").await;
    drop(operator);
    api.kubernetes.delete(&path(&stale)).await;
    let request = DeleteClaimRequest {
        name: "default/shop/again".into(),
        ..DeleteClaimRequest::default()
    };
    world.berth.delete_claim(request).await.expect("deleted");
    let _operator = world.operator(&[]);
    generate(&world, "again").await;
    api.gone(&stale).await;
    assert!(world.claim("again").await.is_some());

    // No controller empties or ends a namespace here.
    api.kubectl("create namespace leaving");
    let kept = create(&world, "leaving", "kept").await;
    let object = format!(
        "/apis/berth.io/v1beta1/namespaces/leaving/ipclaims/generated.kept.{}",
        kept.id
    );
    eventually("its object", async || api.kubernetes.get(&object).await).await;
    api.kubectl("delete namespace leaving --wait=false");
    api.kubernetes.delete(&object).await;
    eventually("its end", async || {
        api.kubernetes.get(&object).await.is_none().then_some(())
    })
    .await;
    let request = GetClaimRequest {
        name: kept.name,
        stale: false,
    };
    world.berth.get_claim(request).await.expect("kept");
    let namespace = r#"{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "leaving"}}"#;
    let finalize = [
        "replace",
        "--raw=/api/v1/namespaces/leaving/finalize",
        "--filename=-",
    ];
    api.run("kubectl", &finalize, namespace).expect("ended");
}
