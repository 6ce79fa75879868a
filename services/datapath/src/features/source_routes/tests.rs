use std::fmt::Debug;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;

use super::SessionState::{Down, Established, Restarting};
use super::liveness::SILENT_AFTER;
use super::routers::Routers;
use super::*;
use crate::kernel::MAIN;
use crate::kernel::paths::{NextHop, Paths};
use crate::{Mac, Outside};

const LAN: u32 = 2;
const DMZ: u32 = 3;
const VPN: u32 = 4;
const GATEWAY: &str = "192.168.50.1";
const FIRST: &str = "198.51.100.1";
const SECOND: &str = "198.51.100.2";
const PUBLIC: &str = "203.0.113.128/28";

fn parse<T: FromStr<Err: Debug>>(text: &str) -> T {
    text.parse().unwrap()
}

fn routing() -> Routing {
    let hop = |link, gateway: &str| NextHop {
        link,
        gateway: gateway.parse().ok(),
    };
    let routes = [
        ("192.168.50.0/24", Some(hop(LAN, ""))),
        ("198.51.100.0/24", Some(hop(DMZ, ""))),
        ("192.168.0.0/16", Some(hop(VPN, ""))),
        ("10.1.0.0/16", Some(hop(LAN, GATEWAY))),
        ("10.2.0.0/16", Some(hop(DMZ, SECOND))),
        ("10.3.0.0/16", None),
    ];
    Routing {
        routes: routes
            .map(|(to, hop)| Paths {
                table: MAIN,
                to: parse(to),
                hops: hop.into_iter().collect(),
            })
            .into(),
        defaults: [GATEWAY, "fe80::1"].map(|gateway| [hop(LAN, gateway)].into()),
        uplink: Some(LAN),
        addresses: vec![(LAN, parse("192.168.50.11")), (DMZ, parse("198.51.100.11"))],
        pods: [parse("198.51.100.130")].into(),
        ..Routing::default()
    }
}

fn router(address: &str) -> Neighbour {
    let address = parse(address);
    Neighbour {
        link: routing().link_of(address).unwrap_or(LAN),
        address,
    }
}

fn routers(addresses: &[&str]) -> Routers {
    addresses.iter().copied().map(router).collect()
}

fn peer(address: &str, session: SessionState) -> BgpRouter {
    BgpRouter {
        address: parse(address),
        is_single_hop_ebgp: true,
        vswitches: Vec::new(),
        session,
    }
}

/// Every host answers but those that end in 9. The last digit is the MAC.
fn chosen(subnet: &str, named: &str, peers: &[BgpRouter], in_use: &[&str]) -> Routers {
    let outside = Outside {
        announce: Announce::Bgp,
        routers: Vec::from_iter(named.parse().ok()),
        ..Outside::default()
    };
    let candidates = Candidates::new(parse(subnet), &outside, None, peers, &routing());
    let mut liveness = Liveness::default();
    for one in candidates.neighbours() {
        let last = one.address.to_string().into_bytes().pop().unwrap();
        liveness.record_entry(one, last != b'9', Some(Mac([last; 6])), Instant::now());
    }
    candidates.choose(&liveness, &routers(in_use))
}

/// Promise: only a named router or a directly connected eBGP peer of the vSwitch is used, and only if it answers.
#[test]
fn no_router_is_guessed() {
    let good = peer(FIRST, Established);
    let unfit = [
        BgpRouter {
            is_single_hop_ebgp: false,
            ..good.clone()
        },
        BgpRouter {
            vswitches: vec!["other".into()],
            ..good.clone()
        },
        peer("10.1.0.1", Established),
        peer("127.0.0.1", Established),
        peer("198.51.100.11", Established),
        peer("198.51.100.9", Established),
        peer(FIRST, Restarting),
    ];
    assert_eq!(chosen(PUBLIC, "", &unfit, &[]), routers(&[]));
    let both = [good, peer(SECOND, Established)];
    for named in ["", "198.51.100.9", "10.1.0.1"] {
        assert_eq!(chosen(PUBLIC, named, &both, &[]), routers(&[FIRST, SECOND]));
    }
    assert_eq!(chosen(PUBLIC, GATEWAY, &both, &[]), routers(&[GATEWAY]));
}

/// Promise: a peer that is the default gateway beats a route collector, and serves the other family too.
#[test]
fn the_default_gateway_is_recognised() {
    let peers = [GATEWAY, "192.168.50.2"].map(|address| peer(address, Established));
    assert_eq!(chosen(PUBLIC, "", &peers, &[]), routers(&[GATEWAY]));
    assert_eq!(
        chosen("fd00:1::/64", "", &peers, &[]),
        routers(&["fe80::1"])
    );
    assert_eq!(chosen("fd00:1::/64", "", &peers[1..], &[]), routers(&[]));
}

/// Promise: peers stay in use during a restart, and one that loses its session gives way to the others.
#[test]
fn sessions_decide_between_peers() {
    let both = [FIRST, SECOND];
    for (first, second, count) in [
        (Restarting, Restarting, 2),
        (Established, Restarting, 2),
        (Established, Down, 1),
        (Down, Down, 2),
    ] {
        let peers = [peer(FIRST, first), peer(SECOND, second)];
        assert_eq!(chosen(PUBLIC, "", &peers, &both), routers(&both[..count]));
    }
}

/// Promise: a router in use survives a restart and a lost answer, is given up after some seconds, and returns with its first answer.
#[test]
fn silence_takes_time() {
    let start = Instant::now();
    let mut liveness = Liveness::default();
    liveness.watch(routers(&[FIRST, SECOND]).into_iter(), &routers(&[FIRST]));
    assert!(!liveness.is_responsive(router(SECOND)));
    for (halves, is_confirmed, answers) in [
        (0, false, true),
        (1, false, true),
        (2, false, false),
        (3, true, true),
        (9, false, true),
    ] {
        liveness.record_entry(
            router(FIRST),
            is_confirmed,
            None,
            start + SILENT_AFTER / 2 * halves,
        );
        assert_eq!(liveness.is_responsive(router(FIRST)), answers, "{halves}");
    }
}

/// Promise: the router gets the packets for the world and the LAN, but not the node's own, nor those for the cluster, the range's link, a
/// VPN or a refused network.
#[test]
fn only_outside_hosts_are_behind_the_router() {
    let outside = Outside {
        announce: Announce::Link,
        ..Outside::default()
    };
    let input = Input {
        cluster: ["10.88.0.0/16", "192.168.50.12/32"].map(parse).into(),
        ..Input::default()
    };
    let plan = |subnet| {
        Plan::new(
            parse(subnet),
            &outside,
            routers(&[FIRST]),
            &input,
            &routing(),
        )
    };
    let routes = plan("198.51.100.128/28").routes;
    let takes_router = |to| {
        let all = routes
            .iter()
            .filter(|(cidr, _)| cidr.contains(&parse::<IpAddr>(to)));
        !all.max_by_key(|(cidr, _)| cidr.prefix_len())
            .unwrap()
            .1
            .is_empty()
    };
    for to in ["192.0.2.1", "192.168.50.77", "10.1.0.1"] {
        assert!(takes_router(to), "{to}");
    }
    for to in [
        "10.88.0.2",
        "192.168.50.12",
        "198.51.100.77",
        "10.2.0.1",
        "192.168.7.1",
        "10.3.0.1",
        "169.254.20.10",
    ] {
        assert!(!takes_router(to), "{to}");
    }
    assert_eq!(
        plan("198.51.100.0/24").sources,
        [parse::<IpNet>("198.51.100.130/32")]
    );
}
