use std::net::Ipv6Addr;

use super::*;
use crate::kernel::nftables::Step;
use crate::pods::masquerade::Masquerading;
use crate::pods::netfilter::{self, OnLink};
use crate::tests::{assert_golden, nft, parse};
use crate::{GATEWAY_IPV4, HostPort, Mac, Outside, Owner, PodRanges, Route, Transport};

fn net(text: &str) -> IpNet {
    text.parse().expect("a network")
}

fn link(index: u32, name: &str, mtu: u32) -> Link {
    let name = name.into();
    Link {
        index,
        name,
        mtu,
        ..Link::default()
    }
}

fn attachment(mode: Mode, address: &str) -> Attachment {
    let request = Request {
        owner: Owner {
            container_id: address.into(),
            interface: "eth0".into(),
        },
        network: "pods".into(),
        pod: "shop/web".into(),
        eni: String::new(),
        netns: String::new(),
        invoked_at_ms: 0,
        mode,
        addresses: vec![Address {
            address: net(address),
            gateway: Some([10, 88, 0, 1].into()),
        }],
        is_static: false,
        routes: vec![Route {
            to: net("0.0.0.0/0"),
            metric: 0,
            via_node: false,
        }],
        mtu: None,
        uplink: None,
        masquerade: false,
        vlan_only: false,
        adopted_veth: None,
        pod_uid: String::new(),
        host_ports: Vec::new(),
        mac: None,
        is_standby: false,
        has_own_groups: false,
        can_detour: false,
    };
    Attachment {
        request,
        uplink: "eth0".into(),
        mtu: 9000,
        netns_inode: 0,
        starts_closed: false,
        node_addresses: vec![[192, 0, 2, 1].into()],
        before: None,
        ended_at_ms: None,
    }
}

fn node_items(attachment: &Attachment) -> Items {
    let links = NodeLinks {
        veth: Some(link(7, "berth7", 9000)),
        eni: attachment.request.mode.eni().map(|_| link(3, "eth1", 1500)),
        uplink: Some(link(2, "eth0", 9000)),
        has_ipv6: true,
        enforces_policies: false,
    };
    on_node(attachment, &links)
}

/// Promise: only a routed pod is announced on the uplink, and only an ENI's MTU is raised.
#[test]
fn each_mode_touches_only_its_own_link() {
    let modes = [Mode::Overlay, Mode::Routed, Mode::Shared(Mac([2; 6]))];
    let plans = modes.map(|mode| node_items(&attachment(mode, "10.88.0.7/16")));
    let has = |item: Item| plans.each_ref().map(|plan| plan.contains(&item));
    let address = [10, 88, 0, 7].into();
    assert_eq!(has(Item::Proxy { link: 2, address }), [false, true, false]);
    assert_eq!(has(Item::Mtu { link: 3, mtu: 9000 }), [false, false, true]);
    assert_eq!(has(on_link(address.into(), 7, MAIN, METRIC)), [true; 3]);
}

/// Promise: a pod's gateway is an address of the node, and has a link route in the pod that is added before the routes through it.
#[test]
fn the_gateway_is_an_ordinary_neighbour() {
    let attachment = attachment(Mode::Overlay, "10.88.0.7/16");
    let address = GATEWAY_IPV4.into();
    assert!(node_items(&attachment).contains(&Item::Address { link: 7, address }));
    let own = link(2, "eth0", 1450);
    let items = in_pod(&attachment, &own, Some(&own));
    let first = items.iter().find(|item| matches!(item, Item::Route { .. }));
    assert_eq!(first, Some(&on_link(address.into(), 2, MAIN, METRIC)));
}

/// Promise: of two sandboxes with one host port the newer gets it, and a port on an IPv6 address makes no IPv4 rule.
#[test]
fn host_ports_lead_to_the_newest_sandbox() {
    let request = |address, invoked_at_ms, host_address| {
        let port = HostPort {
            transport: Transport::Tcp,
            host_address,
            host_port: 80,
            pod_port: 8080,
        };
        Request {
            invoked_at_ms,
            host_ports: vec![port],
            ..attachment(Mode::Overlay, address).request
        }
    };
    let old = request("10.88.0.7/16", 1, None);
    let new = request("10.88.0.8/16", 2, None);
    let other = request("10.88.0.9/16", 3, Some(Ipv6Addr::UNSPECIFIED.into()));
    let table = netfilter::table(
        &[&old, &new, &other],
        &Masquerading::default(),
        &OnLink::new(),
        &Default::default(),
        None,
    );
    let rules = table.chains.iter().flat_map(|chain| chain.rules.iter());
    let targets = rules.filter_map(|rule| match rule.steps.last()? {
        Step::Dnat(to) => Some(to.to_string()),
        _ => None,
    });
    assert_eq!(
        Vec::from_iter(targets),
        ["10.88.0.8:8080", "10.88.0.7:8080"]
    );
}

/// Promise: the rules for masquerading, host ports, ENIs and fast flows are those of the golden file.
#[test]
fn the_pods_table_is_golden() {
    let port = |transport, host_address| HostPort {
        transport,
        host_address,
        host_port: 80,
        pod_port: 8080,
    };
    let [ipv4, ipv6] = ["10.88.0.7/16", "fd00:88::7/64"].map(|address| Request {
        masquerade: true,
        host_ports: vec![
            port(Transport::Tcp, None),
            port(Transport::Udp, Some(parse("192.0.2.1"))),
        ],
        ..attachment(Mode::Routed, address).request
    });
    let shared = attachment(Mode::Shared(Mac([2; 6])), "10.1.0.7/24").request;
    let exclusive = attachment(Mode::Exclusive(Mac([4; 6])), "10.1.0.8/24").request;
    let on_link = OnLink::from([("eth0".into(), net("10.88.0.0/16"))]);
    let requests = [&ipv4, &ipv6, &shared, &exclusive];
    let peers = PodRanges {
        exclusive: [net("10.89.0.0/16")].into(),
        shared: [net("192.0.2.128/25")].into(),
        ..PodRanges::default()
    };
    let outside = Outside {
        exempt: vec![net("203.0.113.0/24"), net("2001:db8::/32")],
        ..Outside::default()
    };
    let mut table = netfilter::table(
        &requests,
        &Masquerading::new(&requests, &[(net("10.88.0.0/16"), outside)].into(), peers),
        &on_link,
        &Default::default(),
        None,
    );
    table.chains.push(netfilter::fast_flows());
    assert_golden("pods", &nft::table(&table));
}
