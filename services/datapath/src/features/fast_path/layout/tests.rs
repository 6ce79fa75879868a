use berth_policy::Member;
use berth_proto::v1::PortRange;

use super::*;
use crate::features::fast_path::policy::{self, PeerKind};
use crate::tests::btf::{self, Btf};
use crate::tests::{assert_golden, entry, parse};

const MAC: Mac = Mac([2, 3, 4, 5, 6, 7]);
const SET: u64 = 0x1112_1314_1516_1718;

fn pod(name: &str, subnet: IpNet) -> Pod {
    Pod {
        name: name.into(),
        link: 7,
        link_mac: MAC,
        out: 2,
        mode: PodMode::Shared,
        mtu: 1500,
        ingress: SET,
        egress: SET + 1,
        gateway: subnet.addr().is_ipv4().then(|| parse("10.88.0.1")),
        subnet,
        is_only_link: false,
    }
}

/// Promise: entries have the bytes that released agents left in the pinned maps.
#[test]
fn entries_keep_their_bytes() {
    let config = Config {
        is_enabled: true,
        on_denied: OnDenied::Ordinary,
        device: 3,
        device_mac: MAC,
        tunnel_source: Some(parse("192.0.2.1")),
        tunnel_port: 4789,
    };
    let ports = [PortRange {
        protocol: 6,
        first: 80,
        last: 443,
    }];
    let mut text = entry("config", &config.encode(9));
    text += &entry("rule", &policy::encode(SET, PeerKind::Blocks, &ports)[0]);
    text += &entry("rule", &policy::encode(SET, PeerKind::Pods, &[])[0]);
    for (name, subnet) in [
        ("shop/web", "10.88.0.7/16"),
        (&"x".repeat(200), "fd00:88::7/64"),
    ] {
        let subnet: IpNet = parse(subnet);
        let address = subnet.addr();
        text += &entry("pod", &pod(name, subnet).encode(address));
        text += &entry("route", &route(address, RoutePath::TunnelRouted, MAC));
        text += &entry("block", &policy::block(SET, subnet));
        text += &entry(
            "member",
            &policy::member(SET, &Member { address, port: 80 }),
        );
    }
    assert_golden("maps-forward", &text);
}

/// Promise: every field of every key and value has the name, offset and size that it has in the committed object.
#[test]
fn the_types_match_the_object() {
    let mut object = Btf::parse(include_bytes!("../../../../bpf/forward.o"));
    object.assert_matches(CONFIG);
    object.assert_matches(PODS);
    object.assert_matches(ROUTES);
    object.assert_matches(NODES);
    object.assert_matches(VERDICTS);
    object.assert_matches(CONNECTIONS);
    object.assert_matches(RECENT);
    object.assert_matches(HANDOVERS);
    object.assert_matches(TCP_STATES);
    object.assert_matches(UDP_LEASES);
    object.assert_matches(RULES);
    object.assert_matches(MEMBERS);
    object.assert_matches(BLOCKS);
    object.assert_matches(EXCEPTIONS);
    // Only the programs use these.
    assert_eq!(object.unchecked(), ["next_hops", "unsent_datagram"]);
}

c_structs! {
    struct Swapped {
        node: Ipv6Addr,
        mac: [u8; 6],
        path: u16,
    }

    struct Resized {
        node: Ipv6Addr,
        path: u32,
        mac: [u8; 4],
    }

    struct Short {
        node: Ipv6Addr,
        path: u16,
    }
}

/// Promise (negative control): swapped, resized and missing fields are found, and so is a wrong key.
#[test]
fn a_wrong_type_is_found() {
    let routes = Btf::parse(include_bytes!("../../../../bpf/forward.o")).fields("routes");
    assert_eq!(routes, btf::fields::<Ipv6Addr, RouteValue>());
    assert_ne!(routes, btf::fields::<Ipv6Addr, Swapped>());
    assert_ne!(routes, btf::fields::<Ipv6Addr, Resized>());
    assert_ne!(routes, btf::fields::<Ipv6Addr, Short>());
    assert_ne!(routes, btf::fields::<u32, RouteValue>());
}
