//! The table `inet berth-flows`, which counts new connections behind all filters and behind NAT. It gives no verdict. Pure.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use crate::Transport;
use crate::features::counter::FlowSets;
use crate::kernel::nftables::{Chain, Family, Field, Hook, Rule, Step, Table, TableId};
use crate::model::attachment::SIDE_LINK;
use crate::pods::netfilter::{NEW, POD_LINKS, SIDE_LINKS, TERWAY_LINKS, UNTRACKED};

/// The kernel keeps an idle flow so long, which bridges a restart of the agent.
pub const TIMEOUT_MS: u64 = 45_000;
const NODE_SET_SIZE: u32 = 16_384;
/// A set takes memory for its whole size, and each pod on its own ENI has four.
const POD_SET_SIZE: u32 = 2_048;
/// Behind masquerading, IPVS and the NetworkPolicies.
const PRIORITY: i32 = 300;
const TCP_FLAGS: Field = Field::Transport {
    offset: 13,
    bytes: 1,
};
const SYN: u8 = 0x02;
const ACK: u8 = 0x10;

/// A table, and how to read it.
pub struct Plan {
    pub table: Table,
    pub sets: FlowSets,
    /// The chain that fills the sets. Its last rule counts what they had no room for.
    pub chain: String,
}

pub fn id() -> TableId {
    TableId::new(Family::Inet, "berth-flows")
}

/// Counts what the node forwards or sends, and its pods' calls to the node. The tunnel's own packets do not count.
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

/// Counts what bypasses the node. The node's table has what takes the side link.
pub fn in_pod() -> Plan {
    let ignored = ["lo", SIDE_LINK].into_iter().flat_map(|link| {
        [Field::InputName, Field::OutputName].map(|side| vec![side.is_named(link)])
    });
    plan(POD_SET_SIZE, ignored.collect(), vec![Vec::new()], NEW)
}

/// `callers`: the matches for packets that end here and count. `arriving`: their conntrack states.
fn plan(size: u32, mut ignored: Vec<Vec<Step>>, callers: Vec<Vec<Step>>, arriving: u32) -> Plan {
    let sets = FlowSets {
        prefix: "calls".into(),
        size,
        timeout_ms: TIMEOUT_MS,
        has_original_source: true,
    };
    // Conntrack also calls a connection new that it picks up in the middle, perhaps from the server's side.
    let is_no_syn = Step::Compare {
        field: TCP_FLAGS,
        mask: Some(vec![SYN | ACK]),
        is_equal: false,
        value: vec![SYN],
    };
    ignored.push(vec![Field::Protocol.is(&[Transport::Tcp as u8]), is_no_syn]);
    // NodeLocal DNSCache turns tracking off for its calls. Neighbour discovery is untracked too, but is no call.
    let if_untracked =
        |steps: Vec<Step>| [vec![Field::ConnectionState.has_any(UNTRACKED)], steps].concat();
    let is_other = [Transport::Tcp, Transport::Udp].map(|one| !Field::Protocol.is(&[one as u8]));
    let untracked = [is_other.into()].into_iter().chain(sets.untracked_rules());
    let steps = ignored
        .into_iter()
        .chain(sets.rules())
        .chain(untracked.map(if_untracked));
    let mut rules = Vec::from_iter(steps.map(|steps| ending_in(steps, Step::Return)));
    rules.push(Rule::from([Step::Count]));
    // The hash in the name keeps a new agent from adopting a table of another release or other settings.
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
