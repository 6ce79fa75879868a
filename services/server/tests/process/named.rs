//! Claims and templates that name their addresses, on a vSwitch with two families.

use crate::claims::claim;
use crate::facts::Source;
use crate::harness::*;
use crate::multus;
use berth_proto::v1::claims_client::ClaimsClient;
use berth_proto::v1::{self, facts_report::Report};
use berth_testkit::polling::eventually;
use std::path::Path;

/// A server that knows the pods web-0 to web-2 of a StatefulSet.
async fn start(directory: &Path) -> (Berthd, Source) {
    let berthd = Berthd::dev(directory, &[]);
    let mut admin = berthd.admin().await;
    let both = v1::CreateVSwitchRequest {
        ipv6_cidr: "fd00::/64".into(),
        cooling_ms: 600_000,
        ..vswitch("pods", "10.0.3.0/24")
    };
    admin.create_v_switch(both).await.expect("a vSwitch");
    admin.register_node(node("worker-1")).await.expect("a node");
    let mut source = Source::begin(&berthd, 1).await.expect("begun");
    for pod in ["web-0", "web-1", "web-2"] {
        let pod = v1::PodFact {
            namespace: "web".into(),
            name: pod.into(),
            uid: format!("uid-of-{pod}"),
            owner: "StatefulSet/web".into(),
            ..Default::default()
        };
        source.say(Report::Pod(pod)).await.expect("taken");
    }
    source
        .say(Report::Synced(v1::FactsSynced {}))
        .await
        .expect("taken");
    (berthd, source)
}

fn template(slots: u32, list: &[&str]) -> v1::SetClaimTemplateRequest {
    v1::SetClaimTemplateRequest {
        cluster: "main".into(),
        namespace: "web".into(),
        name: "web".into(),
        workload: "StatefulSet/web".into(),
        vswitch: "pods".into(),
        overflow: "dynamic".into(),
        slots,
        addresses: list.iter().map(ToString::to_string).collect(),
        ..Default::default()
    }
}

/// The slots' IPv4 addresses, or the refusal.
async fn set(berthd: &Berthd, request: v1::SetClaimTemplateRequest) -> String {
    let mut claims = ClaimsClient::new(berthd.channel().await);
    match claims.set_claim_template(request).await {
        Ok(made) => {
            let slots = made.get_ref().slots.iter();
            slots
                .map(|slot| slot.addresses[0].as_str())
                .collect::<Vec<_>>()
                .join(" ")
        }
        Err(status) => status.message().into(),
    }
}

/// Starts a pod, and returns its claim.
async fn run(berthd: &Berthd, pod: &str) -> String {
    let given = berthd.allocator().await.allocate(add(pod)).await;
    given.expect("an address").into_inner().claim
}

/// Promise: a claim or template that is created again gets its cooling addresses. Another does not, nor one whose holder was overridden.
#[tokio::test]
async fn cooling_is_only_for_others() {
    let directory = directory();
    let (berthd, _source) = start(directory.path()).await;
    let mut admin = berthd.admin().await;
    let named = |pod| claim(pod, &["10.0.3.7"], "never");
    let delete = v1::DeleteClaimRequest {
        name: "main/web/web-2".into(),
        override_holder: true,
        ..Default::default()
    };
    let listed = template(2, &["10.0.3.10-19"]);
    let before = set(&berthd, listed.clone()).await;
    assert_eq!(before, "10.0.3.10 10.0.3.11");
    admin.create_claim(named("web-2")).await.expect("made");
    admin.delete_claim(delete.clone()).await.expect("deleted");
    let gone = v1::DeleteClaimTemplateRequest {
        name: "main/web/web".into(),
        ..Default::default()
    };
    ClaimsClient::new(berthd.channel().await)
        .delete_claim_template(gone)
        .await
        .expect("deleted");

    let status = admin
        .create_claim(named("db"))
        .await
        .expect_err("another's");
    assert!(status.message().contains("for another"), "{status:?}");
    admin.create_claim(named("web-2")).await.expect("its own");
    assert_eq!(set(&berthd, listed).await, before);

    run(&berthd, "web-2").await;
    admin.delete_claim(delete).await.expect("deleted");
    admin
        .create_claim(named("web-2"))
        .await
        .expect_err("its pod may live");
}

/// Promise: a template grows within its list. A new list moves its free slots, and is refused while it would move a pod.
#[tokio::test]
async fn slots_follow_their_list() {
    let directory = directory();
    let (berthd, _source) = start(directory.path()).await;
    let masked = |slots, list: &[&str]| {
        let mut paths = vec!["slots".to_owned()];
        paths.extend(list.first().map(|_| "addresses".to_owned()));
        v1::SetClaimTemplateRequest {
            update_mask: Some(berth_proto::FieldMask { paths }),
            ..template(slots, list)
        }
    };
    for (request, expected) in [
        (
            template(1, &["10.0.3.10-11", "fd00::1:1-fd00::1:2"]),
            "10.0.3.10",
        ),
        (masked(2, &[]), "10.0.3.10 10.0.3.11"),
        (masked(3, &[]), "1 needed, 0 free"),
        (
            template(2, &["10.0.3.11-12", "fd00::1:1-fd00::1:2"]),
            "10.0.3.12 10.0.3.11",
        ),
        (masked(3, &["10.0.3.30"]), "10.0.3.12 10.0.3.11 10.0.3.30"),
    ] {
        let said = set(&berthd, request).await;
        assert!(said.contains(expected), "{said}");
    }
    run(&berthd, "web-0").await;
    let elsewhere = template(3, &["10.0.3.40-42"]);
    let said = set(&berthd, elsewhere.clone()).await;
    assert!(said.contains("pod web-0 has 10.0.3.12"), "{said}");
    berthd
        .allocator()
        .await
        .release(del("web-0"))
        .await
        .expect("released");
    assert_eq!(
        set(&berthd, elsewhere).await,
        "10.0.3.40 10.0.3.41 10.0.3.42"
    );
}

/// Promise: a StatefulSet's pods have the slots of their ordinals, in whichever order they start, and a new slot adopts its running pod.
#[tokio::test]
async fn slots_go_by_ordinal() {
    let directory = directory();
    let (berthd, _source) = start(directory.path()).await;
    set(&berthd, template(2, &[])).await;
    assert_eq!(run(&berthd, "web-2").await, "");
    assert_eq!(run(&berthd, "web-1").await, "main/web/web#1");
    assert_eq!(run(&berthd, "web-0").await, "main/web/web#0");
    let grown = ClaimsClient::new(berthd.channel().await)
        .set_claim_template(template(3, &[]))
        .await;
    assert_eq!(
        grown.expect("changed").get_ref().slots[2].holder_pod,
        "web-2"
    );
}

/// Promise: when the first ordinal rises, a pod keeps its listed address, and a new pod gets the retired one's. A pod's own claim counts too.
#[tokio::test]
async fn a_name_keeps_its_listed_address() {
    for policy in ["keep", "scale-down"] {
        let (mut site, mut source) = multus::site().await;
        let annotations = [
            ("berth.io/address", "10.0.3.20-22"),
            ("berth.io/static-address", policy),
        ];
        for (first_ordinal, sandbox, address) in [
            (0, ("a", "db-2"), "10.0.3.22"),
            (1, ("b", "db-3"), "10.0.3.20"),
            (1, ("c", "db-2"), "10.0.3.22"),
        ] {
            let set = v1::WorkloadFact {
                namespace: "web".into(),
                name: "StatefulSet/db".into(),
                replicas: 3,
                first_ordinal,
                ..Default::default()
            };
            source.say(Report::Workload(set)).await.expect("taken");
            multus::pod(&mut source, sandbox, "StatefulSet/db", &annotations).await;
            let request = multus::on("eth0", sandbox);
            assert_eq!(site.given(request.clone()).await, address, "{policy}");
            site.end(&request).await;
        }
    }
}

/// Promise: a server holds the IPv4 and IPv6 addresses that a pod template names, and reports an
/// address that it cannot hold. A new claim takes over both held addresses.
#[tokio::test]
async fn a_template_holds_its_address() {
    let (mut site, mut source) = multus::site().await;
    let both = v1::CreateVSwitchRequest {
        ipv6_cidr: "fd00:6::/64".into(),
        ..vswitch("both", "10.0.6.0/24")
    };
    site.admin.create_v_switch(both).await.expect("a vSwitch");
    let template = |list: &str| {
        Report::Workload(v1::WorkloadFact {
            namespace: "web".into(),
            name: "StatefulSet/db".into(),
            pod_annotations: [("berth.io/address".into(), list.into())].into(),
            ..Default::default()
        })
    };
    let mistyped = template("10.0.6.20, 10.9.6.21");
    source.say(mistyped).await.expect("taken");
    let held = eventually("the address is held", async || {
        let request = v1::GetClaimRequest {
            name: "main/web/key=address-10.0.6.20".into(),
            ..Default::default()
        };
        site.admin.get_claim(request).await
    });
    let addresses = held.await.into_inner().addresses;
    assert_eq!(addresses.len(), 2);
    assert_eq!(site.events().await, ["AddressNotHeld"]);

    let own = v1::CreateClaimRequest {
        vswitch: "both".into(),
        ..claim("db-0", &["10.0.6.20"], "never")
    };
    let made = site.admin.create_claim(own).await.expect("taken over");
    assert_eq!(made.into_inner().addresses, addresses);
    source.say(template("10.0.6.20")).await.expect("taken");
    assert_eq!(site.warnings().await, "");
}
