//! PodNetworkings on nodes whose pods take addresses of ENIs.

use crate::statics::{Life, shown};
use crate::vswitches::two;
use crate::world::World;
use berth_client::{FactsSession, FactsSource};
use berth_proto::v1;
use berth_proto::v1::facts_report::Report;
use berth_testkit::polling::PATIENCE;

pub fn pod(name: &str) -> Report {
    Report::Pod(v1::PodFact {
        namespace: "shop".into(),
        name: name.into(),
        uid: format!("uid-{name}"),
        labels: [("app".to_owned(), name.to_owned())].into(),
        ..v1::PodFact::default()
    })
}

pub fn rule(app: &str) -> v1::SetPodNetworkingRequest {
    v1::SetPodNetworkingRequest {
        name: app.into(),
        pod_selector: Some(format!("app={app}")),
        ..v1::SetPodNetworkingRequest::default()
    }
}

/// The pods called `app` are to have what its rule says; it is known from now on, until the session is dropped.
pub async fn ruled(
    world: &World,
    app: &str,
    says: impl FnOnce(&mut v1::SetPodNetworkingRequest),
) -> FactsSession {
    let mut rule = rule(app);
    says(&mut rule);
    let made = world.client.set_pod_networking(rule).await.expect("set");
    assert_eq!(made.warnings, [""; 0]);
    let source = FactsSource::new("default", "test");
    let session = source.start(world.client.clone(), [pod(app)]);
    session.settled(PATIENCE).await.expect("taken");
    session
}

/// Promise: what a node's ENIs cannot be is refused before any call of the cloud; a new ENI is made where the rule says first, not where the
/// pool would, and the pod has its address as a claim.
#[tokio::test(flavor = "multi_thread")]
async fn a_rule_decides_on_enis_too() {
    let world = two().await;
    let rules = [
        v1::SetPodNetworkingRequest {
            eni_type: "eni".into(),
            ..rule("alone")
        },
        v1::SetPodNetworkingRequest {
            vswitches: vec!["large".into(), "small".into()],
            security_groups: vec!["sg-built-in".into()],
            allocation_type: "fixed".into(),
            release: "ttl=10m".into(),
            ..rule("db")
        },
    ];
    let mut warned = Vec::new();
    for rule in rules {
        let made = world.client.set_pod_networking(rule).await.expect("set");
        warned.push(made.warnings.len());
    }
    assert_eq!(warned, [1, 0]);
    let source = FactsSource::new("default", "test");
    let pods = ["alone", "db"].map(pod);
    let facts = source.start(world.client.clone(), pods);
    facts.settled(PATIENCE).await.expect("taken");

    world
        .until_refused(
            1,
            "alone",
            "node worker-1 is in pool web, whose mode is shared",
        )
        .await;
    assert!(world.changes().is_empty(), "{:?}", world.changes());

    let came = world.come([(1, "db".to_owned())]).await;
    let answer = &came[0].1;
    assert!(
        answer.addresses[0].address.starts_with("10.1."),
        "{answer:?}"
    );
    assert_eq!(answer.claim, "default/shop/db");
    world.agree().await;
}

/// Promise: a rule of type eni gives a pod of an exclusive node an ENI that nobody else is on. If the rule fixes its address, that ENI and the address are
/// with it on another node too.
#[tokio::test(flavor = "multi_thread")]
async fn an_eni_alone_and_for_good() {
    let world = World::usual(2, "ecs.g7.4xlarge", "exclusive").await;
    world.cloud.with(|cloud| {
        let times = &mut cloud.setup().times;
        (times.attach_ms, times.detach_ms) = (300, 300);
    });
    let _facts = ruled(&world, "db-0", |rule| {
        rule.eni_type = "eni".into();
        rule.allocation_type = "fixed".into();
        rule.release = "never".into();
    })
    .await;
    let old = Life::first("db-0", 1);
    let first = old.begin(&world.client).await;
    assert_eq!(first.claim, "default/shop/db-0");
    old.end(&world.client).await;
    let moved = old.next(2).begin(&world.client).await;
    assert_eq!(shown(&moved), shown(&first));
    assert_eq!(moved.addresses[0].eni, first.addresses[0].eni);
    world.agree().await;
    let enis = world.enis().await;
    assert_eq!(enis.len(), 1, "{enis:?}");
    assert_eq!(enis[0].node, "worker-2");
    assert_eq!(enis[0].addresses, shown(&first));
}

/// Promise: a rule of type trunk gives a pod an ENI for itself on its node's trunk, with a VLAN id and the pool's security groups; a pod that no rule is
/// for shares the trunk's own addresses.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_of_the_trunk() {
    let world = World::usual(1, "ecs.g7.xlarge", "shared+trunk").await;
    let _facts = ruled(&world, "alone", |rule| rule.eni_type = "trunk".into()).await;
    for (pod, kind) in [("beside", "trunk"), ("alone", "member")] {
        let came = world.come([(1, pod.to_owned())]).await;
        let answer = &came[0].1;
        let enis = world.enis().await;
        let on = enis.iter().find(|eni| eni.id == answer.addresses[0].eni);
        let on = on.expect("listed");
        assert_eq!((on.kind.as_str(), on.vlan_id), (kind, answer.vlan_id));
        assert_eq!(answer.vlan_id > 0, kind == "member", "{pod}");
        assert_eq!(on.security_groups, ["sg-built-in"]);
    }
    world.agree().await;
}
