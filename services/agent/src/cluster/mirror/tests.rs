use super::*;

/// The addresses 10.88.0.N, each on a node.
fn update(revision: u64, locations: &[(u8, u64)]) -> NetworkUpdate {
    let list = |(last, node): &(u8, u64)| AddressLocations {
        node: *node,
        ipv4: vec![10, 88, 0, *last].into(),
        ..AddressLocations::default()
    };
    NetworkUpdate {
        origin: "one".into(),
        revision,
        synced: true,
        locations: locations.iter().map(list).collect(),
        ..NetworkUpdate::default()
    }
}

fn snapshot(revision: u64, locations: &[(u8, u64)]) -> NetworkUpdate {
    let node = |id: u64| PeerNode {
        id,
        name: format!("node-{id}"),
        fenced: Vec::new(),
        endpoint: Some(endpoint(
            &[[192, 0, 2, id as u8].into()],
            4789,
            &["192.0.2.0/24".parse().expect("a CIDR")],
            &[Mac([id as u8; 6])],
        )),
    };
    NetworkUpdate {
        begins_snapshot: true,
        nodes: vec![node(1), node(2)],
        ..update(revision, locations)
    }
}

fn mirror() -> Mirror {
    let mut mirror = Mirror::load(Path::new("/nowhere"), "node-1");
    apply(&mut mirror, snapshot(5, &[(7, 1), (8, 2)]));
    mirror
}

fn apply(mirror: &mut Mirror, update: NetworkUpdate) -> Changes {
    let mut changes = Changes::default();
    mirror.apply(&[update], &mut changes);
    changes
}

fn holders(mirror: &Mirror) -> Vec<u64> {
    mirror.state.locations().map(|(_, at)| at.node).collect()
}

/// Promise: a delta names exactly the addresses that moved, and the stream continues from it.
#[test]
fn a_delta_changes_little() {
    let mut mirror = mirror();
    let changes = apply(&mut mirror, update(6, &[(7, 1), (8, 0), (9, 2)]));
    let changed = [8, 9].map(|last| IpAddr::from([10, 88, 0, last]));
    assert_eq!(Vec::from_iter(changes.addresses), changed);
    assert!(!changes.everything && !changes.topology);
    assert_eq!(mirror.position(), ("one".into(), 6));
    assert!(mirror.is_announced([10, 88, 0, 7].into()) && !mirror.is_announced(changed[1]));
}

/// Promise: both encodings of addresses give the same state, in any order and at both ends of the range.
#[test]
fn both_encodings_give_the_same_state() {
    let mut plain = snapshot(6, &[(7, 1)]);
    plain.locations[0].ipv4 = [[10, 88, 0, 7], [10, 88, 1, 0], [255; 4], [0; 4]]
        .concat()
        .into();
    let mut compact = plain.clone();
    compact.locations[0].encode_deltas();
    assert_eq!(compact.locations[0].ipv4_deltas[..2], [0x0a58_0007, 249]);
    let states = [plain, compact].map(|update| {
        let mut mirror = mirror();
        apply(&mut mirror, update);
        mirror.state
    });
    assert_eq!(states[0], states[1]);
}

/// Promise: a removed node is still known by its MAC, also after a restart and a snapshot. Control: another host is not.
#[test]
fn a_removed_node_is_remembered() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("cluster");
    let mut without = snapshot(6, &[(7, 1)]);
    without.nodes.pop();
    let removal = NetworkUpdate {
        removed_nodes: vec![2],
        ..update(6, &[(8, 0)])
    };
    for news in [removal, without.clone()] {
        let mut mirror = mirror();
        apply(&mut mirror, news);
        mirror.save(&file).expect("it is saved");
        let mut mirror = Mirror::load(&file, "node-1");
        assert_eq!(mirror.state.nodes.len(), 1);
        apply(&mut mirror, without.clone());
        assert_eq!(mirror.stale_macs([10, 88, 0, 8].into()), [Mac([2; 6])]);
        assert_eq!(
            [1, 2, 3].map(|id| mirror.is_node(Mac([id; 6]))),
            [true, true, false]
        );
    }
}

/// Promise: an empty or partial snapshot removes no address and no node's endpoint. A complete one does (control).
#[test]
fn only_a_complete_snapshot_removes() {
    let mut partial = snapshot(6, &[(7, 1)]);
    (partial.partial, partial.nodes[1].endpoint) = (true, None);
    for incomplete in [snapshot(6, &[]), partial] {
        let mut mirror = mirror();
        apply(&mut mirror, incomplete);
        assert_eq!(holders(&mirror), [1, 2]);
        assert_eq!(mirror.state.nodes[&2].vxlan_port, 4789);
        assert_eq!(
            mirror.position().1,
            0,
            "the next stream begins with a snapshot"
        );
        apply(&mut mirror, snapshot(7, &[(7, 1)]));
        assert_eq!(holders(&mirror), [1]);
    }
}

/// Promise: a silent node's pods keep their routes, unless the ledger has their addresses elsewhere, until it has reported.
#[test]
fn a_silent_node_keeps_its_routes() {
    let mut mirror = mirror();
    apply(&mut mirror, update(6, &[(9, 2)]));
    let mut recovered = snapshot(7, &[(9, 1)]);
    recovered.silent_nodes = vec![2];
    apply(&mut mirror, recovered);
    assert_eq!(holders(&mirror), [2, 1]);
    apply(&mut mirror, snapshot(8, &[(9, 1)]));
    assert_eq!(holders(&mirror), [1]);
}

/// Promise: servers that have lost their data may give a known id to another machine. The kept addresses stay with their old one.
#[test]
fn kept_addresses_stay_with_their_machine() {
    let (mut mirror, mut wiped) = (mirror(), snapshot(1, &[]));
    (wiped.origin, wiped.nodes[1].name) = ("other".into(), "node-9".into());
    apply(&mut mirror, wiped);
    let name = |node| mirror.state.nodes[&node].name.clone();
    assert_eq!(
        Vec::from_iter(holders(&mirror).into_iter().map(name)),
        ["node-1", "node-2"]
    );
}

/// Promise: a subnet stays its network's after the last pod, until another network uses it or it is deleted.
#[test]
fn a_subnet_outlives_its_pods() {
    let mut mirror = mirror();
    let mut networks = |listed: Option<&[&str]>| {
        let subnet = |networks: &[&str]| PodSubnet {
            cidr: "10.88.0.0/16".into(),
            networks: networks.iter().map(|name| (*name).into()).collect(),
            ..PodSubnet::default()
        };
        let subnets = Some(PodSubnets {
            subnets: listed.map(subnet).into_iter().collect(),
            ..PodSubnets::default()
        });
        apply(
            &mut mirror,
            NetworkUpdate {
                subnets,
                ..update(6, &[])
            },
        );
        mirror
            .state
            .subnets
            .values()
            .flatten()
            .cloned()
            .collect::<String>()
    };
    let steps = [Some(&["pods"][..]), Some(&[]), Some(&["storage"]), None];
    assert_eq!(steps.map(&mut networks), ["pods", "pods", "storage", ""]);
}

/// Promise: a restart finds the state and its position, but trusts it only after the servers' next update. A torn file counts as none.
#[test]
fn a_saved_state_is_not_current() {
    let folder = tempfile::tempdir().expect("a folder");
    let (path, saved) = (folder.path().join("cluster"), mirror());
    saved.save(&path).expect("there is room");
    let mut loaded = Mirror::load(&path, "node-1");
    assert_eq!(
        (&loaded.state, loaded.position()),
        (&saved.state, saved.position())
    );
    assert!(saved.is_current && !loaded.is_current);
    assert!(apply(&mut loaded, update(5, &[])).everything && loaded.is_current);
    let bytes = fs::read(&path).expect("it is there");
    fs::write(&path, &bytes[..bytes.len() - 1]).expect("written");
    assert_eq!(Mirror::load(&path, "node-1").position().1, 0);
}

/// Promise: while a restored cluster waits for reports, it adds addresses but moves none. Its complete snapshot does (control).
#[test]
fn a_partial_snapshot_moves_nothing() {
    for (partial, expected) in [(true, [1, 2, 1]), (false, [2, 2, 1])] {
        let mut mirror = mirror();
        apply(
            &mut mirror,
            NetworkUpdate {
                partial,
                ..snapshot(6, &[(7, 2), (8, 2), (9, 1)])
            },
        );
        assert_eq!(holders(&mirror), expected);
    }
}

/// With one static address on node 1. `is_announced`: its subnet has settings, and there is a BGP peer.
fn with_bgp(is_announced: bool, handover: u32) -> NetworkUpdate {
    let outside = berth_proto::v1::Outside {
        announce: "bgp".into(),
        masquerade_exempt: vec!["192.0.2.0/24".into()],
        ..Default::default()
    };
    let peer = BgpPeer {
        name: "router".into(),
        password: "secret".into(),
        ..BgpPeer::default()
    };
    let subnet = PodSubnet {
        cidr: "10.88.0.0/16".into(),
        networks: vec!["pods".into()],
        outside: is_announced.then_some(outside),
        vswitch: "pods".into(),
    };
    let mut update = snapshot(6, &[(7, 1)]);
    (update.locations[0].is_static, update.locations[0].handover) = (true, handover);
    update.subnets = Some(PodSubnets {
        subnets: vec![subnet],
        bgp_peers: Vec::from_iter(is_announced.then_some(peer)),
        ..PodSubnets::default()
    });
    update
}

/// Promise: settings, peers and hand-over numbers outlive a restart, in a file that only its owner reads, and a partial snapshot from an
/// older backup. A complete one replaces them (control).
#[test]
fn announcements_outlive_a_restart_and_a_restore() {
    use std::os::unix::fs::MetadataExt;
    let folder = tempfile::tempdir().expect("a folder");
    let (path, mut saved) = (folder.path().join("cluster"), mirror());
    apply(&mut saved, with_bgp(true, 9));
    saved.save(&path).expect("there is room");
    assert_eq!(
        fs::metadata(&path).expect("it is there").mode() & 0o777,
        0o600
    );
    for (partial, expected) in [(true, (1, 1, 9)), (false, (0, 0, 3))] {
        let mut mirror = Mirror::load(&path, "node-1");
        assert_eq!(
            (&mirror.state, &mirror.bgp_peers),
            (&saved.state, &saved.bgp_peers)
        );
        apply(
            &mut mirror,
            NetworkUpdate {
                partial,
                ..with_bgp(false, 3)
            },
        );
        let at = mirror
            .state
            .location([10, 88, 0, 7].into())
            .expect("it is bound");
        assert_eq!(
            (
                mirror.state.outside.len(),
                mirror.bgp_peers.len(),
                at.handover
            ),
            expected
        );
    }
}
