//! Builds the overlay's nftables table. The table keeps forged packets out of the tunnel, and makes
//! the packets of NAT connections take the right path. This module does no I/O.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use super::plan::Plan;
use super::{DEVICE_GROUP, VNI};
use crate::kernel::nftables::{
    Chain, Family, Field, Hook, Key, Rule, Set, SetKind, Step, Table, TableId,
};
use crate::kernel::{MARK, octets};
use crate::model::cluster::{ClusterState, Peer};
use crate::pods::links::POD_GROUP;
use crate::pods::netfilter::{DNAT, INVALID, NEW, POD_LINKS, REPLY};
use crate::pods::service_source::{masquerade_avoiding, masquerade_datagrams};
use crate::{PodRanges, Transport};

/// The names of the IPv4 and IPv6 sets that hold the nodes' tunnel endpoint addresses.
const NODES: [&str; 2] = ["nodes4", "nodes6"];
/// The names of the IPv4 and IPv6 sets that hold all node addresses, including those that are not
/// tunnel endpoints.
const NODE_ADDRESSES: [&str; 2] = ["node_addresses4", "node_addresses6"];
const STATICS: [&str; 2] = ["statics4", "statics6"];
const STATIC_SENDERS: [&str; 2] = ["static_senders4", "static_senders6"];
const FENCED_SENDERS: [&str; 2] = ["fenced_senders4", "fenced_senders6"];
/// The name of the chain that masquerades a connection.
const MASQUERADE: &str = "hide_source";
const ETHERNET: u16 = 1;
/// The kernel's route type `RTN_UNICAST`.
const UNICAST: u32 = 1;

pub fn id() -> TableId {
    TableId::new(Family::Inet, "berth-overlay")
}

pub fn table(state: &ClusterState, plan: &Plan, port: u16) -> Table {
    let ranges = &plan.ranges;
    let has_fences = !plan.fenced.is_empty();
    let source = [plan.transit.exemptions(ranges), masquerades(ranges)].concat();
    let to_port = [
        Field::Protocol.is(&[Transport::Udp as u8]),
        Field::DestinationPort.is(&port.to_be_bytes()),
    ];
    Table {
        id: id(),
        sets: [false, true]
            .into_iter()
            .flat_map(|is_ipv6| sets(state, is_ipv6))
            .chain(ranges.sets())
            .chain(
                [false, true]
                    .into_iter()
                    .filter(|_| has_fences)
                    .map(|is_ipv6| fenced_senders(state, is_ipv6)),
            )
            .collect(),
        chains: vec![
            // Priority -90 makes this chain run after DNAT, so that a Service cannot be used to
            // reach the tunnel's UDP port.
            Chain::filter("prerouting", Hook::Prerouting, -90, prerouting(&to_port)),
            Chain::regular("answer", mark_replies_to_nodes()),
            Chain::regular("to_port", drop_foreign_vxlan()),
            Chain::regular("from_pod", from_pod(ranges, &to_port)),
            Chain::regular("from_tunnel", from_tunnel(has_fences)),
            Chain::regular("transit", plan.transit.prerouting(ranges)),
            // Priority 99 makes this chain run just before kube-proxy's masquerading.
            Chain::nat(
                "datagram_ports",
                Hook::Postrouting,
                99,
                vec![masquerade_datagrams(port)],
            ),
            Chain::nat("postrouting", Hook::Postrouting, 110, source),
            Chain::regular(MASQUERADE, masquerade(port)),
        ],
    }
}

/// Returns the addresses from which the nodes send their tunnel packets.
pub fn endpoints(state: &ClusterState) -> BTreeSet<IpAddr> {
    let nodes = state.nodes.values().filter(|peer| peer.vxlan_port != 0);
    nodes
        .filter_map(|peer| peer.addresses.first().copied())
        .collect()
}

/// Builds the rules that masquerade a connection. A UDP flow normally keeps its source port, but
/// must not keep the tunnel's, because [`from_pod`] would drop its answers.
fn masquerade(port: u16) -> Vec<Rule> {
    let from_port = Rule::from([
        Field::Protocol.is(&[Transport::Udp as u8]),
        Field::SourcePort.is(&port.to_be_bytes()),
        masquerade_avoiding(port),
    ]);
    vec![from_port, Rule::from([Step::Masquerade])]
}

fn sets(state: &ClusterState, is_ipv6: bool) -> [Set; 4] {
    let set = |names: [&str; 2], key, keys: Vec<Vec<u8>>| Set {
        name: names[usize::from(is_ipv6)].into(),
        key,
        kind: SetKind::Plain,
        elements: Arc::new(keys.into_iter().map(Into::into).collect()),
    };
    let is_meant = |address: &IpAddr| address.is_ipv6() == is_ipv6;
    let nodes = state.nodes.values().filter(|peer| peer.vxlan_port != 0);
    let addresses = nodes.flat_map(|peer| peer.addresses.iter().copied());
    let nodes = endpoints(state).into_iter();
    let statics = || state.statics().filter(|(address, _)| is_meant(address));
    let senders = statics().filter_map(|(address, holder)| sender(address, holder));
    let key = Key::Address { is_ipv6 };
    [
        set(NODES, key, nodes.filter(is_meant).map(octets).collect()),
        set(
            NODE_ADDRESSES,
            key,
            addresses.filter(is_meant).map(octets).collect(),
        ),
        set(
            STATICS,
            key,
            statics().map(|(address, _)| octets(address)).collect(),
        ),
        set(
            STATIC_SENDERS,
            Key::AddressAndMac { is_ipv6 },
            senders.collect(),
        ),
    ]
}

/// Builds the set key that identifies packets from `address` that `node` sends through the tunnel.
/// The key consists of the address and the node's tunnel MAC.
fn sender(address: IpAddr, node: &Peer) -> Option<Vec<u8>> {
    let mac = node.tunnel_mac()?;
    Some([&octets(address)[..], &mac.0, &[0; 2]].concat())
}

fn fenced_senders(state: &ClusterState, is_ipv6: bool) -> Set {
    let senders = state.fenced_peers().flat_map(|(_, peer)| {
        state
            .fenced_sources(peer)
            .into_iter()
            .filter(move |address| address.is_ipv6() == is_ipv6)
            .filter_map(move |address| sender(address, peer))
    });
    Set {
        name: FENCED_SENDERS[usize::from(is_ipv6)].into(),
        key: Key::AddressAndMac { is_ipv6 },
        kind: SetKind::Plain,
        elements: Arc::new(senders.map(Into::into).collect()),
    }
}

/// Builds the rules of the prerouting chain. Every packet passes through them, so they compare
/// numeric link groups instead of interface names.
fn prerouting(to_port: &[Step]) -> Vec<Rule> {
    vec![
        Rule::from([
            Field::ConnectionStatus.has_any(DNAT),
            Field::ConnectionDirection.is(&[REPLY]),
            Step::Jump("answer".into()),
        ]),
        Rule::from([comes_from(POD_GROUP), Step::Goto("from_pod".into())]),
        Rule::from([comes_from(DEVICE_GROUP), Step::Goto("from_tunnel".into())]),
        Rule::from([to_port, &[Step::Goto("to_port".into())]].concat()),
        Rule::from([
            Field::ConnectionState.has_any(NEW | INVALID),
            Step::Goto("transit".into()),
        ]),
    ]
}

/// Builds the rules that mark replies from NodePorts and host ports if the client is another node.
/// The mark makes these replies bypass the tunnel. The other node sent its request outside the
/// tunnel, and expects the reply to come the same way.
///
/// Replies to other hosts are not marked, because that could break another program's rule that
/// compares the whole mark.
fn mark_replies_to_nodes() -> Vec<Rule> {
    let to_node = [false, true].map(|is_ipv6| {
        let is_node = Field::Destination { is_ipv6 }.is_in(NODE_ADDRESSES[usize::from(is_ipv6)]);
        Rule::from([Step::family(is_ipv6), is_node, Step::AddMark(MARK)])
    });
    to_node.into()
}

fn comes_from(group: u32) -> Step {
    Field::InputGroup.is(&group.to_ne_bytes())
}

/// Builds the rules that drop VXLAN packets from hosts that are not cluster nodes. They drop only
/// packets with Berth's VNI, because the host may have other VXLAN devices on the same port.
fn drop_foreign_vxlan() -> Vec<Rule> {
    let nodes = [false, true].map(|is_ipv6| {
        let is_node = Field::Source { is_ipv6 }.is_in(NODES[usize::from(is_ipv6)]);
        Rule::from([Step::family(is_ipv6), is_node, Step::Accept])
    });
    // Accept VXLAN packets that leave through the interface on which they arrived, because guests
    // on a bridge may run their own tunnel. Do not accept packets that are routed to another
    // interface. Masquerading could make those appear to come from this node.
    let guests = [false, true].map(|is_ipv6| {
        Rule::from([
            Step::family(is_ipv6),
            !Field::Destination { is_ipv6 }.is_in(NODE_ADDRESSES[usize::from(is_ipv6)]),
            Field::DestinationType.is(&UNICAST.to_ne_bytes()),
            !Field::RoutesBackThroughInput.is(&[0; 4]),
            !Field::ConnectionStatus.has_any(DNAT),
            Step::Accept,
        ])
    });
    let others = Rule::from([
        Field::Vni.is(&VNI.to_be_bytes()[1..]),
        Step::Count,
        Step::Drop,
    ]);
    nodes.into_iter().chain(guests).chain([others]).collect()
}

/// Builds the rules that drop a pod's packets to the tunnel's UDP port, unless the destination is a
/// pod. They ignore the VNI, because UDP segmentation can later split one packet into several with
/// different VNIs.
fn from_pod(ranges: &PodRanges, to_port: &[Step]) -> Vec<Rule> {
    let drop = [Step::Count, Step::Drop];
    let tunnels = [false, true].map(|is_ipv6| {
        let away = ranges.mismatches(is_ipv6, Field::Destination { is_ipv6 });
        [to_port, &[Step::family(is_ipv6)], &away, &drop].concat()
    });
    tunnels.map(Rule::from).into()
}

/// Builds the rules that drop a packet from the tunnel if the sending node may no longer use its
/// source address. There are two cases:
/// - The source is a static address that now belongs to a different node.
/// - The source is fenced, which means that the sending node has been banned from using it.
///
/// The receiver has to check this, because a node that is cut off from the servers may not know
/// that it has lost an address.
fn from_tunnel(has_fences: bool) -> Vec<Rule> {
    let moved = [false, true].map(|is_ipv6| {
        let source = Field::Source { is_ipv6 };
        let at = usize::from(is_ipv6);
        Rule::from([
            Step::family(is_ipv6),
            source.is_in(STATICS[at]),
            Field::InputType.is(&ETHERNET.to_ne_bytes()),
            !Step::lookup(vec![source, Field::EtherSource], STATIC_SENDERS[at]),
            Step::Count,
            Step::Drop,
        ])
    });
    let fenced = [false, true]
        .map(|is_ipv6| {
            let sender = vec![Field::Source { is_ipv6 }, Field::EtherSource];
            Rule::from([
                Step::family(is_ipv6),
                Field::InputType.is(&ETHERNET.to_ne_bytes()),
                Step::lookup(sender, FENCED_SENDERS[usize::from(is_ipv6)]),
                Step::Count,
                Step::Drop,
            ])
        })
        .into_iter()
        .filter(|_| has_fences);
    moved.into_iter().chain(fenced).collect()
}

/// Builds the rules that masquerade packets to pods on other nodes if the sender is not a pod. This
/// is needed because those pods can only reply through the tunnel to other pods and to the nodes'
/// own addresses.
fn masquerades(ranges: &PodRanges) -> Vec<Rule> {
    let mut rules = vec![Rule::from([comes_from(POD_GROUP), Step::Accept])];
    for is_ipv6 in [false, true] {
        for to_pod in ranges.matches(is_ipv6, Field::Destination { is_ipv6 }) {
            let mut steps = vec![Step::family(is_ipv6), to_pod];
            steps.extend(ranges.mismatches(is_ipv6, Field::Source { is_ipv6 }));
            steps.push(!Field::OutputName.is_named(POD_LINKS));
            steps.push(Step::Goto(MASQUERADE.into()));
            rules.push(steps.into());
        }
    }
    // Also masquerade DNAT connections that arrive through the tunnel and are not delivered to a
    // local pod. This happens when a pod on another node connects to one of this node's NodePorts.
    // kube-proxy does not masquerade such a connection, but the replies must return through this
    // node.
    let passing = Rule::from([
        comes_from(DEVICE_GROUP),
        Field::ConnectionStatus.has_any(DNAT),
        !Field::OutputName.is_named(POD_LINKS),
        Step::Goto(MASQUERADE.into()),
    ]);
    rules.push(passing);
    rules
}
