//! The IPClaims that show claims which no object declares.

use berth_proto::v1::{
    Claim, CreateClaimRequest, DeleteClaimRequest, ListClaimsRequest, ListWarningsRequest,
};
use berth_testkit::polling::eventually;
use berth_testkit::repetitions;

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
/// same name frees anything. A deletion that waits says why.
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
    api.event(used.trim_start_matches("ipclaims/"), "InUse")
        .await;
    assert!(world.claim("used").await.expect("in use").is_ending);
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
}

/// Promise: `kubectl replace --force` of an exported object keeps the address and the policy. A
/// plain deletion frees it (the control), until a user-written object declares the claim again.
#[tokio::test(flavor = "multi_thread")]
async fn a_forced_replacement_keeps_the_address() {
    let world = World::start().await;
    let api = &world.api;
    let _operator = world.operator(&[]);
    api.reason("vswitches/storage", "Applied").await;
    let object = generate(&world, "stopped").await;
    let before = world.claim("stopped").await.expect("there");

    let exported = api.kubectl(&format!("get --namespace=shop {object} --output=yaml"));
    let replace = ["replace", "--force", "--validate=false", "--filename=-"];
    api.run("kubectl", &replace, &exported).expect("replaced");
    let after = eventually("the claim is back", async || world.claim("stopped").await).await;
    assert_eq!(after.addresses, before.addresses);
    assert_eq!(after.policy, before.policy);
    api.gone(&object).await;

    let object = format!("ipclaims/generated.stopped.{}", after.id);
    api.reason(&object, "Applied").await;
    api.kubectl(&format!("delete --namespace=shop {object}"));
    assert_eq!(world.claim("stopped").await, None);

    api.declare("IPClaim", "stopped", "vSwitchOptions: [storage]")
        .expect("valid");
    let status = api.reason("ipclaims/stopped", "Applied").await;
    assert_eq!(status["addresses"][0], before.addresses[0]);
}

/// Promise: no address goes with its namespace, even if that is forced and restored while no
/// operator runs. Deleting an object in the restored namespace frees its address (the control).
#[tokio::test(flavor = "multi_thread")]
async fn addresses_outlive_their_namespace() {
    const OBJECTS: &str = "/apis/berth.io/v1beta1/namespaces/leaving/ipclaims";
    const DECLARED: &str = "---
{apiVersion: berth.io/v1beta1, kind: IPClaim, metadata: {name: own}, spec: {vSwitchOptions: [storage]}}
---
{apiVersion: berth.io/v1beta1, kind: IPClaimTemplate, metadata: {name: web},
 spec: {vSwitch: storage, slots: 1, workload: {kind: Deployment, name: web}}}";
    let world = World::start().await;
    let api = &world.api;
    let claim_ids = async || {
        let listed = world.berth.list_claims(ListClaimsRequest::default()).await;
        let claims = listed.expect("listed").claims.into_iter();
        let ours = claims.filter(|claim| claim.namespace == "leaving");
        Vec::from_iter(ours.map(|claim| claim.id))
    };
    // Applies the objects, and waits until they and the two generated ones hold their finalizers.
    let declare = async || {
        let apply = [
            "apply",
            "--namespace=leaving",
            "--validate=false",
            "--filename=-",
        ];
        api.run("kubectl", &apply, DECLARED).expect("valid");
        api.kubectl(
            "wait --namespace=leaving --for=condition=Ready ipclaim/own ipclaimtemplate/web",
        );
        eventually("three IPClaims", async || {
            (api.kubernetes.list(OBJECTS).await.len() == 3).then_some(())
        })
        .await;
    };
    // No controller empties or ends a namespace here.
    let delete_namespace = || {
        api.kubectl("delete namespace leaving --wait=false");
        api.kubectl("delete --namespace=leaving ipclaims,ipclaimtemplates --all --wait=false");
    };
    let end_namespace = || {
        let namespace =
            r#"{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "leaving"}}"#;
        let finalize = [
            "replace",
            "--raw=/api/v1/namespaces/leaving/finalize",
            "--filename=-",
        ];
        api.run("kubectl", &finalize, namespace).expect("ended");
    };
    let await_deletions = async || {
        eventually("nothing is terminating", async || {
            let all =
                api.kubectl("get --namespace=leaving ipclaims,ipclaimtemplates --output=json");
            (!all.contains("deletionTimestamp")).then_some(())
        })
        .await;
    };
    let operator = world.operator(&[]);
    api.reason("vswitches/storage", "Applied").await;
    api.kubectl("create namespace leaving");
    create(&world, "leaving", "kept").await;
    declare().await;
    let ids = claim_ids().await;

    operator.stop().await;
    delete_namespace();
    end_namespace();
    api.kubectl("create namespace leaving");
    let _operator = world.operator(&[]);
    await_deletions().await;
    assert_eq!(claim_ids().await, ids);
    declare().await;
    assert_eq!(claim_ids().await, ids);

    api.kubectl("delete --namespace=leaving ipclaimtemplate/web");
    let ids = claim_ids().await;
    assert_eq!(ids.len(), 2);

    delete_namespace();
    await_deletions().await;
    assert_eq!(claim_ids().await, ids);
    let note = api.event("ipclaims.berth.io", "Orphaned").await;
    assert!(note.contains("berthctl claim delete default/leaving/own"));
    end_namespace();
}

/// Promise: an admission policy that refuses generated objects causes an event with the remedy,
/// and then a finding. Only the long run waits the minute that the finding takes.
#[tokio::test(flavor = "multi_thread")]
async fn a_refused_object_is_reported() {
    const POLICY: &str = "
{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: {name: closed}, spec: {
  matchConstraints: {resourceRules: [{apiGroups: [berth.io], apiVersions: ['*'], operations: [CREATE], resources: [ipclaims]}]},
  validations: [{expression: 'false', reason: Forbidden, message: no new claims}]}}
---
{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicyBinding, metadata: {name: closed},
 spec: {policyName: closed, validationActions: [Deny]}}";
    const PROBE: &str = "---
{apiVersion: berth.io/v1beta1, kind: IPClaim, metadata: {name: probe}, spec: {vSwitchOptions: [storage]}}";
    let world = World::start().await;
    let api = &world.api;
    let probe = || {
        let create = [
            "create",
            "--namespace=shop",
            "--dry-run=server",
            "--validate=false",
            "--filename=-",
        ];
        api.run("kubectl", &create, PROBE)
    };
    api.apply(POLICY).expect("accepted");
    eventually("the policy refuses", async || probe().err()).await;
    let _operator = world.operator(&[]);
    api.reason("vswitches/storage", "Applied").await;
    create(&world, "shop", "hidden").await;
    let note = api
        .event("ipclaims.berth.io", "GeneratedObjectFailed")
        .await;
    assert!(note.contains("berth.io/generated") && note.contains("no new claims"));
    if repetitions(false, true) {
        let find = async || {
            let answer = world.berth.list_warnings(ListWarningsRequest::default());
            let mut all = answer.await.ok()?.warnings.into_iter();
            all.find(|finding| finding.message.contains("no new claims"))
        };
        eventually("a finding", find).await;
    }
    api.kubectl("delete validatingadmissionpolicybinding closed");
    eventually("the policy is off", async || probe().ok()).await;
}
