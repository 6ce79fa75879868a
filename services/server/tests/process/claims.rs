//! Claims that several pods share, what is done with claims, and what is refused.

use crate::facts::Source;
use crate::harness::*;
use berth_proto::v1::admin_client::AdminClient;
use berth_proto::v1::claims_client::ClaimsClient;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::policies_client::PoliciesClient;
use berth_proto::v1::{self, RefusalCode};
use std::collections::BTreeMap;
use tonic::Code;
use tonic::transport::Channel;

const ADDRESSES: &str = "10.0.3.10-10.0.3.12";

fn template(slots: u32) -> v1::SetClaimTemplateRequest {
    v1::SetClaimTemplateRequest {
        cluster: "main".into(),
        namespace: "web".into(),
        name: "web".into(),
        workload: "Deployment/web".into(),
        vswitch: "pods".into(),
        slots,
        addresses: vec![ADDRESSES.into()],
        ..Default::default()
    }
}

pub fn claim(pod: &str, addresses: &[&str], policy: &str) -> v1::CreateClaimRequest {
    v1::CreateClaimRequest {
        cluster: "main".into(),
        namespace: "web".into(),
        pod: pod.into(),
        vswitch: "pods".into(),
        addresses: addresses.iter().map(ToString::to_string).collect(),
        policy: policy.into(),
        ..Default::default()
    }
}

/// A Deployment with two replicas, and its pods.
async fn facts(berthd: &Berthd) -> Source {
    let mut source = Source::begin(berthd, 1).await.expect("begun");
    let workload = v1::WorkloadFact {
        namespace: "web".into(),
        name: "Deployment/web".into(),
        replicas: 2,
        gone: false,
        ..Default::default()
    };
    source.say(Report::Workload(workload)).await.expect("taken");
    for pod in ["web-a", "web-b", "web-c"] {
        let pod = v1::PodFact {
            namespace: "web".into(),
            name: pod.into(),
            uid: format!("uid-of-{pod}"),
            owner: "Deployment/web".into(),
            ..Default::default()
        };
        source.say(Report::Pod(pod)).await.expect("taken");
    }
    let synced = Report::Synced(v1::FactsSynced {});
    source.say(synced).await.expect("taken");
    source
}

async fn names(admin: &mut AdminClient<Channel>) -> Vec<String> {
    let listed = admin.list_claims(v1::ListClaimsRequest::default()).await;
    let claims = listed.expect("listed").into_inner().claims;
    claims.into_iter().map(|claim| claim.name).collect()
}

/// Promise: a Deployment's pods get the addresses of its template, out of the range that was said; with too few slots the template warns that
/// a rolling update would wait for itself, and a pod without one is told who has them.
#[tokio::test]
async fn a_deployments_pods_share_addresses() {
    let directory = directory();
    let berthd = Berthd::dev(directory.path(), &[]);
    world(&mut berthd.admin().await, "10.0.3.0/24").await;
    let _source = facts(&berthd).await;
    let mut claims = ClaimsClient::new(berthd.channel().await);
    let made = claims.set_claim_template(template(2)).await;
    let made = made.expect("made").into_inner();
    assert!(made.warnings[0].contains("it can stall"), "{made:?}");
    assert_eq!(made.slots.len(), 2);

    let mut allocator = berthd.allocator().await;
    for (pod, address) in [("web-a", "10.0.3.10"), ("web-b", "10.0.3.11")] {
        let given = allocator.allocate(add(pod)).await.expect("a slot");
        assert_eq!(given.into_inner().addresses[0].address, address);
    }
    let hasty = v1::AllocateRequest {
        deadline_ms: 1_000,
        ..add("web-c")
    };
    let status = refused_add(&mut allocator, hasty).await;
    assert_eq!(refusal(&status).code(), RefusalCode::HeldByLiveHolder);
    assert!(
        status.message().contains("main/web/web are taken"),
        "{status:?}"
    );

    let enough = claims.set_claim_template(template(3)).await;
    let enough = enough.expect("changed").into_inner();
    assert_eq!((enough.warnings, enough.slots.len()), (Vec::new(), 3));
    let given = allocator.allocate(add("web-c")).await.expect("a slot");
    assert_eq!(given.into_inner().claim, "main/web/web#2");
    let shown = claims.get_claim_template(v1::GetClaimTemplateRequest {
        name: "main/web/web".into(),
        stale: false,
    });
    let shown = shown.await.expect("there").into_inner();
    assert_eq!(shown.slots[2].holder_pod, "web-c");
    let delete = v1::DeleteClaimTemplateRequest {
        name: "main/web/web".into(),
        change: None,
    };
    let status = claims
        .delete_claim_template(delete)
        .await
        .expect_err("in use");
    assert_eq!(refusal(&status).code(), RefusalCode::InUse, "{status:?}");
}

/// Promise: what cannot be is refused with the reason, and nothing of it is made: addresses that are outside, excluded or another's, more slots
/// than addresses, TTLs that are none or too short, a namespace without static addresses.
#[tokio::test]
async fn bad_claims_are_refused_whole() {
    let directory = directory();
    let berthd = Berthd::dev(directory.path(), &[]);
    let mut admin = berthd.admin().await;
    world(&mut admin, "10.0.3.0/28").await;
    let _source = facts(&berthd).await;
    let first = claim("db-0", &["10.0.3.5"], "never");
    admin.create_claim(first).await.expect("made");
    for (addresses, policy, expected) in [
        (&["10.9.0.1"][..], "never", "lies outside vSwitch pods"),
        (&["10.0.3.15"], "never", "is excluded"),
        (&["10.0.3.5"], "never", "held by claim main/web/db-0"),
        (
            &["10.0.3.5-10.0.3.5", "10.0.3.6"],
            "never",
            "are of the same IP family",
        ),
        (&["10.0.3.4-10.0.3.3"], "never", "is not a valid range"),
        (&[], "ttl=-5m", "ttl=10m"),
        (&[], "-5m", "ttl=10m"),
        (&[], "5 minutes", "ttl=10m"),
        (&[], "ttl=4m", "must be from 5m"),
    ] {
        let status = admin.create_claim(claim("db-1", addresses, policy)).await;
        let status = status.expect_err(expected);
        assert!(status.message().contains(expected), "{status:?}");
    }
    let mut claims = ClaimsClient::new(berthd.channel().await);
    let any = v1::SetClaimTemplateRequest {
        addresses: Vec::new(),
        ..template(20)
    };
    for (request, expected) in [
        (template(4), "needed, 3 free"),
        (any, "in vSwitch pods: 20 needed, 13 free"),
        (template(0), "1 to 256"),
    ] {
        let status = claims
            .set_claim_template(request)
            .await
            .expect_err(expected);
        assert!(status.message().contains(expected), "{status:?}");
    }
    let forbids = v1::SetPodNetworkingRequest {
        name: "plain".into(),
        namespace_selector: Some("kubernetes.io/metadata.name=web".into()),
        allocation_type: "elastic-only".into(),
        ..Default::default()
    };
    let mut policies = PoliciesClient::new(berthd.channel().await);
    policies.set_pod_networking(forbids).await.expect("set");
    let status = claims.set_claim_template(template(2)).await;
    let status = status.expect_err("not allowed");
    assert!(
        status.message().contains("PodNetworking plain"),
        "{status:?}"
    );
    let keyed = v1::CreateClaimRequest {
        key: "vip".into(),
        ..claim("", &[], "never")
    };
    let status = admin.create_claim(keyed).await.expect_err("not allowed");
    assert!(
        status.message().contains("PodNetworking plain"),
        "{status:?}"
    );
    assert_eq!(names(&mut admin).await, ["main/web/db-0"]);
}

/// "pods" has two addresses, "more" has many.
async fn small_and_more(admin: &mut AdminClient<Channel>) {
    world(admin, "10.0.3.0/30").await;
    let more = vswitch("more", "10.0.4.0/24");
    admin.create_v_switch(more).await.expect("a vSwitch");
}

/// Promise: of several vSwitches the first counts that has what is asked for, and a repeat gets what the first try got; where none has it the refusal
/// is of the one that the address is of.
#[tokio::test]
async fn a_claim_may_name_several_vswitches() {
    let directory = directory();
    let berthd = Berthd::dev(directory.path(), &[]);
    let mut admin = berthd.admin().await;
    small_and_more(&mut admin).await;
    let of_both = |pod: &str, addresses: &[&str]| v1::CreateClaimRequest {
        other_vswitches: vec!["more".into()],
        change: Some(v1::Change {
            request_id: format!("makes-{pod}"),
            ..Default::default()
        }),
        ..claim(pod, addresses, "never")
    };
    let free = async |admin: &mut AdminClient<Channel>, pod: &str, addresses: &[&str]| {
        let made = admin.create_claim(of_both(pod, addresses)).await;
        made.map(|claim| claim.into_inner())
    };
    let mut places = Vec::new();
    for pod in ["db-0", "db-1", "db-2"] {
        let made = free(&mut admin, pod, &[]).await.expect("made");
        places.push(made.vswitch);
    }
    assert_eq!(places, ["pods", "pods", "more"]);
    let range = ["10.0.4.20-10.0.4.29"];
    let made = free(&mut admin, "db-3", &range).await.expect("made");
    assert_eq!(made.addresses, ["10.0.4.20"]);
    let again = free(&mut admin, "db-3", &range).await.expect("the same");
    assert_eq!(again.addresses, made.addresses);
    let status = free(&mut admin, "db-4", &["10.0.4.20"]).await;
    let status = status.expect_err("in use");
    assert!(
        status.message().contains("held by claim main/web/db-3"),
        "{status:?}"
    );
}

/// Promise: claims that are made at once all get an address, though the first vSwitch has too few and each saw one there.
#[tokio::test]
async fn many_claims_at_once_fill_one_vswitch_after_the_other() {
    let directory = directory();
    let berthd = Berthd::dev(directory.path(), &[]);
    let mut admin = berthd.admin().await;
    small_and_more(&mut admin).await;
    let makes = (0..20).map(|number| {
        let mut admin = admin.clone();
        tokio::spawn(async move {
            let asked = v1::CreateClaimRequest {
                other_vswitches: vec!["more".into()],
                ..claim(&format!("db-{number}"), &[], "never")
            };
            let made = admin.create_claim(asked).await.expect("made");
            made.into_inner().vswitch
        })
    });
    let mut places = BTreeMap::new();
    for made in makes.collect::<Vec<_>>() {
        *places.entry(made.await.expect("no panic")).or_insert(0) += 1;
    }
    assert_eq!(
        places,
        BTreeMap::from([("pods".into(), 2), ("more".into(), 18)])
    );
}

/// Promise: once Kubernetes has a pod no more a claim with policy `delete` ends, and one with `scale-down` if its StatefulSet has become too small;
/// the others stay.
#[tokio::test]
async fn policies_end_claims_by_themselves() {
    let directory = directory();
    let berthd = Berthd::dev(directory.path(), &[]);
    let mut admin = berthd.admin().await;
    world(&mut admin, "10.0.3.0/24").await;
    let claims = [
        ("db-0", "never"),
        ("db-1", "scale-down"),
        ("db-2", "delete"),
        ("web-0", "scale-down"),
    ];
    let pod = |name: &str, gone| {
        Report::Pod(v1::PodFact {
            namespace: "web".into(),
            name: name.into(),
            uid: format!("uid-of-{name}"),
            node: "worker-1".into(),
            gone,
            ..Default::default()
        })
    };
    let size = |name: &str, replicas| {
        Report::Workload(v1::WorkloadFact {
            namespace: "web".into(),
            name: format!("StatefulSet/{name}"),
            replicas,
            gone: false,
            ..Default::default()
        })
    };
    let mut source = Source::begin(&berthd, 1).await.expect("a source");
    for (name, policy) in claims {
        let made = admin.create_claim(claim(name, &[], policy)).await;
        made.expect("made");
        source.say(pod(name, false)).await.expect("told");
    }
    for (name, replicas) in [("db", 3), ("web", 1)] {
        source.say(size(name, replicas)).await.expect("told");
    }
    source
        .say(Report::Synced(v1::FactsSynced {}))
        .await
        .expect("told");
    let mut allocator = berthd.allocator().await;
    for (name, _) in claims {
        allocator.allocate(add(name)).await.expect("its address");
        allocator.release(del(name)).await.expect("released");
        source.say(pod(name, true)).await.expect("told");
    }
    source.say(size("db", 1)).await.expect("told");
    let left = async |admin: &mut AdminClient<Channel>| {
        let listed = admin.list_claims(v1::ListClaimsRequest::default()).await;
        let listed = listed.expect("listed").into_inner().claims;
        listed
            .into_iter()
            .map(|claim| claim.pod)
            .collect::<Vec<_>>()
    };
    eventually("two claims have ended", async || {
        // A report keeps the source alive.
        source.say(size("web", 1)).await.expect("told");
        let left = left(&mut admin).await;
        if left == ["db-0", "web-0"] {
            Ok(())
        } else {
            Err(left)
        }
    })
    .await;
}

/// Promise: a claim that runs out is listed as such and lasts longer if that is said; it goes over to another name with its address, and to
/// another vSwitch with another one.
#[tokio::test]
async fn a_claim_is_extended_transferred_and_moved() {
    let directory = directory();
    let berthd = Berthd::dev(directory.path(), &[]);
    let mut admin = berthd.admin().await;
    world(&mut admin, "10.0.3.0/24").await;
    let far = vswitch("far", "10.0.4.0/24");
    admin.create_v_switch(far).await.expect("a vSwitch");
    let made = claim("db-0", &["10.0.3.20-10.0.3.30"], "ttl=10m");
    let made = admin.create_claim(made).await.expect("made").into_inner();
    assert_eq!(made.addresses, ["10.0.3.20"]);
    let mut allocator = berthd.allocator().await;
    allocator.allocate(add("db-0")).await.expect("its address");
    allocator.release(del("db-0")).await.expect("released");

    let ending = |within_ms| v1::ListClaimsRequest {
        ending_within_ms: within_ms,
        ..Default::default()
    };
    let soon = admin.list_claims(ending(601_000)).await.expect("listed");
    assert_eq!(soon.into_inner().claims.len(), 1);
    let mut claims = ClaimsClient::new(berthd.channel().await);
    let extend = v1::ExtendClaimRequest {
        name: "main/web/db-0".into(),
        for_ms: 7_200_000,
        ..Default::default()
    };
    let lasts = claims
        .extend_claim(extend)
        .await
        .expect("extended")
        .into_inner();
    assert!(lasts.ends_in_ms.expect("it ends") > 7_000_000, "{lasts:?}");
    let soon = admin.list_claims(ending(601_000)).await.expect("listed");
    assert_eq!(soon.into_inner().claims, []);

    let transfer = v1::TransferClaimRequest {
        name: "main/web/db-0".into(),
        to: "main/web/key=vip".into(),
        ..Default::default()
    };
    let given = claims
        .transfer_claim(transfer.clone())
        .await
        .expect("transferred");
    let given = given.into_inner();
    assert_eq!((given.addresses, given.pod.as_str()), (made.addresses, ""));
    let status = claims
        .transfer_claim(transfer)
        .await
        .expect_err("it is gone");
    assert_eq!(status.code(), Code::AlreadyExists, "{status:?}");
    let moved = v1::MoveClaimRequest {
        name: "main/web/key=vip".into(),
        vswitch: "far".into(),
        ..Default::default()
    };
    let moved = claims.move_claim(moved).await.expect("moved").into_inner();
    assert!(moved.addresses[0].starts_with("10.0.4."), "{moved:?}");
}

/// Promise: a static pod that is scheduled in another zone is refused with the zone that would do; if it says so it gets another address there,
/// which its claim has from then on, and the old one rests.
#[tokio::test]
async fn in_another_zone() {
    let directory = directory();
    let berthd = Berthd::dev(directory.path(), &[]);
    let mut admin = berthd.admin().await;
    world(&mut admin, "10.0.3.0/24").await;
    let far = v1::CreateVSwitchRequest {
        zone: "b".into(),
        ..vswitch("far", "10.0.5.0/24")
    };
    admin.create_v_switch(far).await.expect("made");
    let there = v1::RegisterNodeRequest {
        zone: "b".into(),
        ..node("n2")
    };
    admin.register_node(there).await.expect("registered");
    for pod in ["db-0", "db-1"] {
        admin
            .create_claim(claim(pod, &[], "never"))
            .await
            .expect("made");
    }
    let mut source = Source::begin(&berthd, 1).await.expect("begun");
    for (pod, annotations) in [("db-0", None), ("db-1", Some("new-address"))] {
        let said = annotations.map(|text| ("berth.io/other-zone".to_owned(), text.to_owned()));
        let fact = v1::PodFact {
            namespace: "web".into(),
            name: pod.into(),
            uid: format!("uid-of-{pod}"),
            annotations: said.into_iter().collect(),
            ..Default::default()
        };
        source.say(Report::Pod(fact)).await.expect("taken");
    }
    let synced = Report::Synced(v1::FactsSynced {});
    source.say(synced).await.expect("taken");

    let on_n2 = |pod: &str| v1::AllocateRequest {
        node: "n2".into(),
        ..add(pod)
    };
    let mut allocator = berthd.allocator().await;
    let status = allocator.allocate(on_n2("db-0")).await;
    let status = status.expect_err("its address is in zone a");
    assert!(
        status
            .message()
            .contains("is in zone a, but node n2 is in zone b"),
        "{status:?}"
    );
    let given = allocator.allocate(on_n2("db-1")).await.expect("another");
    let given = given.into_inner();
    assert!(
        given.addresses[0].address.starts_with("10.0.5."),
        "{given:?}"
    );
    let asked = v1::GetClaimRequest {
        name: "main/web/db-1".into(),
        stale: false,
    };
    let shown = admin.get_claim(asked).await.expect("there").into_inner();
    assert_eq!((shown.vswitch.as_str(), shown.node.as_str()), ("far", "n2"));
    assert_eq!(shown.addresses, [given.addresses[0].address.clone()]);
}

/// Promise: lists and the history find a namespace in any letter case. Control: another namespace
/// finds nothing.
#[tokio::test]
async fn a_namespace_is_found_in_any_letter_case() {
    let folder = directory();
    let berthd = Berthd::dev(folder.path(), &[]);
    let mut admin = berthd.admin().await;
    world(&mut admin, "10.0.3.0/24").await;
    let request = v1::CreateClaimRequest {
        namespace: "Billing".into(),
        ..claim("db-0", &[], "keep")
    };
    admin.create_claim(request).await.expect("a claim");
    let mut request = add("web-0");
    request.pod.get_or_insert_default().namespace = "Billing".into();
    let allocated = berthd.allocator().await.allocate(request).await;
    allocated.expect("an address");
    for (namespace, count) in [("Billing", 1), ("billing", 1), ("shop", 0)] {
        let claims = admin.list_claims(v1::ListClaimsRequest {
            namespace: namespace.into(),
            ..Default::default()
        });
        assert_eq!(claims.await.expect("a list").get_ref().claims.len(), count);
        let pods = admin.list_allocations(v1::ListAllocationsRequest {
            namespace: namespace.into(),
            ..Default::default()
        });
        assert_eq!(
            pods.await.expect("a list").get_ref().allocations.len(),
            count
        );
        let events = admin.list_history(v1::ListHistoryRequest {
            namespace: namespace.into(),
            ..Default::default()
        });
        assert_eq!(
            events.await.expect("a list").get_ref().groups.len(),
            2 * count
        );
    }
}
