//! Egress claims whose namespace is deleted.

use crate::facts::Source;
use crate::harness::*;
use berth_proto::v1;
use berth_proto::v1::facts_report::Report;
use berthd_facts::OPERATOR_EPOCH_MIN;

const CLAIM: &str = "main/web/egress=partner";

/// Reports the namespace "web" with this UID, and its pod `pod`, as a new operator would.
async fn report(berthd: &Berthd, epoch: u64, uid: &str, pod: &str) -> Source {
    let mut source = Source::begin(berthd, OPERATOR_EPOCH_MIN + epoch)
        .await
        .expect("begun");
    let namespace = v1::NamespaceFact {
        name: "web".into(),
        uid: uid.into(),
        ..Default::default()
    };
    let pod = v1::PodFact {
        namespace: "web".into(),
        name: pod.into(),
        uid: format!("uid-of-{pod}"),
        ..Default::default()
    };
    let synced = Report::Synced(v1::FactsSynced {});
    for report in [Report::Namespace(namespace), Report::Pod(pod), synced] {
        source.say(report).await.expect("taken");
    }
    source
}

async fn declare(berthd: &Berthd) -> v1::Claim {
    let request = v1::SetEgressClaimRequest {
        name: CLAIM.into(),
        vswitches: vec!["public".into()],
        addresses: vec!["10.0.4.200".into()],
        ..Default::default()
    };
    let mut claims = v1::claims_client::ClaimsClient::new(berthd.channel().await);
    let set = claims.set_egress_claim(request).await;
    set.expect("a claim").into_inner()
}

fn selected_pods(claim: &v1::Claim) -> Vec<&str> {
    let pods = claim.egress.iter().flat_map(|status| &status.pods);
    pods.map(|pod| pod.name.as_str()).collect()
}

/// Promise: if a namespace is replaced while the operator is away, no pod starts until it returns.
/// The egress claim then keeps its address and selects no pod, even after a restart of the server.
/// Control: once the claim is declared again, it selects the same pod.
#[tokio::test]
async fn a_new_namespace_inherits_no_egress_claim() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    world(&mut berthd.admin().await, "10.0.3.0/24").await;
    let public = v1::CreateVSwitchRequest {
        outside: Some(v1::Outside {
            announce: "link".into(),
            ..Default::default()
        }),
        ..vswitch("public", "10.0.4.0/24")
    };
    let created = berthd.admin().await.create_v_switch(public).await;
    created.expect("a vSwitch");
    let first = report(&berthd, 1, "first", "billing").await;
    declare(&berthd).await;
    drop(first);

    let early = v1::AllocateRequest {
        deadline_ms: 1_500,
        annotations: Some(Default::default()),
        ..add("stranger")
    };
    eventually("the pod waits for the operator", async || {
        let waits = refusal(&refused_add(&mut berthd.allocator().await, early.clone()).await);
        assert!(!waits.message.contains("selects pod stranger"), "{waits:?}");
        waits.message.contains("berthctl operator dismiss")
    })
    .await;
    berthd.kill();

    let berthd = Berthd::dev(folder.path(), &[]);
    let _second = report(&berthd, 2, "second", "stranger").await;
    let retry = v1::AllocateRequest {
        deadline_ms: 25_000,
        ..early
    };
    berthd
        .allocator()
        .await
        .allocate(retry)
        .await
        .expect("no claim selects it");
    let mut admin = berthd.admin().await;
    let get = v1::GetClaimRequest {
        name: CLAIM.into(),
        ..Default::default()
    };
    eventually("the claim is suspended", async || {
        let claim = admin
            .get_claim(get.clone())
            .await
            .expect("kept")
            .into_inner();
        assert_eq!(claim.addresses, ["10.0.4.200"]);
        assert!(selected_pods(&claim).is_empty());
        claim.egress.is_some_and(|status| status.is_suspended)
    })
    .await;
    declare(&berthd).await;
    eventually("the claim selects the pod again", async || {
        let claim = admin.get_claim(get.clone()).await.expect("kept");
        selected_pods(claim.get_ref()) == ["stranger"]
    })
    .await;
}
