//! Usage counts what a pod can really get.

use crate::world::*;
use berth_proto::v1;
use berth_testkit::polling::wait_for;
use serde_json::{Value, json};

/// The ADD of net1 in the network lan, which may use `range` of 10.0.3.0/24.
fn add_within(world: &World, pod: &str, node: &str, range: &str) {
    let mut request = add(&format!("shop/{pod}"), node);
    let key = request.attachment.as_mut().expect("a key");
    (key.network, key.interface) = ("lan".into(), "net1".into());
    request.definition = Some(Box::new(v1::NetworkDefinition {
        subnets: vec![v1::DefinedSubnet {
            key: "ipam.subnet".into(),
            cidr: "10.0.3.0/24".into(),
            ranges: vec![range.into()],
            ..Default::default()
        }],
        ..Default::default()
    }));
    world
        .runtime
        .block_on(world.client.allocate(request))
        .expect("an address");
}

/// (used, usable) of each forecast, the fullest first.
fn figures(world: &World) -> Vec<(u32, u32)> {
    let number = |value: &Value| value.as_f64().expect("a number") as u32;
    let list = world.json("forecast");
    let items = list["items"].as_array().expect("a list").iter();
    items
        .map(|value| (number(&value["used"]), number(&value["usable"])))
        .collect()
}

fn warnings(world: &World) -> String {
    let listed = world
        .runtime
        .block_on(world.client.list_warnings(Default::default()));
    let all = listed.expect("listed").warnings.into_iter();
    all.map(|trouble| format!("{}: {}\n", trouble.reason, trouble.message))
        .collect()
}

fn until_metric(world: &World, name: &str, expected: f64) {
    wait_for(name, || {
        let metrics = get(&world.http, "/metrics").1;
        let line = metrics.lines().find(|line| line.starts_with(name));
        line.and_then(|line| line.rsplit(' ').next()?.parse().ok()) == Some(expected)
    });
}

/// Promise: a range counts without its exclusions and reservations, and is still full after a restart. Widening it ends the warning.
#[test]
fn a_full_range_is_full() {
    let mut world = World::new("10.0.3.0/24");
    add_within(&world, "a", "worker-1", "10.0.3.100-103");
    assert_eq!(figures(&world), [(1, 4)]);
    assert!(!warnings(&world).contains("Full"));
    world.ctl("vswitch set pods --add-exclude 10.0.3.102");
    world.ctl("reservation set 10.0.3.103 --owner me");
    add_within(&world, "b", "worker-1", "10.0.3.100-103");
    world.cluster.members()[0].kill().expect("killed");
    world.cluster.members()[0].restart().expect("started");
    world.cluster.wait_until_ready().expect("ready");
    assert_eq!(figures(&world), [(2, 2)]);
    assert!(
        warnings(&world).contains("SubnetFull: the range 10.0.3.100-10.0.3.103 of network lan")
    );
    assert_eq!(world.json("vswitch show pods")["available"], "0");
    world.add("shop/unlimited");
    assert_eq!(figures(&world), [(2, 2), (3, 251)]);
    until_metric(&world, "berth_vswitch_used_ratio{", 1.0);
    add_within(&world, "c", "worker-1", "10.0.3.100-119");
    assert_eq!(figures(&world), [(3, 18), (4, 251)]);
    assert!(!warnings(&world).contains("Full"));
    add_within(&world, "d", "worker-1", "10.0.3.0/24");
    assert_eq!(figures(&world), [(5, 251)]);
}

/// Promise: nodes with ranges of their own count separately, and a range that its network has left counts no more.
#[test]
fn ranges_of_one_name() {
    let world = World::new("10.0.3.0/24");
    add_within(&world, "a", "worker-1", "10.0.3.10");
    add_within(&world, "b", "worker-2", "10.0.3.20-21");
    assert_eq!(figures(&world), [(1, 1), (1, 2)]);
    add_within(&world, "c", "worker-1", "10.0.3.30-39");
    assert_eq!(figures(&world), [(1, 2), (1, 10)]);
}

/// Promise: a dual-stack subnet has room for as many pods as its scarcer family, and a quota warns from 80 % on, unless it is 0.
#[test]
fn families_and_quotas() {
    let world = World::new("10.0.3.0/24");
    let dual = world.json("vswitch create dual --zone b --cidr 10.0.4.0/24 --ipv6-cidr fd00::/124");
    assert_eq!(dual["available"], dual["counts"][1]["free"]);
    assert_ne!(dual["available"], dual["counts"][0]["free"]);
    world.ctl("quota set shop --addresses 5 --static-addresses 0");
    world.add_all(
        "worker-1",
        (0..3).map(|number| format!("shop/web-{number}")),
    );
    assert!(!warnings(&world).contains("Quota"));
    assert_eq!(world.json("quota list")["items"][0]["warnings"], json!([]));
    world.add("shop/web-3");
    assert!(warnings(&world).contains("QuotaNearlyFull: namespace shop uses 4 of the 5 addresses"));
    until_metric(&world, "berth_quota_used_ratio{", 0.8);
    world.add("shop/web-4");
    assert!(warnings(&world).contains("QuotaFull"));
}

/// Promise: a range's forecast has the growth of that range, not of its subnet.
#[test]
#[ignore = "needs libfaketime"]
fn a_range_runs_out_at_its_own_pace() {
    let clock = crate::clock::Clock::ahead(-60);
    let world = World::with(1, clock.setup(), "10.0.3.0/24");
    for hours in (0..=56).rev().step_by(4) {
        clock.set(-hours);
        add_within(
            &world,
            &format!("lan-{hours}"),
            "worker-1",
            "10.0.3.200-229",
        );
        world.add(&format!("shop/web-{hours}"));
    }
    let list = world.json("forecast");
    let growth = |at: usize| {
        list["items"][at]["growth_per_day"]
            .as_f64()
            .expect("growth")
    };
    assert!(
        (5.0..=7.0).contains(&growth(0)) && (10.0..=14.0).contains(&growth(1)),
        "{list}"
    );
    wait_for("the warning", || {
        warnings(&world).contains("SubnetRunningOut: the range")
    });
    assert!(!warnings(&world).contains("10.0.3.0/24"));
}
