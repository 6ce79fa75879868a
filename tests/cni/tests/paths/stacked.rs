//! Trunk members and ipvlan, under Debian's kernel. One test, because each would boot a machine.

use berth_cni_tests::chain::Pod;
use berth_cni_tests::paths::packets::{PORT, is_cut_off, talk};
use berth_cni_tests::paths::{World, demo, ip};
use berth_cni_tests::virtual_machine;
use serde_json::Value;

use crate::bad_input::assert_nothing_made;
use crate::reach::{everybody_answers, ipv6_only, local_dns_answers, second_interface_answers};

/// Promise: a kernel without VLAN or ipvlan is named. With them such pods talk to everybody whom their security groups admit.
#[test]
fn trunk_and_ipvlan() {
    if !virtual_machine::is_inside() {
        let console = virtual_machine::run_again(
            "--exact stacked::trunk_and_ipvlan --nocapture --color never",
        );
        return assert!(console.is_some_and(|console| console.contains("1 passed")));
    }
    let world = World::in_vpc(&demo::POOLS);
    let [trunking, _, accelerated] = &world.nodes[..] else {
        panic!("three nodes")
    };
    for (pod, groups) in [
        ("early", "sg-db"),
        ("db", "sg-db"),
        ("member6", "sg-db --security-group sg-built-in"),
    ] {
        world.berthctl(&format!(
            "claim create shop/{pod} --vswitch pods --security-group {groups}"
        ));
    }
    assert_nothing_made(
        &world,
        trunking,
        &Pod::new("early"),
        (Value::Null, 7, "load the module 8021q"),
    );
    assert_nothing_made(
        &world,
        accelerated,
        &Pod::new("soon"),
        (Value::Null, 7, "load the module ipvlan"),
    );
    virtual_machine::load_vlan_and_ipvlan();

    let [shared, member, _exclusive, ipvlan] = demo::show(&world);
    everybody_answers(&world, trunking, &member, &[&shared]);
    everybody_answers(&world, accelerated, &ipvlan, &[&member]);
    everybody_answers(
        &world,
        trunking,
        &ipv6_only(trunking, "member6"),
        &[&ipvlan],
    );
    everybody_answers(
        &world,
        accelerated,
        &ipv6_only(accelerated, "ipvlan6"),
        &[&ipvlan],
    );

    second_interface_answers(&world, trunking, &member);
    second_interface_answers(&world, accelerated, &ipvlan);
    local_dns_answers(trunking, &member);
    local_dns_answers(accelerated, &ipvlan);

    let db = trunking.run("db");
    talk(&member, &db, (db.addresses[0], PORT));
    talk(&trunking.namespace, &db, (db.addresses[0], PORT));
    assert!(
        is_cut_off(&shared, &db, db.addresses[0]),
        "its groups hold on its own node too"
    );
    assert!(is_cut_off(&world.outside, &db, db.addresses[1]));

    for (node, pod, kind) in [
        (trunking, &member, "vlan protocol"),
        (accelerated, &ipvlan, "ipvlan "),
    ] {
        assert!(ip(pod, "-details link show eth0").contains(kind));
        node.stop(pod);
        assert_eq!(
            ip(pod, "-brief link").lines().count(),
            1,
            "only the loopback is left"
        );
    }
}
