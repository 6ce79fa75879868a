//! A valid answer for every reader of netlink. The numbers are those of the kernel's headers.

mod foreign_rules;

use netlink_packet_core::NLMSG_ERROR;

use super::fake::REQUESTS;
use crate::features::policy::denials::{Counters, Denials};
use crate::kernel::foreign::UdpProbe;
use crate::kernel::netlink::Attributes;
use crate::kernel::nftables::{
    Chain, Family, Key, Nftables, Set, SetKind, Step, Table, TableId, Transaction,
};
use crate::kernel::offloads::Offloads;
use crate::kernel::reachability::Neighbour;
use crate::kernel::{
    Item, Kernel, MAIN, Mark, Namespace, Protocol, Selector, Wiring, conntrack, encode, message,
    sockets, tc, xfrm,
};
use crate::tests::parse;
use crate::{Mac, Owner, pod_links};

const POD: [u8; 4] = [10, 88, 0, 7];

pub struct Sample {
    pub answer: Vec<u8>,
    /// Asks the fake kernel. `Some(true)` = it has found what `answer` says.
    pub read: fn() -> Option<bool>,
}

pub fn all() -> Vec<Sample> {
    [
        errors(),
        links(),
        routes(),
        foreign_routing(),
        traffic_control(),
        tables(),
        rules(),
        foreign_rules::all(),
        connections(),
        additions(),
    ]
    .into_iter()
    .flatten()
    .collect()
}

fn sample(answer: &[u8], read: fn() -> Option<bool>) -> Sample {
    let answer = answer.to_vec();
    Sample { answer, read }
}

/// A message with its family's header, in words, and its attributes.
fn answer(kind: u16, header: &[u32], attributes: Attributes) -> Vec<u8> {
    let length = 16 + 4 * header.len() + attributes.0.len();
    let words = [&[length as u32, kind.into(), 0, 0], header].concat();
    words
        .into_iter()
        .flat_map(u32::to_ne_bytes)
        .chain(attributes.0)
        .collect()
}

fn list() -> Attributes {
    Attributes::new()
}

fn kernel() -> Kernel {
    Kernel::open().expect("a fake socket")
}

fn nftables() -> Nftables {
    Nftables::open().expect("a fake socket")
}

fn table() -> TableId {
    TableId::new(Family::Inet, "berth")
}

fn errors() -> Vec<Sample> {
    let [success, denied] = [0, u32::MAX].map(|code| answer(NLMSG_ERROR, &[code], list()));
    vec![
        sample(&denied, || Some(kernel().links().is_err())),
        sample(&denied, || Some(sockets::check_support().is_err())),
        sample(&[success, denied].concat(), || {
            Some(nftables().check(Transaction::default()).is_err())
        }),
    ]
}

fn links() -> Vec<Sample> {
    let link = |rest: Attributes| answer(16, &[1 << 16, 7, 1, 0], rest.text(3, "berth7"));
    let owner = Owner {
        container_id: "c".into(),
        interface: "eth0".into(),
    };
    let veth = list()
        .bytes(1, &owner.node_mac().0)
        .text(20, "shop/web c eth0 pods 1 eni uid");
    let vxlan = list()
        .bytes(1, &98u32.to_ne_bytes())
        .bytes(4, &POD)
        .bytes(15, &[18, 181]);
    let vxlan = list()
        .number(4, 1450)
        .nested(18, list().text(1, "vxlan").nested(2, vxlan));
    let peer = [
        link(list().number(37, 1)),
        answer(88, &[0], list().number(1, 1)),
    ];
    vec![
        sample(&link(veth), || {
            Some(pod_links().ok()?.pop()?.pod == "shop/web")
        }),
        sample(&link(vxlan), || {
            Some(kernel().link_at(7).ok()??.vxlan?.vni == 98)
        }),
        sample(&peer.concat(), || {
            Some(
                Wiring::read(&Namespace::current().ok()?)
                    .ok()?
                    .leads_to_node,
            )
        }),
    ]
}

fn routes() -> Vec<Sample> {
    let listed = |item| {
        encode(
            message::encode(&item, Protocol::Pods, true).expect("a message"),
            0,
        )
    };
    let (link, address, mac) = (7, POD.into(), Mac([2; 6]));
    let route = |to, via| Item::Route {
        via: Some(parse(via)),
        to: parse(to),
        link,
        table: MAIN,
        metric: 1,
    };
    let rule = |selector| Item::Rule {
        priority: 512,
        selector,
        table: MAIN,
    };
    let items = [
        route("10.88.0.7/32", "fe80::1"),
        route("fd00::/64", "fe80::1"),
        rule(Selector::FromMarked(parse("10.88.0.7/32"), Mark::with(8))),
        rule(Selector::To(parse("fd00::/64"))),
        rule(Selector::Input {
            from: parse("::/0"),
            link: crate::kernel::LinkName::new("bside00020304ff"),
            mark: Mark::with(8),
        }),
        Item::Address { link, address },
        Item::Proxy { link, address },
    ];
    let neighbours = [
        Item::Neighbour { link, address, mac },
        Item::Fdb {
            link,
            mac,
            node: address,
        },
    ];
    let default = listed(route("0.0.0.0/0", "192.0.2.1"));
    let mut all = vec![sample(&default, || {
        Some(kernel().default_link().ok()?? == 7)
    })];
    all.extend(items.map(|item| sample(&listed(item), || Some(kernel().items().ok()?.len() == 1))));
    all.extend(neighbours.map(|item| {
        sample(&listed(item), || {
            Some(!kernel().neighbours(7).ok()?.is_empty())
        })
    }));
    all
}

fn foreign_routing() -> Vec<Sample> {
    let number = |kind, value: u32| list().bytes(kind, &value.to_ne_bytes());
    // IPv4, a destination of 32 bits, and the action or type 1.
    let header = [2 | 32 << 8, 1 << 24, 0];
    let rule = answer(32, &header, number(15, 52).bytes(1, &POD));
    let route = answer(24, &header, number(4, 7).bytes(1, &POD));
    let mut policy = [0; 42];
    (policy[0], policy[10], policy[40]) = (u32::from_ne_bytes(POD), 2 | 32 << 16, 1);
    vec![
        sample(&rule, || {
            Some(kernel().foreign_rules().ok()?.pop()?.to == parse("10.88.0.7/32"))
        }),
        sample(&route, || {
            let mut found = None;
            let listed = kernel().visit_routes(|route| found = route.paths().zip(Some(route.to)));
            let (paths, to) = listed.ok().and(found)?;
            Some(paths.to == to && paths.hops.first()?.link == 7)
        }),
        sample(&route, || {
            let mut links = Vec::new();
            kernel()
                .visit_foreign_routes(52, false, |route| links = route.links)
                .ok()?;
            Some(links == [7])
        }),
        sample(&route, || {
            let is_seen = std::cell::Cell::new(false);
            let keep = |_, _| {
                is_seen.set(true);
                false
            };
            kernel().remove_foreign_routes(7, keep).ok()?;
            Some(is_seen.get())
        }),
        sample(&route, || {
            let probe = UdpProbe {
                from: POD.into(),
                to: (POD, 1).into(),
                mark: 0,
                wants_entry: false,
            };
            Some(kernel().route_for(probe)?.links == [7])
        }),
        sample(&route, || {
            Some(
                kernel()
                    .main_paths(|_| true)
                    .ok()?
                    .pop()?
                    .hops
                    .first()?
                    .link
                    == 7,
            )
        }),
        // The state REACHABLE.
        sample(&answer(28, &[2, 7, 2], list().bytes(1, &POD)), || {
            let router = Neighbour {
                link: 7,
                address: POD.into(),
            };
            kernel().reachability(router).is_confirmed().then_some(true)
        }),
        sample(&answer(0x13, &policy, number(5, 0)), || {
            Some(xfrm::policies().ok()?.pop()?.to == parse("10.88.0.7/32"))
        }),
    ]
}

fn traffic_control() -> Vec<Sample> {
    let header = [0, 7, 98, 0, 98 << 16];
    let program = list()
        .text(7, "berth_from_pod")
        .bytes(11, &5u32.to_ne_bytes());
    let qdisc = answer(36, &header, list().text(1, "clsact"));
    let filter = answer(44, &header, list().text(1, "bpf").nested(2, program));
    let active = list().nested(
        3,
        list().nested(1, list().text(2, "tx-checksum-ip-generic")),
    );
    let offloads = answer(16, &[0], list().bytes(1, &[20, 0]).nested(4, active));
    vec![
        sample(&offloads, || {
            Some(Offloads::open()?.missing_offload(7)? == "tx-tcp-segmentation")
        }),
        sample(&qdisc, || Some(kernel().qdiscs().ok()?.pop()?.link == 7)),
        sample(&filter, || {
            let mut filters = kernel().filters(7, tc::Side::Ingress).ok()?;
            Some(filters.pop()?.own_program? == 5)
        }),
    ]
}

fn tables() -> Vec<Sample> {
    let named = || list().text(1, "berth");
    // It serves as the table, its one rule, and its set's one element.
    let all = answer(
        0xa00,
        &[1],
        named().number(2, 0).nested(3, list().nested(1, list())),
    );
    vec![
        sample(&all, || nftables().has_table(&table()).ok()),
        sample(&all, || {
            let set = Set {
                name: "pods".into(),
                key: Key::Address { is_ipv6: false },
                kind: SetKind::Plain,
                elements: std::sync::Arc::new([POD.to_vec().into()].into()),
            };
            let chains = vec![Chain::regular("only", vec![[Step::Drop].into()])];
            Some(nftables().is_intact(&Table {
                id: table(),
                sets: vec![set],
                chains,
            }))
        }),
    ]
}

fn rules() -> Vec<Sample> {
    let expression = |name, data| list().text(1, name).nested(2, data);
    let counter = || expression("counter", list().bytes(2, &3u64.to_be_bytes()));
    let rule = |last| {
        let steps = list().nested(1, counter()).nested(1, last);
        answer(0xa06, &[1], list().bytes(3, &[1; 8]).nested(4, steps))
    };
    let drop = rule(expression(
        "immediate",
        list().nested(2, list().nested(2, list().number(1, 0))),
    ));
    let has_handle = || {
        let rule = nftables().rules(&table(), None).ok()?.pop()?;
        Some(rule.handle().is_some() && !rule.mentions("berth"))
    };
    let element = list()
        .nested(1, list().bytes(1, &[6; 40]))
        .nested(7, counter());
    let elements = answer(0xa0c, &[1], list().nested(3, list().nested(1, element)));
    vec![
        sample(&drop, has_handle),
        sample(&[drop, elements].concat(), || {
            let mut denials = Denials::default();
            // The node adds up the tables of all its pods.
            for _ in 0..2 {
                Counters::default()
                    .read(&mut nftables(), &mut denials)
                    .ok()?;
            }
            Some(denials.egress.total == 6 && denials.egress.flows.pop()?.protocol == 6)
        }),
    ]
}

fn additions() -> Vec<Sample> {
    let route = [[2, 32, 0, 0], [255, 3, 254, 2], [0; 4]].map(u32::from_ne_bytes);
    let route = answer(24, &route, list().bytes(1, &POD));
    vec![
        sample(&route, || {
            Some(kernel().local_networks(None).ok()?.pop()? == parse("10.88.0.7/32"))
        }),
        sample(&route, || kernel().has_foreign_routing().ok()),
    ]
}

/// A call of the pod.
fn established() -> Vec<u8> {
    let tuple = |source: [u8; 4], destination: [u8; 4]| {
        let ports = list().bytes(1, &[6]).bytes(2, &[0, 80]).bytes(3, &[0, 80]);
        list()
            .nested(1, list().bytes(1, &source).bytes(2, &destination))
            .nested(2, ports)
    };
    let (client, state) = ([10, 88, 0, 8], list().nested(1, list().bytes(1, &[3])));
    let tuples = list()
        .nested(1, tuple(client, POD))
        .nested(2, tuple(POD, client));
    answer(0x100, &[2], tuples.nested(4, state))
}

/// Requests beyond the dumps are deletions.
fn connections() -> Vec<Sample> {
    let [tcp, udp] = [6, 17].map(|protocol| {
        let ports = list().bytes(1, &[protocol]).bytes(3, &[0, 53]);
        let tuple = list().nested(1, list().bytes(1, &POD)).nested(2, ports);
        answer(
            0x100,
            &[2],
            list().nested(1, tuple).number(3, 8).number(12, 1),
        )
    });
    let ends = list().nested(1, list().bytes(1, &POD).bytes(2, &POD));
    let tuple = ends.clone().nested(2, list().bytes(1, &[6]));
    let syn_sent = list().nested(1, list().bytes(1, &[1]));
    let opening = list().nested(1, tuple).number(3, 8).nested(4, syn_sent);
    let both = list().nested(1, ends.clone()).nested(2, ends);
    let answered = answer(0x100, &[2], both.number(3, 2));
    let mut socket = [0; 18];
    (socket[1], socket[11], socket[12]) = (u32::from_ne_bytes([0, 80, 0, 0]), 5, 1);
    vec![
        sample(&tcp, || {
            Some(conntrack::delete_address(POD.into()).is_ok() && REQUESTS.get() == 4)
        }),
        sample(&established(), || {
            let found = conntrack::Conntrack::open()
                .ok()?
                .established(|_| true)
                .ok()?
                .pop()?;
            Some(found.destination == (POD, 80).into())
        }),
        sample(&established(), || {
            let mut conntrack = conntrack::Conntrack::open().ok()?;
            let request = conntrack.established(|_| true).ok()?.pop()?;
            Some(conntrack.find(request).ok()??.phase == conntrack::Phase::Established)
        }),
        sample(&answered, || {
            let mut found = Vec::new();
            conntrack::visit_answered(|address| found.push(address)).ok()?;
            Some(found == [std::net::IpAddr::from(POD); 4])
        }),
        sample(&answer(0x100, &[2], opening), || {
            let restarted = conntrack::untranslated::restart(false, |first| first.protocol == 6);
            Some(restarted.is_ok() && REQUESTS.get() == 3)
        }),
        sample(&udp, || {
            Some(conntrack::delete_udp_port(false, 53).is_ok() && REQUESTS.get() == 2)
        }),
        sample(&answer(20, &socket, list()), || {
            Some(sockets::disconnect_udp(|cookie| cookie == 0x1_0000_0005).ok()? == 2)
        }),
        sample(&answer(20, &socket, list()), || {
            let found = crate::kernel::tcp_sockets::by_netlink(
                6,
                0,
                crate::kernel::tcp_sockets::Port::Local(0),
            );
            Some(found.ok()?.pop()?.ends.local.port() == 80)
        }),
    ]
}
