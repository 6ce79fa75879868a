//! Builds the nftables table `inet berth-flows`, which counts new connections after all filters and
//! NAT have run. The table never drops a packet. This module does no I/O.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use crate::Transport;
use crate::features::counter::FlowSets;
use crate::kernel::nftables::{Chain, Family, Field, Hook, Rule, Step, Table, TableId};
use crate::model::attachment::SIDE_LINK;
use crate::pods::netfilter::{NEW, POD_LINKS, SIDE_LINKS, TERWAY_LINKS, UNTRACKED};

/// How long the kernel keeps the counter of an idle flow. This is long enough for the counts to
/// survive a restart of the agent.
pub const TIMEOUT_MS: u64 = 45_000;
/// The maximum number of flows in each counting set of the node's table.
const NODE_SET_SIZE: u32 = 16_384;
/// The maximum number of flows in each counting set inside a pod. It is small because a set uses
/// memory for its full capacity, and each pod on its own ENI has four sets.
const POD_SET_SIZE: u32 = 2_048;
/// The priority of the counting chains. It makes them run after masquerading, IPVS and
/// NetworkPolicies.
const PRIORITY: i32 = 300;
const TCP_FLAGS: Field = Field::Transport {
    offset: 13,
    bytes: 1,
};
const SYN: u8 = 0x02;
const ACK: u8 = 0x10;

/// An nftables table that counts connections, with the information needed to read its counters.
pub struct Plan {
    pub table: Table,
    pub sets: FlowSets,
    /// The name of the chain that adds connections to the sets. Its last rule counts the
    /// connections that did not fit.
    pub chain: String,
}

pub fn id() -> TableId {
    TableId::new(Family::Inet, "berth-flows")
}

/// Builds the node's table. It counts the connections that the node forwards or opens, and those
/// from local pods to the node. The tunnel's outer VXLAN packets are not counted.
pub fn on_node(vxlan_port: Option<u16>) -> Plan {
    let mut ignored = vec![vec![Field::OutputName.is_named("lo")]];
    ignored.extend(vxlan_port.map(|port| {
        vec![
            Field::Protocol.is(&[Transport::Udp as u8]),
            Field::DestinationPort.is(&port.to_be_bytes()),
        ]
    }));
    let callers =
        [POD_LINKS, SIDE_LINKS, TERWAY_LINKS].map(|links| vec![Field::InputName.is_named(links)]);
    plan(NODE_SET_SIZE, ignored, callers.into(), NEW | UNTRACKED)
}

/// Builds the counting table for a pod whose traffic bypasses the node's network stack.
///
/// Such a pod also has a veth to the node, called the side link. The pod's table ignores traffic on
/// that veth, because the node's table counts it.
pub fn in_pod() -> Plan {
    let ignored = ["lo", SIDE_LINK].into_iter().flat_map(|link| {
        [Field::InputName, Field::OutputName].map(|side| vec![side.is_named(link)])
    });
    plan(POD_SET_SIZE, ignored.collect(), vec![Vec::new()], NEW)
}

/// Builds a table that counts new connections. Packets that match an entry of `ignored` are never
/// counted.
///
/// An incoming packet for this network namespace is counted only if both of these are true:
/// - It matches an entry of `callers`.
/// - Its conntrack state is one of those in `arriving`.
fn plan(size: u32, mut ignored: Vec<Vec<Step>>, callers: Vec<Vec<Step>>, arriving: u32) -> Plan {
    let sets = FlowSets {
        prefix: "calls".into(),
        size,
        timeout_ms: TIMEOUT_MS,
        has_original_source: true,
    };
    // Count a TCP packet only if it is a SYN. The conntrack state NEW is not enough, because
    // conntrack also uses it for a connection that it picks up midstream. The first packet that it
    // sees may then even come from the server.
    let is_no_syn = Step::Compare {
        field: TCP_FLAGS,
        mask: Some(vec![SYN | ACK]),
        is_equal: false,
        value: vec![SYN],
    };
    ignored.push(vec![Field::Protocol.is(&[Transport::Tcp as u8]), is_no_syn]);
    // Count untracked TCP and UDP packets too, because NodeLocal DNSCache disables conntrack for
    // its traffic. Skip other untracked packets, such as neighbour discovery, which are not
    // connections.
    let if_untracked =
        |steps: Vec<Step>| [vec![Field::ConnectionState.has_any(UNTRACKED)], steps].concat();
    let is_other =
        [Transport::Tcp, Transport::Udp].map(|transport| !Field::Protocol.is(&[transport as u8]));
    let untracked = [is_other.into()].into_iter().chain(sets.untracked_rules());
    let steps = ignored
        .into_iter()
        .chain(sets.rules())
        .chain(untracked.map(if_untracked));
    let mut rules = Vec::from_iter(steps.map(|steps| ending_in(steps, Step::Return)));
    rules.push(Rule::from([Step::Count]));
    // Put a hash of the rules into the chain's name, so that a new agent does not reuse a table
    // from another release or with other settings.
    let hash = BuildHasherDefault::<DefaultHasher>::default()
        .hash_one((&rules, &callers, size, TIMEOUT_MS));
    let chain = format!("record_{hash:016x}");
    let jump_if = |states: u32, steps: Vec<Step>| {
        let steps = [vec![Field::ConnectionState.has_any(states)], steps].concat();
        ending_in(steps, Step::Jump(chain.clone()))
    };
    let chains = vec![
        Chain::filter(
            "leaving",
            Hook::Postrouting,
            PRIORITY,
            vec![jump_if(NEW, Vec::new())],
        ),
        Chain::filter(
            "arriving",
            Hook::Input,
            PRIORITY,
            callers
                .into_iter()
                .map(|steps| jump_if(arriving, steps))
                .collect(),
        ),
        Chain::regular(&chain, rules),
    ];
    Plan {
        table: Table {
            id: id(),
            sets: sets.sets(),
            chains,
        },
        sets,
        chain,
    }
}

fn ending_in(mut steps: Vec<Step>, last: Step) -> Rule {
    steps.push(last);
    steps.into()
}
