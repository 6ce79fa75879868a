//! The check of source addresses in a VPC that does not check them itself, by real packets.

use std::net::IpAddr;

use berth_cni_tests::admin::until;
use berth_cni_tests::paths::kubernetes::pod;
use berth_cni_tests::paths::node::Running;
use berth_cni_tests::paths::overlay::sysctl;
use berth_cni_tests::paths::packets::{PORT, arrives, talk};
use berth_cni_tests::paths::{World, addresses, ip};
use berth_proto::v1::facts_report::Report;
use berth_testkit::shell::run;

use crate::policy::{is_delivered, send_frame};

/// Addresses in a vSwitch that the sender's node does not know, IPv4 first.
const ELSEWHERE: [&str; 2] = ["10.4.0.9", "2408:4005:300:4::9"];
const DELETE_CHECKS: &str = "delete table inet berth-sources; delete table netdev berth-sources";

/// Promise: without policies, a pod on an ENI sends from no other pod's address, in either family.
/// A pod that has no checks, as after an upgrade, gets them. Without Berth's checks the packets
/// arrive, unless the ENIs have `SourceDestCheck` (controls).
#[test]
pub fn pods_on_enis_send_only_from_their_own_addresses() {
    let mut world = World::in_vpc(&["--mode exclusive", "--mode exclusive", "--mode shared"]);
    let [own, db, shared] = [0, 1, 2].map(|at| world.nodes[at].run(&format!("pod-{at}")));
    let outside = addresses(&world.outside);
    let elsewhere = ELSEWHERE.map(|text| text.parse::<IpAddr>().expect("an address"));
    for (family, hop) in ["169.254.1.1", "fe80::1"].into_iter().enumerate() {
        talk(&own, &db, (db.addresses[family], PORT));
        talk(&shared, &db, (db.addresses[family], PORT));
        add_address(&own, elsewhere[family]);
        add_address(&shared, elsewhere[family]);
        // This route sends the pod's packets for the outside host through its node.
        let to = outside[family];
        ip(&own, &format!("route add {to} via {hop} dev node0 onlink"));
    }
    // For each family: through the pod's own ENI, through its side link, and from a shared ENI.
    let attempts = |world: &World| {
        let mut arrived = Vec::new();
        for (family, source) in elsewhere.into_iter().enumerate() {
            arrived.push(arrives(&own, source, &db, db.addresses[family]));
            arrived.push(arrives(&own, source, &world.outside, outside[family]));
            arrived.push(arrives(&shared, source, &db, db.addresses[family]));
        }
        let send = || send_frame(&own, shared.addresses[0], db.addresses[0]);
        arrived.push(is_delivered(&db, send));
        arrived
    };
    for node in &world.nodes {
        // A strict `rp_filter` would drop the IPv4 packets without Berth's table.
        sysctl(&node.namespace, "ipv4/conf/all/rp_filter=2");
    }
    set_source_dest_check(&world, "false");
    assert_eq!(attempts(&world), [false; 7]);

    for at in [0, 2] {
        world.nodes[at].agent.kill();
        world.nodes[at].nft("delete table inet berth-sources");
    }
    own.inside(|| run("nft", &[DELETE_CHECKS]));
    until("all forged packets arrive", || {
        attempts(&world) == [true; 7]
    });
    let any_arrives = || [0, 1].map(|at| arrives(&own, elsewhere[at], &db, db.addresses[at]));
    set_source_dest_check(&world, "true");
    until("the VPC drops them", || any_arrives() == [false; 2]);
    set_source_dest_check(&world, "false");
    until("they arrive again", || any_arrives() == [true; 2]);
    world.nodes[0].restart_agent();
    until("the agent drops them", || any_arrives() == [false; 2]);
    talk(&own, &db, (db.addresses[1], PORT));
}

/// Promise: a pod on its own ENI can still be a router. It can use a further address only once it
/// is known to have `NET_ADMIN`, which lets it bypass the check anyway.
#[test]
fn privileged_pods_keep_working() {
    let mut world = World::in_vpc(&["--mode exclusive"; 2]);
    let router = world.nodes[0].run("router");
    let client = world.nodes[1].run("client");
    let to = addresses(&world.outside)[0];
    talk(&router, &world.outside, (to, PORT));
    set_source_dest_check(&world, "false");
    let peer = client.name();
    ip(
        &router,
        &format!("link add vpn up type veth peer name vpn netns {peer}"),
    );
    ip(&router, "addr add 172.31.0.1/24 dev vpn");
    sysctl(&router, "ipv4/conf/all/forwarding=1");
    ip(&client, "link set vpn up");
    ip(&client, "addr add 172.31.0.2/24 dev vpn");
    ip(&client, &format!("route add {to} via 172.31.0.1"));
    until("the pod forwards", || {
        arrives(&client, [172, 31, 0, 2].into(), &world.outside, to)
    });

    let further = [172, 31, 0, 1].into();
    assert!(!arrives(&router, further, &world.outside, to));
    let kubernetes = world.enforce();
    let Report::Pod(mut fact) = pod(0, "router", &[("app", "router")]) else {
        panic!("a pod")
    };
    fact.unconfined = "container app has NET_ADMIN".into();
    kubernetes.report([Report::Pod(fact)]);
    until("the check is lifted", || {
        arrives(&router, further, &world.outside, to)
    });
}

pub fn add_address(pod: &Running, address: IpAddr) {
    // Even on lo, a new IPv6 address cannot be bound until a kernel worker has run.
    let flag = if address.is_ipv6() { "nodad" } else { "" };
    ip(pod, &format!("addr add {address} dev lo {flag}"));
}

/// Changes the setting on all ENIs, including the nodes' primary ones.
fn set_source_dest_check(world: &World, value: &str) {
    let enis = world.cloud(|cloud| Vec::from_iter(cloud.enis().map(|eni| eni.id.clone())));
    for eni in enis {
        let parameters = [("NetworkInterfaceId", &*eni), ("SourceDestCheck", value)];
        until("the ENI is changed", || {
            world.by_hand("ModifyNetworkInterfaceAttribute", &parameters)
        });
    }
}
