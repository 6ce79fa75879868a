//! Builds the fixed chains of the nftables table that replaces kube-proxy. They do not depend on
//! any Service. This module does no I/O.
//!
//! The chains use the same NAT priorities and masquerading mark as kube-proxy, because Berth's
//! other nftables tables rely on those values.

use ipnet::IpNet;

use super::action::{MASQUERADE_UNLESS_POD, REFUSE};
use super::maps::{AddressSet, Class, Map};
use crate::Transport;
use crate::kernel::nftables::{Chain, Field, Hook, Rule, Step};
use crate::pods::netfilter::{DNAT, LOCAL, NEW, POD_LINKS, SIDE_LINKS, TERWAY_LINKS};
use crate::pods::service_source::{KUBE_PROXY_MARK, masquerade_datagrams};

const DNAT_PRIORITY: i32 = -100;
const SNAT_PRIORITY: i32 = 100;
/// The conntrack status bit that is set for all packets of a connection except the first.
const CONFIRMED: u32 = 0x08;
/// The chain for connections from this node and its pods.
const FROM_INSIDE: &str = "from_inside";
/// The chain for new connections whose destination has been changed by a NAT rule.
const TRANSLATED: &str = "translated";
/// The chain for new connections that are still addressed to a Service CIDR after all NAT rules
/// have run.
const UNKNOWN_SERVICE: &str = "unknown_service";

/// The networks and the port that the Service table treats specially.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NatScope {
    /// The networks that pods reach through the node. They include the Service CIDRs.
    pub(crate) node_cidrs: Vec<IpNet>,
    /// The pod CIDRs of another CNI plugin. We cannot tell which interfaces belong to that plugin's
    /// pods, so we recognise their packets by source address.
    pub(crate) other_pods: Vec<IpNet>,
    /// The UDP port of the overlay's tunnel, or `None` if the node has no overlay.
    pub(crate) tunnel_port: Option<u16>,
}

pub fn chains(scope: &NatScope, service_cidrs: &[IpNet]) -> Vec<Chain> {
    let from_inside = || Step::Goto(FROM_INSIDE.into());
    let guards = || dispatch(Map::Guarded, Class::with_addresses());
    let arriving = [
        guards(),
        if_from_pod(scope, &from_inside()),
        lookups(&[Map::Outside, Map::All]),
    ];
    let own = [guards(), vec![[from_inside()].into()]];
    let mut masquerade_unless_pod = if_from_pod(scope, &Step::Return);
    masquerade_unless_pod.push([Step::AddMark(KUBE_PROXY_MARK)].into());
    vec![
        Chain::nat(
            "arriving",
            Hook::Prerouting,
            DNAT_PRIORITY,
            arriving.concat(),
        ),
        Chain::nat("own", Hook::Output, DNAT_PRIORITY, own.concat()),
        Chain::nat(
            "source",
            Hook::Postrouting,
            SNAT_PRIORITY,
            masquerades(scope),
        ),
        Chain::filter(
            "arriving_after_nat",
            Hook::Prerouting,
            DNAT_PRIORITY + 1,
            after_nat(service_cidrs),
        ),
        Chain::filter(
            "own_after_nat",
            Hook::Output,
            DNAT_PRIORITY + 1,
            after_nat(service_cidrs),
        ),
        Chain::regular(FROM_INSIDE, lookups(&[Map::All])),
        Chain::regular(MASQUERADE_UNLESS_POD, masquerade_unless_pod),
        Chain::regular(TRANSLATED, translated()),
        Chain::regular(UNKNOWN_SERVICE, unknown_service()),
        Chain::regular(REFUSE, refuse()),
    ]
}

/// Builds the rules that masquerade marked connections with a random source port.
fn masquerades(scope: &NatScope) -> Vec<Rule> {
    let datagrams = scope.tunnel_port.map(masquerade_datagrams);
    let others = Rule::from([
        Field::Mark.has_any(KUBE_PROXY_MARK),
        // Remove the mark, or a tunnel's outer packet would inherit it and be masqueraded too.
        Step::RemoveMark(KUBE_PROXY_MARK),
        Step::MasqueradeRandomly,
    ]);
    datagrams.into_iter().chain([others]).collect()
}

/// Builds the rules that apply `verdict` to the packets of this node's pods.
fn if_from_pod(scope: &NatScope, verdict: &Step) -> Vec<Rule> {
    let links = [POD_LINKS, SIDE_LINKS, TERWAY_LINKS];
    let by_link =
        links.map(|links| Rule::from([Field::InputName.is_named(links), verdict.clone()]));
    let by_source = scope.other_pods.iter().map(|range| {
        let family = Step::family(range.addr().is_ipv6());
        Rule::from([family, Step::source(range.trunc()), verdict.clone()])
    });
    by_link.into_iter().chain(by_source).collect()
}

/// Builds the rules that look up a packet's destination in `maps`. The first lookup uses the
/// address, protocol and port. If it finds nothing and the address belongs to this node, a second
/// lookup treats the port as a node port.
fn lookups(maps: &[Map]) -> Vec<Rule> {
    let all = |classes| maps.iter().flat_map(move |map| dispatch(*map, classes));
    // Do not serve node ports on loopback addresses. The client's source would be a loopback
    // address too, and a backend could not reply to that.
    let loopbacks = ["127.0.0.0/8", "::1/128"]
        .into_iter()
        .flat_map(str::parse::<IpNet>);
    let loopbacks = loopbacks.map(|to| {
        Rule::from([
            Step::family(to.addr().is_ipv6()),
            Step::destination(to),
            Step::Accept,
        ])
    });
    all(Class::with_addresses())
        .chain([[!is_local(), Step::Accept].into()])
        .chain(loopbacks)
        .chain(all(Class::node_ports()))
        .collect()
}

fn dispatch(map: Map, classes: [Class; 2]) -> Vec<Rule> {
    let rule = |class: Class| {
        Rule::from([
            Step::family(class.is_ipv6),
            Step::DispatchBy(class.fields(), map.name(class)),
        ])
    };
    classes.map(rule).into()
}

fn is_local() -> Step {
    Field::DestinationType.is(&LOCAL.to_ne_bytes())
}

/// Builds the rules that handle a connection's first packet after NAT. These rules run after
/// Berth's NAT chains and those of other programs.
fn after_nat(service_cidrs: &[IpNet]) -> Vec<Rule> {
    let mut rules = vec![
        Rule::from([!Field::ConnectionState.has_any(NEW), Step::Accept]),
        // Skip retransmissions of the first packet. Conntrack sends them to the backend that was
        // chosen first, even if that backend has since been removed. Without this rule, a
        // retransmission could record a session affinity to a removed backend.
        Rule::from([Field::ConnectionStatus.has_any(CONFIRMED), Step::Accept]),
        Rule::from([
            Field::ConnectionStatus.has_any(DNAT),
            Step::Goto(TRANSLATED.into()),
        ]),
    ];
    // Handle untranslated connections to a Service CIDR, unless the address is local. NodeLocal
    // DNSCache and IPVS assign cluster IPs to the node itself, and those must stay reachable.
    rules.extend(service_cidrs.iter().map(|cidr| {
        Rule::from([
            Step::family(cidr.addr().is_ipv6()),
            Step::destination(*cidr),
            !is_local(),
            Step::Goto(UNKNOWN_SERVICE.into()),
        ])
    }));
    rules
}

/// Builds the rules that masquerade hairpin connections, and that record session affinities. In a
/// hairpin connection, a pod reaches itself through a Service. Without masquerading, the pod would
/// receive packets from its own address, and would drop them.
fn translated() -> Vec<Rule> {
    let hairpins = [false, true].map(|is_ipv6| {
        let pair = vec![Field::Source { is_ipv6 }, Field::Destination { is_ipv6 }];
        Rule::from([
            Step::family(is_ipv6),
            Step::lookup(pair, &AddressSet::Hairpins.name(is_ipv6)),
            Step::AddMark(KUBE_PROXY_MARK),
        ])
    });
    let affinities = Class::all().map(|class| {
        let remember = Step::DispatchBy(class.original_fields(), Map::Sticky.name(class));
        Rule::from([Step::family(class.is_ipv6), remember])
    });
    hairpins.into_iter().chain(affinities).collect()
}

/// Builds the rules for packets that go to a Service CIDR but match no Service port. If the address
/// is a known cluster IP, the connection is rejected. Otherwise the address may belong to a new
/// Service that this node does not know yet, so the packet is dropped. A dropped packet leaves no
/// conntrack entry, so a retransmission can still be translated.
fn unknown_service() -> Vec<Rule> {
    let known = [false, true].map(|is_ipv6| {
        let is_known = Field::Destination { is_ipv6 }.is_in(&AddressSet::ClusterIps.name(is_ipv6));
        Rule::from([Step::family(is_ipv6), is_known, Step::Goto(REFUSE.into())])
    });
    known.into_iter().chain([[Step::Drop].into()]).collect()
}

/// Builds the rules that refuse a connection. TCP gets a reset rather than an ICMP error, because
/// the kernel rate-limits ICMP errors. Other protocols get the ICMP error "port unreachable".
fn refuse() -> Vec<Rule> {
    let tcp = Rule::from([Field::Protocol.is(&[Transport::Tcp as u8]), Step::Reset]);
    let others =
        [false, true].map(|is_ipv6| Rule::from([Step::family(is_ipv6), Step::Refuse { is_ipv6 }]));
    std::iter::once(tcp).chain(others).collect()
}
