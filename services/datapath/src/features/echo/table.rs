//! Builds the nftables table `inet berth-probe`. The table exempts the agent's probe pings from
//! conntrack, and therefore from NAT. It also records the replies and then drops them. This module
//! does no I/O.

use std::net::Ipv6Addr;

use ipnet::IpNet;

use super::packet::Icmp;
use crate::kernel::nftables::{
    Chain, Family, Field, Hook, Key, Rule, Set, SetKind, Step, Table, TableId,
};

pub const ARRIVED: &str = "arrived";
pub const ROUTED: &str = "routed";
/// The priority of the table's chains. It makes them run before conntrack, firewalls and
/// NetworkPolicies.
const PRIORITY: i32 = -450;
/// The position of the agent's random token in the payload of a ping.
///
/// The token is followed by a copy of the ICMP sequence number (`SEQUENCE`). The rules read this
/// copy instead of the ICMP header. That way `nft` lists the field as a plain number, which matches
/// the key type of the sets.
const TOKEN: Field = Field::Transport {
    offset: 8,
    bytes: 8,
};
const SEQUENCE: Field = Field::Transport {
    offset: 16,
    bytes: 2,
};

pub fn id() -> TableId {
    TableId::new(Family::Inet, "berth-probe")
}

/// Returns the nftables steps that match any ICMP echo request of the given IP family.
pub fn is_request(is_ipv6: bool) -> [Step; 2] {
    let icmp = Icmp::for_family(is_ipv6);
    [
        Field::Protocol.is(&[icmp.protocol]),
        Field::IcmpType.is(&[icmp.request]),
    ]
}

fn is_reply(is_ipv6: bool) -> [Step; 2] {
    let icmp = Icmp::for_family(is_ipv6);
    [
        Field::Protocol.is(&[icmp.protocol]),
        Field::IcmpType.is(&[icmp.reply]),
    ]
}

pub fn table(token: [u8; 8]) -> Table {
    let hook = |name, hook, matches: fn(bool) -> [Step; 2], action: Step| {
        let own = [TOKEN.is(&token), action];
        let rules =
            [false, true].map(|is_ipv6| Rule::from([matches(is_ipv6), own.clone()].concat()));
        Chain::filter(name, hook, PRIORITY, rules.into())
    };
    let goto = |chain: &str| Step::Goto(chain.into());
    let record = |set: &str| Rule::from([Step::Record(vec![SEQUENCE], set.into())]);
    let link_local = IpNet::new_assert(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0).into(), 10);
    let arrived = vec![
        record(ARRIVED),
        // Treat a reply from an IPv6 link-local address as routed, and drop it now. The kernel
        // would refuse to forward it, and would send an ICMP error to the router.
        Rule::from([Step::family(true), Step::source(link_local), goto(ROUTED)]),
        Rule::from([Step::NoTrack]),
    ];
    let set = |name: &str| Set {
        name: name.into(),
        key: Key::Port,
        kind: SetKind::Recent,
        elements: Default::default(),
    };
    Table {
        id: id(),
        sets: vec![set(ARRIVED), set(ROUTED)],
        chains: vec![
            Chain::regular(ROUTED, vec![record(ROUTED), Rule::from([Step::Drop])]),
            Chain::regular(ARRIVED, arrived),
            hook("output", Hook::Output, is_request, Step::NoTrack),
            hook("prerouting", Hook::Prerouting, is_reply, goto(ARRIVED)),
            hook("input", Hook::Input, is_reply, goto(ROUTED)),
            hook("forward", Hook::Forward, is_reply, goto(ROUTED)),
        ],
    }
}
