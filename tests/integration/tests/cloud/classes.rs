//! Pods with a vSwitch and security groups that their node's pool does not have.

use crate::policies::{pod, rule};
use crate::statics::{Life, claim, groups_in_cloud, shown};
use crate::world::{World, region};
use berth_client::{FactsSession, FactsSource};
use berth_proto::v1;
use berth_proto::v1::facts_report::Report;
use berth_testkit::polling::PATIENCE;

/// Two nodes, and a dual-stack vSwitch "trusted" outside their pool. The pods db and pay have it by a rule, with sg-machines.
async fn world(instance_type: &str, mode: &str) -> (World, FactsSession) {
    let mut setup = region(2, instance_type);
    (setup.times.attach_ms, setup.times.detach_ms) = (100, 100);
    let trusted = setup
        .vswitches
        .iter_mut()
        .find(|row| row.id == "vsw-j")
        .expect("built in");
    trusted.zone = "cn-hangzhou-i".into();
    let ipv6 = "2408:4005:3a1:77::/64";
    trusted.ipv6_cidr = Some(ipv6.parse().expect("a cidr"));
    let world = World::start(setup).await;
    world.furnish(2, instance_type, mode).await;
    world.vswitch("trusted", "10.2.0.0/20", ipv6, "vsw-j").await;
    set_rule(&world, "db", "app=db", "sg-machines").await;
    set_rule(&world, "pay", "app=pay", "sg-machines").await;
    let mut pods = ["db", "pay", "stranger"].map(pod);
    if let Report::Pod(stranger) = &mut pods[2] {
        stranger
            .annotations
            .insert("berth.io/vswitch".into(), "trusted".into());
    }
    let facts = FactsSource::new("default", "test").start(world.client.clone(), pods);
    facts.settled(PATIENCE).await.expect("taken");
    (world, facts)
}

/// The rule db gives static addresses.
async fn set_rule(world: &World, name: &str, selector: &str, group: &str) {
    let mut rule = v1::SetPodNetworkingRequest {
        pod_selector: Some(selector.into()),
        vswitches: vec!["trusted".into()],
        security_groups: vec![group.into()],
        ..rule(name)
    };
    if name == "db" {
        rule.allocation_type = "fixed".into();
        rule.release = "never".into();
    }
    world.client.set_pod_networking(rule).await.expect("set");
}

#[track_caller]
fn assert_class(world: &World, answer: &v1::AllocateResponse, prefix: &str, group: &str) {
    assert!(
        answer.addresses[0].address.starts_with(prefix),
        "{answer:?}"
    );
    assert_eq!(groups_in_cloud(world, &answer.addresses[0].eni), [group]);
}

fn is_taken(world: &World, answer: &v1::AllocateResponse) -> bool {
    let mut all = world.in_cloud().into_values().flatten();
    all.any(|at| at.to_string() == answer.addresses[0].address)
}

/// Promise: in every mode a rule's pods get its vSwitch and groups, also after a move and after the rule has changed. Another pod gets
/// that vSwitch neither by an annotation nor by a former pod's claim, but only by an administrator's.
#[tokio::test(flavor = "multi_thread")]
async fn a_rule_has_its_own_class() {
    let story = async |instance_type, mode| {
        let (world, _facts) = world(instance_type, mode).await;
        let [db, pay, web] = ["db", "pay", "web"].map(|name| Life::first(name, 1));
        let client = &world.client;
        let (first, paying, ordinary) =
            tokio::join!(db.begin(client), pay.begin(client), web.begin(client));
        assert_class(&world, &first, "10.2.", "sg-machines");
        assert_class(&world, &paying, "10.2.", "sg-machines");
        assert_class(&world, &ordinary, "10.1.", "sg-built-in");
        assert_eq!(first.addresses.len(), 2);
        assert_eq!(
            first.addresses[0].eni == paying.addresses[0].eni,
            mode == "shared"
        );
        assert_eq!(first.vlan_id > 0, mode == "shared+trunk");
        let mut db = db;
        for group in ["sg-machines", "sg-built-in"] {
            db.end(client).await;
            set_rule(&world, "db", "app=db", group).await;
            db = db.next(2);
            let again = db.begin(client).await;
            assert_eq!(shown(&again), shown(&first));
            assert_class(&world, &again, "10.2.", group);
        }
        db.end(client).await;
        set_rule(&world, "db", "app=other", "sg-built-in").await;
        for pod in ["stranger", "db"] {
            world
                .until_refused(2, pod, "does not apply to this pod")
                .await;
        }
        let granted = v1::CreateClaimRequest {
            vswitch: "trusted".into(),
            ..claim("stranger", "")
        };
        client.create_claim(granted).await.expect("made");
        assert_class(
            &world,
            &Life::first("stranger", 2).begin(client).await,
            "10.2.",
            "sg-built-in",
        );
        assert_class(&world, &paying, "10.2.", "sg-machines");
        world.agree().await;
    };
    tokio::join!(
        story("ecs.g7.xlarge", "shared"),
        story("ecs.g7.4xlarge", "exclusive"),
        story("ecs.g7.xlarge", "shared+trunk")
    );
}

/// Promise: a static address stays on its ENI while its pod's node has no slot for it, and moves once an ENI there is idle.
#[tokio::test(flavor = "multi_thread")]
async fn a_static_address_waits_for_room() {
    let (world, _facts) = world("ecs.g7.large", "shared").await;
    let db = Life::first("db", 1);
    let (first, others) = tokio::join!(
        db.begin(&world.client),
        world.come((0..7).map(|n| (2, format!("web-{n}"))))
    );
    db.end(&world.client).await;
    world.until_refused(2, "db", "no ENI slot is free").await;
    assert!(is_taken(&world, &first));
    for (pod, answer) in &others {
        if answer.addresses[0].eni == others[0].1.addresses[0].eni {
            world
                .client
                .release(World::del(2, pod))
                .await
                .expect("released");
        }
    }
    assert_eq!(shown(&db.next(2).begin(&world.client).await), shown(&first));
    world.agree().await;
}

/// Promise: a static address that loses the only ENI of its vSwitch is parked on a detached one.
#[tokio::test(flavor = "multi_thread")]
async fn a_static_address_is_parked_on_a_new_eni() {
    let (world, _facts) = world("ecs.g7.large", "shared").await;
    let db = Life::first("db", 1);
    let first = db.begin(&world.client).await;
    db.end(&world.client).await;
    let old = &first.addresses[0];
    let pool = v1::SetNodePoolRequest {
        blocked_enis: vec![old.eni.clone()],
        ..World::pool(&["pods"], "shared")
    };
    world.client.set_node_pool(pool).await.expect("set");
    let is_new = |eni: &v1::Eni| eni.state == "kept" && eni.addresses.contains(&old.address);
    world
        .until("it is parked", async || {
            world.enis().await.iter().any(is_new) && is_taken(&world, &first)
        })
        .await;
    assert_eq!(shown(&db.next(2).begin(&world.client).await), shown(&first));
}

/// Promise: warm addresses that fill all of a node's ENIs do not keep a trunk member out.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_beside_full_enis() {
    let (world, _facts) = world("ecs.g7.xlarge", "shared+trunk").await;
    let pool = v1::SetNodePoolRequest {
        min_idle: 45,
        max_idle: 45,
        ..World::pool(&["pods"], "shared+trunk")
    };
    world.client.set_node_pool(pool).await.expect("set");
    world
        .until("both nodes are full", async || {
            world.in_cloud().into_values().flatten().count() == 90
        })
        .await;
    assert!(Life::first("db", 1).begin(&world.client).await.vlan_id > 0);
}
