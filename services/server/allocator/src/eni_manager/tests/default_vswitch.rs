//! Which vSwitch serves a network that names none.

use super::world::*;
use berth_domain::address::Subnet;
use berth_domain::command::{Command, DeleteVSwitch, RegisterNode, SetVSwitch};
use berth_domain::id::*;
use berth_domain::row::{Announce, Outside};
use berthd_replica::failure::Failure;
use berthd_replica::request::{Allocate, MainPlugin};
use berthd_replica::samples::{add, create_vswitch, ip};

/// As the README's bridge asks, which has this address of its own by now.
fn bridged(container: &str, own: &[&str]) -> Allocate {
    let mut request = add(container, "n1");
    request.plugin = Some(MainPlugin {
        routes_subnets: false,
        is_gateway: true,
        addresses: own.iter().map(|text| ip(text)).collect(),
    });
    request
}

fn full() -> Failure {
    Failure::Exhausted {
        vswitch: VSwitchName::new("a").expect("a name"),
        pool: None,
        counts: "none".into(),
    }
}

fn of(play: &Play, name: &str) -> VSwitchId {
    let name = VSwitchName::new(name).expect("a name");
    play.ledger.vswitch_named(&name).expect("there").id
}

/// The vSwitch that is asked for this ADD, which then has an address of it.
fn served(play: &mut Play, request: Allocate, address: &str) -> VSwitchId {
    let mut waiting = play.add(request);
    let asks = play.asks();
    play.grant(asks[0].0, &[address]);
    play.settle();
    assert!(told(&mut waiting).expect("told").is_ok());
    asks[0].1
}

/// Promise: a network begins with the oldest vSwitch, and a node whose bridge has another subnet keeps that one, also when no pod is there.
#[test]
fn a_bridge_keeps_its_subnet() {
    let mut play = Play::new();
    let (a, b) = (of(&play, "a"), of(&play, "b"));
    assert_eq!(served(&mut play, bridged("c1", &[]), "10.0.0.2"), a);
    let on_b = bridged("c2", &["fe80::1", "10.0.1.1"]);
    assert_eq!(served(&mut play, on_b, "10.0.1.2"), b);
    // Negative control: an address of no vSwitch says nothing.
    let elsewhere = bridged("c3", &["192.168.0.1"]);
    assert_eq!(served(&mut play, elsewhere, "10.0.0.3"), a);
}

/// Promise: a full vSwitch is followed by another one only where the plugin can route it; else the network is told how to get one.
#[test]
fn only_routed_networks_grow_into_the_next() {
    let mut play = Play::new();
    let mut waiting = play.add(bridged("c1", &["10.0.0.1"]));
    let asks = play.asks();
    play.refuse(asks[0].0, full());
    let said = told(&mut waiting).expect("told").expect_err("full");
    let said = said.to_string();
    assert!(
        said.contains("vSwitch a") && said.contains("ipam.vswitch"),
        "{said}"
    );

    let mut routed = bridged("c2", &[]);
    routed.plugin = Some(MainPlugin {
        routes_subnets: true,
        ..MainPlugin::default()
    });
    let _waiting = play.add(routed);
    let asks = play.asks();
    play.refuse(asks[0].0, full());
    assert_eq!(play.asks()[0].1, of(&play, "b"));
}

/// Promise: a shim that says nothing gets what its node's pods have, or else those of other nodes; a vSwitch that was made anew is found by the
/// network's name.
#[test]
fn pods_show_what_a_network_uses() {
    let mut play = Play::new();
    let b = of(&play, "b");
    let mut named = add("c1", "n1");
    named.vswitch = VSwitchName::new("b").ok();
    assert_eq!(served(&mut play, named, "10.0.1.2"), b);
    assert_eq!(served(&mut play, add("c2", "n1"), "10.0.1.3"), b);

    // The same network's pods are on n1 alone, and n2 is asked.
    let uses = play.view.uses().of_network(&add("c", "n2").key);
    assert_eq!(uses.into_iter().collect::<Vec<_>>(), [(b, 2)]);

    let mut play = Play::new();
    let delete = DeleteVSwitch {
        name: VSwitchName::new("a").expect("a name"),
    };
    play.apply(Command::DeleteVSwitch(delete));
    // The network's name is "net".
    play.apply(create_vswitch("net", "10.0.2.0/24", 1_000).command);
    let anew = of(&play, "net");
    assert_eq!(served(&mut play, bridged("c1", &[]), "10.0.2.2"), anew);
}

/// Promise: warm addresses that are too many go back by themselves, and so do those of a vSwitch that the node's pods do not use.
#[test]
fn warm_addresses_drain() {
    let mut play = Play::new();
    let (a, b) = (of(&play, "a"), of(&play, "b"));
    let target = |play: &mut Play, warm_target: u32| {
        let row = play
            .ledger
            .node_named(&NodeName::new("n1").expect("a name"));
        let row = row.expect("there").clone();
        play.apply(Command::RegisterNode(RegisterNode {
            name: row.name.clone(),
            identity: row.identity.clone(),
            zone: row.zone.clone(),
            instance_type: row.instance_type.clone(),
            eni_slots: row.eni_slots,
            addresses_per_eni: row.addresses_per_eni,
            warm_target,
            pool: row.pool,
            joined: row.joined,
        }));
        play.wake();
    };
    let idle = |play: &Play, id: VSwitchId| {
        let counts = play.ledger.counts(id).and_then(|counts| counts.ipv4);
        counts.expect("there").idle
    };
    target(&mut play, 3);
    play.grant_all(&["10.0.0.2", "10.0.0.3", "10.0.0.4"]);
    assert_eq!(play.settle(), ["stock"]);
    target(&mut play, 1);
    assert_eq!(play.settle(), ["reclaim"]);
    assert_eq!(idle(&play, a), 1);
    play.wake();
    assert!(play.settle().is_empty(), "the one that is wanted stays");

    assert_eq!(
        served(&mut play, bridged("c1", &["10.0.1.1"]), "10.0.1.2"),
        b
    );
    play.wake();
    assert_eq!(play.settle(), ["reclaim"]);
    assert_eq!(idle(&play, a), 0);
}

fn announce(play: &mut Play, id: VSwitchId, announce: Announce) {
    let row = play.ledger.vswitch(id).expect("there").clone();
    play.apply(Command::SetVSwitch(SetVSwitch {
        name: row.name.clone(),
        ipv4: row.ipv4,
        ipv6: row.ipv6,
        exclusions: Vec::new(),
        cooling_ms: row.cooling_ms,
        lease: false,
        overlay_fencing: false,
        outside: Some(Outside {
            announce,
            ..Outside::default()
        }),
    }));
}

/// Promise: other pods follow neither a pod into an announced range, nor overflow into it, also if BGP announces their own.
/// `pods_show_what_a_network_uses` is the control.
#[test]
fn an_announced_range_is_only_for_pods_that_name_it() {
    for is_default_announced in [false, true] {
        let mut play = Play::new();
        let (a, b) = (of(&play, "a"), of(&play, "b"));
        announce(&mut play, b, Announce::Link);
        if is_default_announced {
            announce(&mut play, a, Announce::Bgp);
        }
        let mut named = add("c1", "n1");
        named.vswitch = VSwitchName::new("b").ok();
        assert_eq!(served(&mut play, named, "10.0.1.2"), b);
        let mut waiting = play.add(add("c2", "n1"));
        let asks = play.asks();
        assert_eq!(asks[0].1, a);
        play.refuse(asks[0].0, full());
        assert!(told(&mut waiting).expect("told").is_err());
    }
}

/// Promise: in a dual-stack network, an annotation alone gets a pod its one address of an announced IPv4 range.
#[test]
fn an_annotation_names_an_announced_range() {
    let mut play = Play::new();
    let name = VSwitchName::new("a").expect("a name");
    play.apply(Command::DeleteVSwitch(DeleteVSwitch { name }));
    let mut create = create_vswitch("pods", "10.244.0.0/16", 1_000).command;
    if let Command::CreateVSwitch(create) = &mut create {
        let cidr = "fd00::/64".parse().expect("a CIDR");
        create.ipv6 = Some(Subnet {
            cidr,
            gateway: None,
        });
    }
    play.apply(create);
    let office = of(&play, "b");
    announce(&mut play, office, Announce::Link);
    let mut annotated = add("c1", "n1");
    annotated.annotations = Some([("berth.io/vswitch".into(), "b".into())].into());
    assert_eq!(served(&mut play, annotated, "10.0.1.2"), office);
    let _waiting = play.add(add("c2", "n1"));
    assert_eq!(play.asks()[0].1, of(&play, "pods"));
}
