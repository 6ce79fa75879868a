//! What a pod should have: the ADD, `policy match` and `check` agree on it, and a difference is reported with its remedy.

use crate::definitions::Site;
use crate::facts::Source;
use crate::harness::*;
use crate::multus::{key_claim, pod, site};
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{self, claims_client::ClaimsClient, policies_client::PoliciesClient};

const ADDRESS: &str = "berth.io/address";
const STATIC: &str = "berth.io/static-address";
const API: &str = "Deployment/api";

async fn terminate(source: &mut Source, name: &str) {
    let fact = v1::PodFact {
        namespace: "web".into(),
        name: name.into(),
        uid: format!("uid-of-{name}"),
        owner: API.into(),
        addresses: Some(v1::PodAddresses {
            is_terminating: true,
            ..Default::default()
        }),
        ..Default::default()
    };
    source.say(Report::Pod(fact)).await.expect("taken");
}

/// What a pod that has to wait is told.
async fn told(site: &mut Site, name: &str) -> String {
    let hasty = v1::AllocateRequest {
        deadline_ms: 2_000,
        ..add(name)
    };
    site.refused(hasty).await.message
}

async fn one_slot(site: &Site, overflow: &str) {
    let template = v1::SetClaimTemplateRequest {
        cluster: "main".into(),
        namespace: "web".into(),
        name: "api".into(),
        workload: API.into(),
        vswitch: "pods".into(),
        slots: 1,
        overflow: overflow.into(),
        ..Default::default()
    };
    let mut claims = ClaimsClient::new(site.berthd.channel().await);
    claims.set_claim_template(template).await.expect("set");
}

async fn assert_warns(site: &mut Site, text: &str) {
    let warnings = site.warnings().await;
    assert!(warnings.contains(text), "{warnings}");
}

/// Promise: a pod gets its annotated address through the key that reserves it, and `policy match` says so. Another namespace's pod does not.
#[tokio::test]
async fn a_reserved_address_is_taken_through_its_claim() {
    let (mut site, mut source) = site().await;
    key_claim(&mut site, "vip", "pods", "10.0.3.77").await;
    let mut stranger = add("stranger");
    stranger.pod.as_mut().expect("a pod").namespace = "other".into();
    let own = [(ADDRESS.to_owned(), "10.0.3.77".to_owned())].into();
    stranger.annotations = Some(v1::PodAnnotations { own });
    let said = site.refused(stranger).await.message;
    assert!(said.contains("claim outside this namespace"), "{said}");

    pod(&mut source, ("a", "a"), "", &[(ADDRESS, "10.0.3.77")]).await;
    let asked = v1::MatchPodRequest {
        cluster: "main".into(),
        namespace: "web".into(),
        pod: "a".into(),
    };
    let matched = PoliciesClient::new(site.berthd.channel().await)
        .match_pod(asked)
        .await
        .expect("matched")
        .into_inner();
    assert_eq!(matched.annotations, ["berth.io/address=10.0.3.77"]);
    assert_eq!(
        matched.request.last().expect("a policy"),
        "release policy keep (claim main/web/key=vip)"
    );
    assert_eq!(site.given(add("a")).await, "10.0.3.77");
    assert_eq!(site.warnings().await, "");
}

/// Promise: a rollout that waits for its own address hears of maxSurge, and is not offered the running pod's address. Once the old pod
/// terminates, it is an ordinary hand-over (the control).
#[tokio::test]
async fn a_rollout_is_told_that_it_waits_for_itself() {
    let (mut site, mut source) = site().await;
    for name in ["old", "new"] {
        pod(&mut source, (name, name), API, &[(ADDRESS, "10.0.3.77")]).await;
    }
    site.given(add("old")).await;
    let said = told(&mut site, "new").await;
    assert!(
        said.contains("maxSurge: 0") && !said.contains("--confirmed-gone"),
        "{said}"
    );
    terminate(&mut source, "old").await;
    let said = told(&mut site, "new").await;
    assert!(
        !said.contains("maxSurge: 0") && said.contains("--confirmed-gone"),
        "{said}"
    );
}

/// Promise: with too few slots a rollout hears of maxSurge. A pod that overflows is reported once a slot is free, and not before.
#[tokio::test]
async fn a_pod_beside_a_free_slot_is_reported() {
    let (mut site, mut source) = site().await;
    one_slot(&site, "wait").await;
    for name in ["old", "new"] {
        pod(&mut source, (name, name), API, &[]).await;
    }
    site.given(add("old")).await;
    let said = told(&mut site, "new").await;
    assert!(said.contains("maxSurge: 0"), "{said}");
    one_slot(&site, "dynamic").await;
    site.given(add("new")).await;
    assert_eq!(site.warnings().await, "");
    site.end(&add("old")).await;
    assert_warns(
        &mut site,
        "a slot is free, so run `kubectl delete pod new -n web`",
    )
    .await;
}

/// Promise: a pod beside its own unused claim gets a warning, until it terminates.
#[tokio::test]
async fn a_pod_beside_its_claim_is_reported() {
    let (mut site, mut source) = site().await;
    pod(&mut source, ("a", "a"), API, &[]).await;
    site.given(add("a")).await;
    let claim = v1::CreateClaimRequest {
        cluster: "main".into(),
        namespace: "web".into(),
        pod: "a".into(),
        vswitch: "pods".into(),
        addresses: vec!["10.0.3.77".into()],
        policy: "never".into(),
        ..Default::default()
    };
    site.admin.create_claim(claim).await.expect("created");
    assert_warns(
        &mut site,
        "to get 10.0.3.77, run `kubectl delete pod a -n web`",
    )
    .await;
    // The pod gets an event, and so does its Deployment.
    assert_eq!(site.events().await, ["AddressDiffers"; 2]);
    terminate(&mut source, "a").await;
    assert_eq!(site.warnings().await, "");
}

/// Promise: each edit of an annotation or a rule is reported with the command that mends it, but not from the facts of a namesake.
/// The rule counts the pod that is outside it.
#[tokio::test]
async fn an_edit_is_reported() {
    let (mut site, mut source) = site().await;
    let who = ("a", "a");
    pod(&mut source, who, "", &[(STATIC, "ttl=10m")]).await;
    site.given(add("a")).await;
    for (edit, remedy) in [
        ((STATIC, " Keep"), "claim extend main/web/a --policy keep"),
        ((STATIC, "always"), "is not a release policy"),
        (
            (ADDRESS, "10.0.3.77"),
            ": run `kubectl delete pod a -n web`",
        ),
        (("berth.io/claim", "vip"), "claim delete main/web/a"),
        (
            ("berth.io/vswitch", "Backup"),
            ": run `kubectl delete pod a -n web`",
        ),
    ] {
        pod(&mut source, ("namesake", "a"), "", &[edit]).await;
        assert_eq!(site.warnings().await, "");
        pod(&mut source, who, "", &[edit]).await;
        assert_warns(&mut site, remedy).await;
    }
    pod(&mut source, who, "", &[(STATIC, "ttl=600s")]).await;
    assert_eq!(site.warnings().await, "");
    let rule = v1::SetPodNetworkingRequest {
        name: "all".into(),
        match_all: true,
        vswitches: vec!["storage".into()],
        ..Default::default()
    };
    let mut rules = PoliciesClient::new(site.berthd.channel().await);
    let mut count_outside = async |rule| {
        let set = rules.set_pod_networking(rule).await.expect("set");
        set.into_inner().reach.expect("it leads").outside
    };
    assert_eq!(count_outside(rule.clone()).await, 1);
    assert_warns(&mut site, "should have vSwitch storage (PodNetworking all)").await;
    assert_warns(&mut site, "claim move main/web/a --vswitch storage").await;
    let vswitches = Vec::new();
    assert_eq!(
        count_outside(v1::SetPodNetworkingRequest { vswitches, ..rule }).await,
        0
    );
}

/// Promise: a pod that was faster than its rule is offered its present address only if the rule permits that vSwitch.
#[tokio::test]
async fn a_remedy_keeps_no_address_that_the_rule_forbids() {
    let (mut site, mut source) = site().await;
    pod(&mut source, ("a", "a"), "", &[]).await;
    site.given(add("a")).await;
    for (vswitch, may_keep) in [("storage", false), ("pods", true)] {
        let rule = v1::SetPodNetworkingRequest {
            name: "all".into(),
            match_all: true,
            vswitches: vec![vswitch.into()],
            allocation_type: "fixed".into(),
            release: "never".into(),
            ..Default::default()
        };
        PoliciesClient::new(site.berthd.channel().await)
            .set_pod_networking(rule)
            .await
            .expect("set");
        let warnings = site.warnings().await;
        assert!(warnings.contains("kubectl delete pod a"), "{warnings}");
        assert_eq!(warnings.contains("claim create"), may_keep, "{warnings}");
    }
}

/// Promise: a key's IPClaim gets the address that a pod has long had by its annotation, by the printed remedy and without cooling.
#[tokio::test]
async fn a_late_object_takes_an_annotated_address_over() {
    let (mut site, mut source) = site().await;
    pod(&mut source, ("a", "a"), API, &[(ADDRESS, "10.0.3.77")]).await;
    site.given(add("a")).await;
    let claim = v1::CreateClaimRequest {
        cluster: "main".into(),
        namespace: "web".into(),
        key: "vip".into(),
        vswitch: "pods".into(),
        addresses: vec!["10.0.3.77".into()],
        policy: "never".into(),
        declared_wall_ms: u64::MAX,
        ..Default::default()
    };
    let refused = site.admin.create_claim(claim.clone()).await;
    let said = refused.expect_err("a pod has it").to_string();
    assert!(said.contains("scale the workload down"), "{said}");
    site.end(&add("a")).await;
    let created = site.admin.create_claim(claim).await.expect("created");
    assert_eq!(created.into_inner().addresses, ["10.0.3.77"]);
}
