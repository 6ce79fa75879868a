use super::*;
use crate::features::overlay::filter;
use crate::host::networks::{LinkKind, Network};
use crate::kernel::nftables::update;
use crate::tests::{assert_golden, nft};
use crate::{Announce, Location, Outside};

fn ip(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

fn net(text: &str) -> IpNet {
    text.parse().expect("a network")
}

/// Node 1 is this one, 2 is on its link, and 3 is behind a router.
fn cluster() -> ClusterState {
    let mut state = ClusterState::new("node-1".into());
    for (id, addresses) in [
        (1, ["192.0.2.1", "2001:db8::1"]),
        (2, ["192.0.2.2", "2001:db8::2"]),
        (3, ["198.51.100.3", "2001:db8:3::3"]),
    ] {
        let peer = Peer {
            name: format!("node-{id}"),
            addresses: addresses.map(ip).into(),
            vxlan_port: 4789,
            networks: vec![IpNet::new_assert(ip(addresses[0]), 24).trunc()],
            ..Peer::default()
        };
        state.nodes.insert(id, peer);
    }
    for (subnet, network) in [
        ("10.88.0.0/16", "pods"),
        ("fd00:88::/64", "pods"),
        ("10.5.0.0/24", "storage"),
    ] {
        state.subnets.insert(net(subnet), vec![network.into()]);
    }
    state
}

fn underlay() -> Underlay {
    let link = |index, name: &str| Link {
        index,
        name: name.into(),
        ..Link::default()
    };
    let network = |address| Network {
        address: net(address),
        link: "eth0".into(),
        kind: LinkKind::Default,
        is_strict: false,
    };
    Underlay {
        networks: NodeNetworks {
            macs: Vec::new(),
            bridges: Default::default(),
            all: ["192.0.2.1/24", "2001:db8::1/64"].map(network).into(),
            routers: vec![ip("192.0.2.254")],
        },
        early_priorities: [None; 2],
        other_plugin: OtherPlugin::default(),
        uplink: Uplink {
            link: link(2, "eth0"),
            addresses: vec![ip("192.0.2.1"), ip("2001:db8::1")],
            networks: vec![net("192.0.2.1/24"), net("2001:db8::1/64")],
            is_strict: false,
        },
        device: Some(link(3, DEVICE)),
    }
}

fn plan(state: &ClusterState, underlay: &Underlay, direct_routes: bool) -> Plan {
    let overlay = OverlaySettings {
        direct_routes,
        port: 4789,
        networks: vec!["pods".into()],
    };
    let settings = Settings {
        overlay: Some(overlay),
        ..Settings::default()
    };
    Plan::new(state, &settings, underlay)
}

/// The link and the gateway of the route to an address on a node.
fn hop(plan: &Plan, address: &str, node: NodeId) -> Option<(u32, IpAddr)> {
    match plan.route(ip(address), node)? {
        Item::Route { link, via, .. } => Some((link, via?)),
        other => panic!("{other}"),
    }
}

/// Promise: only addresses of the overlay's own networks on other nodes get a route, and each gateway leads to its node.
#[test]
fn remote_addresses_go_through_the_tunnel() {
    let plan = plan(&cluster(), &underlay(), false);
    for address in ["10.88.0.7", "fd00:88::7"] {
        assert_eq!(hop(&plan, address, 1), None);
        let (link, address) = hop(&plan, address, 3).expect("a route");
        let node = ip("198.51.100.3");
        let mac = tunnel_mac(node, None);
        assert_eq!(link, 3);
        assert!(plan.items.contains(&Item::Neighbour { link, address, mac }));
        assert!(plan.items.contains(&Item::Fdb { link, mac, node }));
    }
    assert_eq!(hop(&plan, "10.5.0.7", 3), None);
    assert_eq!(hop(&plan, "10.88.0.7", 9), None);
}

/// Promise: a node's routes are written together, however its addresses mix with other nodes'.
#[test]
fn routes_come_node_by_node() {
    let plan = plan(&cluster(), &underlay(), false);
    let nodes = [
        ("10.88.0.1", 2),
        ("10.88.0.2", 3),
        ("10.88.0.3", 1),
        ("10.88.0.4", 2),
    ];
    let locations = nodes.map(|(address, node)| {
        let location = Location {
            node,
            is_static: false,
            handover: 0,
        };
        (ip(address), location)
    });
    let routes = Vec::from_iter(plan.routes_by_node(locations.into_iter()).map(Some));
    let expected = [nodes[0], nodes[3], nodes[1]];
    assert_eq!(
        routes,
        expected.map(|(address, node)| plan.route(ip(address), node))
    );
}

/// Promise: direct routes are used only for nodes on the same link, and need no VXLAN in the kernel.
#[test]
fn direct_routes_stay_on_the_link() {
    let mut underlay = underlay();
    let with_device = plan(&cluster(), &underlay, true);
    assert_eq!(
        hop(&with_device, "fd00:88::7", 2),
        Some((2, ip("2001:db8::2")))
    );
    assert_eq!(
        hop(&with_device, "10.88.0.7", 3),
        Some((3, ip("198.51.100.3")))
    );
    underlay.device = None;
    let without = plan(&cluster(), &underlay, true);
    assert_eq!(hop(&without, "10.88.0.7", 2), Some((2, ip("192.0.2.2"))));
    assert_eq!(hop(&without, "10.88.0.7", 3), None);
}

/// Promise: a VPN's link cannot carry direct routes, so nodes in its network get the tunnel.
#[test]
fn an_uplink_without_arp_gets_the_tunnel() {
    let mut underlay = underlay();
    underlay.uplink.link.lacks_arp = true;
    let plan = plan(&cluster(), &underlay, true);
    assert_eq!(hop(&plan, "10.88.0.7", 2), Some((3, ip("192.0.2.2"))));
}

/// Promise: no plan sends packets in a circle, or to a node that cannot unpack them.
#[test]
fn unusable_peers_and_subnets_are_left_out() {
    let changed = |change: fn(&mut Peer)| {
        let mut state = cluster();
        change(state.nodes.get_mut(&2).expect("it is there"));
        hop(&plan(&state, &underlay(), false), "10.88.0.7", 2)
    };
    assert!(changed(|_| {}).is_some());
    assert_eq!(changed(|peer| peer.vxlan_port = 0), None);
    assert_eq!(changed(|peer| peer.addresses.reverse()), None);
    assert_eq!(changed(|peer| peer.addresses[0] = ip("192.0.2.1")), None);
    let mut state = cluster();
    state
        .subnets
        .insert(net("192.0.2.0/24"), vec!["pods".into()]);
    assert_eq!(plan(&state, &underlay(), false).subnets.len(), 2);
}

/// Promise: a static address is accepted only from the MAC of the node that has it now.
#[test]
fn a_static_address_is_tied_to_its_node() {
    let mut state = cluster();
    let mut senders = |location| {
        state.set_location(ip("10.88.0.7"), location);
        let table = filter::table(&state, &plan(&state, &underlay(), false), 4789);
        let mut sets = table.sets.into_iter();
        let set = sets.find(|set| set.name == "static_senders4");
        Vec::from_iter(set.expect("it is there").elements.iter().cloned())
    };
    let at = |node, is_static| {
        Some(Location {
            node,
            is_static,
            handover: 0,
        })
    };
    assert_eq!(
        senders(at(2, true)),
        [vec![10, 88, 0, 7, 2, 98, 192, 0, 2, 2, 0, 0].into()]
    );
    assert_eq!(
        senders(at(3, true)),
        [vec![10, 88, 0, 7, 2, 98, 198, 51, 100, 3, 0, 0].into()]
    );
    assert!(senders(at(3, false)).is_empty());
}

/// Promise: the overlay's table, and its change when a static address moves, are those of the golden files.
#[test]
fn the_filter_is_golden() {
    let [before, after] = [2, 3].map(|node| {
        let (mut state, is_static) = (cluster(), true);
        for address in ["10.88.0.7", "fd00:88::7"] {
            state.set_location(
                ip(address),
                Some(Location {
                    node,
                    is_static,
                    handover: 0,
                }),
            );
        }
        filter::table(&state, &plan(&state, &underlay(), false), 4789)
    });
    assert_golden("overlay", &nft::table(&before));
    let changes = update::diff_tables(&[before], &[after]).expect("no replacement");
    assert_golden("overlay-move", &nft::transaction(changes));
}

fn on_the_link() -> Outside {
    Outside {
        announce: Announce::Link,
        ..Outside::default()
    }
}

/// Promise: a range of this node's LAN, of a LAN behind a router, or of an announced link is not made unreachable. Other subnets are (control).
#[test]
fn other_hosts_ranges_stay_reachable() {
    for (subnet, outside, is_refused) in [
        ("192.0.2.128/25", None, false),
        ("198.51.100.128/25", None, false),
        ("2001:db8:3::100/120", None, false),
        ("203.0.113.0/24", Some(on_the_link()), false),
        ("203.0.113.0/24", None, true),
        ("192.0.3.0/24", None, true),
        ("198.51.101.0/24", None, true),
    ] {
        let (mut state, to) = (cluster(), net(subnet));
        state.subnets.insert(to, vec!["pods".into()]);
        state.outside.extend(outside.map(|outside| (to, outside)));
        let (plan, metric) = (plan(&state, &underlay(), false), UNREACHABLE_METRIC);
        assert_eq!(
            plan.items.contains(&Item::Unreachable { to, metric }),
            is_refused,
            "{to}"
        );
    }
}

/// Promise: a stored subnet that holds the API server's Service is not made unreachable. Without that address it is (the control).
#[test]
fn the_api_server_stays_reachable() {
    let subnet = net("10.96.0.0/12");
    for api_service_ip in ["10.96.0.1".parse().ok(), None] {
        let settings = Settings {
            api_service_ip,
            overlay: Some(OverlaySettings {
                direct_routes: false,
                port: 4789,
                networks: Vec::new(),
            }),
            ..Settings::default()
        };
        let ranges = PodRanges::for_subnets(&[subnet], &cluster(), &settings, &underlay().networks);
        assert_eq!(ranges.exclusive.contains(&subnet), api_service_ip.is_none());
    }
}

/// Promise: where pods share the nodes' whole network, no packet of a node or for the router enters the tunnel, whatever the ledger says.
#[test]
fn nodes_and_routers_are_never_pods() {
    let (mut state, lan) = (cluster(), net("192.0.2.0/24"));
    state.subnets.insert(lan, vec!["pods".into()]);
    state.outside.insert(lan, on_the_link());
    for (last, node) in [(1, 1), (7, 1), (2, 3), (254, 3), (8, 3)] {
        state.set_location(
            [192, 0, 2, last].into(),
            Some(Location {
                node,
                is_static: false,
                handover: 0,
            }),
        );
    }
    let plan = plan(&state, &underlay(), false);
    let routed = ["192.0.2.2", "192.0.2.254", "192.0.2.8"].map(|to| hop(&plan, to, 3).is_some());
    assert_eq!(routed, [false, false, true]);
    assert_eq!(
        plan.sources(lan, &state, &underlay()),
        [net("192.0.2.7/32")]
    );
}

/// Promise: a second card's reverse-path filter becomes loose for pods that show their own addresses, and not before (control).
#[test]
fn a_second_card_accepts_unmasqueraded_pods() {
    let (mut state, mut underlay) = (cluster(), underlay());
    underlay.networks.all.push(Network {
        address: net("172.20.0.1/24"),
        link: "eth1".into(),
        kind: LinkKind::Card,
        is_strict: true,
    });
    let loose = link_sysctl("ipv4/conf", "eth1", "rp_filter", "2");
    assert!(!plan(&state, &underlay, false).items.contains(&loose));
    state.outside.insert(net("10.88.0.0/16"), on_the_link());
    assert!(plan(&state, &underlay, false).items.contains(&loose));
}

/// Promise: without an epoch, a fence holds when a replacement gets the old node's address, and drops none of the replacement's own sources.
#[test]
fn a_fence_spares_a_replacement() {
    let mut state = cluster();
    let address = ip("10.88.0.200");
    let mut old = state.nodes[&2].clone();
    old.fenced.insert(7, vec![address]);
    state.nodes.insert(2, old.clone());
    assert!(state.fenced_sources(&old).contains(&old.addresses[0]));
    state
        .nodes
        .entry(3)
        .or_default()
        .addresses
        .clone_from(&old.addresses);
    assert_eq!(state.fenced_peers().count(), 1);
    for (node, dropped) in [(2, vec![address]), (1, vec![address]), (3, vec![])] {
        state.set_location(
            address,
            Some(Location {
                node,
                is_static: true,
                handover: 0,
            }),
        );
        assert_eq!(state.fenced_sources(&old), dropped, "on node {node}");
    }
}

/// Promise: the heir of an address gets its packets under a MAC of its own, so the old machine stays fenced beside it.
#[test]
fn an_heir_has_its_own_mac() {
    let mut state = cluster();
    let address = ip("10.88.0.200");
    let mut old = state.nodes[&2].clone();
    old.fenced.insert(7, vec![address]);
    state.nodes.insert(2, old.clone());
    let heir = state.nodes.entry(3).or_default();
    heir.addresses.clone_from(&old.addresses);
    heir.tunnel_epoch = Some(40);
    let mac = heir.tunnel_mac().expect("an address");
    assert_ne!(Some(mac), old.tunnel_mac());
    let location = Location {
        node: 3,
        is_static: true,
        handover: 0,
    };
    state.set_location(address, Some(location));
    assert!(state.fenced_sources(&old).contains(&address));
    let plan = plan(&state, &underlay(), false);
    assert_eq!(
        plan.hop(address, 3).map(|hop| hop.path),
        Some(Path::Tunnel(mac))
    );
    assert!(!plan.hops.contains_key(&2));
}
