//! The audit and the cloud's refusals, for ENIs with a rule's security groups.

use crate::drift::{differences, eni_of, quick};
use crate::periods::NO_ROUNDS;
use crate::policies::{pod, rule};
use crate::statics::{Life, TYPE};
use crate::world::{World, until_added};
use berth_client::{FactsSession, FactsSource};
use berth_proto::v1;
use berth_testkit::polling::PATIENCE;

/// The pods machines, gone and elsewhere have a rule for the security group of that name. The pod web has none.
async fn world(periods: &str) -> (World, FactsSession) {
    let world = World::start_with(quick(1, TYPE), 1, periods).await;
    world.furnish(1, TYPE, "shared").await;
    let apps = ["web", "machines", "gone", "elsewhere"];
    for app in &apps[1..] {
        let rule = v1::SetPodNetworkingRequest {
            security_groups: vec![format!("sg-{app}")],
            ..rule(app)
        };
        world.client.set_pod_networking(rule).await.expect("set");
    }
    let facts = FactsSource::new("default", "test").start(world.client.clone(), apps.map(pod));
    facts.settled(PATIENCE).await.expect("taken");
    (world, facts)
}

/// Promise: the audit lists the groups that no ENI can have, and accepts a rule's ENI. Control: it finds that ENI in the pool's group.
#[tokio::test(flavor = "multi_thread")]
async fn the_audit_knows_a_rules_groups() {
    let (world, _facts) = world("audit=500,inventory=500").await;
    let answer = Life::first("machines", 1).begin(&world.client).await;
    let unusable =
        ["sg-elsewhere", "sg-gone"].map(|id| ("security-group".to_owned(), id.to_owned()));
    world
        .until("both are listed", async || {
            differences(&world).await == unusable
        })
        .await;
    let eni = eni_of(&world, &answer);
    assert_eq!(eni.security_groups, ["sg-machines"]);
    world
        .cloud
        .with(|cloud| cloud.set_security_groups(&eni.id, &["sg-built-in"]));
    let changed = ("groups".to_owned(), eni.id);
    world
        .until("the change is listed", async || {
            differences(&world).await.contains(&changed)
        })
        .await;
    assert!(
        !world
            .calls()
            .contains_key("ModifyNetworkInterfaceAttribute")
    );
}

/// Promise: a pod whose group the cloud refuses is told so, and its node goes on serving other pods.
#[tokio::test(flavor = "multi_thread")]
async fn a_refused_group_stops_no_other_pod() {
    let (world, _facts) = world(NO_ROUNDS).await;
    tokio::join!(
        world.until_refused(1, "gone", "sg-gone"),
        world.until_refused(1, "elsewhere", "sg-elsewhere")
    );
    let status = world.until_quiet().await;
    assert!(
        status.troubles.iter().all(|one| one.node.is_empty()),
        "{status:?}"
    );
    let answer = Life::first("web", 1).begin(&world.client).await;
    assert_eq!(eni_of(&world, &answer).security_groups, ["sg-built-in"]);
}

/// Promise: a running pod outside its rule's groups is counted and named, also if the rule now leaves them to the pool. Control: as it began.
#[tokio::test(flavor = "multi_thread")]
async fn a_rule_counts_the_pods_outside_its_groups() {
    let (world, _facts) = world(NO_ROUNDS).await;
    until_added(world.client.clone(), World::add(1, "machines")).await;
    for (groups, outside) in [(&["sg-built-in"][..], 1), (&[], 1), (&["sg-machines"], 0)] {
        let rule = v1::SetPodNetworkingRequest {
            security_groups: groups.iter().map(ToString::to_string).collect(),
            ..rule("machines")
        };
        let set = world.client.set_pod_networking(rule).await.expect("set");
        assert_eq!(set.reach.expect("it leads").outside, outside, "{groups:?}");
        let found = world.client.list_warnings(Default::default()).await;
        let text = format!("{:?}", found.expect("listed"));
        let is_named = text.contains("machines should have security groups sg-built-in");
        assert_eq!(is_named, outside == 1, "{text}");
    }
}
