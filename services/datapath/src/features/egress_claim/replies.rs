//! Builds the nftables chains that direct replies for an egress address to the right node.
//!
//! Several nodes share the address as their source address, and each node owns some ranges of its
//! ports, called *blocks*. So a reply's destination port identifies the node. This module does no
//! I/O.

use std::ops::RangeInclusive;

use super::table::{set_mark, slot};
use crate::EgressClaim;
use crate::kernel::conntrack::{TCP, UDP};
use crate::kernel::nftables::{Chain, Field, Rule, Step, Table};
use crate::pods::egress_nat::ICMP;

/// The maximum number of port ranges (blocks) that one chain checks in sequence. If there are more,
/// they are grouped by port number, and each group gets its own chain.
const UNGROUPED_BLOCKS_MAX: usize = 32;
/// The number of ports that one group covers.
const GROUP_PORTS: u16 = 4_096;

/// A port range that another node owns. Its [`slot`] number selects the packet mark that routes
/// replies to that node.
struct ForeignBlock<'a> {
    ports: &'a RangeInclusive<u16>,
    slot: u32,
}

/// Describes one kind of reply packet: how to match it, and which field holds its port or ping
/// identifier.
struct ReplyKind {
    matches: Vec<Step>,
    port: Field,
}

/// Lists the kinds of reply that an egress address can receive: TCP, UDP, echo replies and ICMP
/// errors. In an ICMP error, the port is in the quoted original packet, which follows the 8-byte
/// ICMP header.
fn reply_kinds(is_ipv6: bool) -> Vec<ReplyKind> {
    let at = |offset, bytes| Field::Transport { offset, bytes };
    let icmp = [ICMP[usize::from(is_ipv6)]];
    let of_type = |first: u8, last: u8| {
        vec![
            Field::Protocol.is(&icmp),
            Step::Between(Field::IcmpType, vec![first], vec![last]),
        ]
    };
    let mut kinds = Vec::from([TCP, UDP].map(|protocol| ReplyKind {
        matches: vec![Field::Protocol.is(&[protocol])],
        port: Field::DestinationPort,
    }));
    let echo_reply = if is_ipv6 { 129 } else { 0 };
    kinds.push(ReplyKind {
        matches: of_type(echo_reply, echo_reply),
        port: at(4, 2),
    });
    let errors = if is_ipv6 {
        vec![of_type(1, 4)]
    } else {
        vec![of_type(3, 3), of_type(11, 12)]
    };
    let quotes_ping = at(if is_ipv6 { 14 } else { 17 }, 1).is(&icmp);
    let quoted = if is_ipv6 { 48 } else { 28 };
    for error in errors {
        kinds.push(ReplyKind {
            matches: [error.clone(), vec![quotes_ping.clone()]].concat(),
            port: at(quoted + 4, 2),
        });
        kinds.push(ReplyKind {
            matches: [error, vec![!quotes_ping.clone()]].concat(),
            port: at(quoted, 2),
        });
    }
    kinds
}

/// Builds the chain that disables conntrack for packets to an egress address. Only replies to the
/// port ranges that this node owns are still tracked.
///
/// The other replies belong to connections on other nodes. Conntrack would classify them as
/// invalid, and kube-proxy would then drop them.
pub fn arrival_chain(claim: &EgressClaim, name: &str, is_ipv6: bool) -> Chain {
    let mut rules = Vec::new();
    for kind in reply_kinds(is_ipv6) {
        for block in &claim.ports.own {
            let accept = [is_in(kind.port, block), Step::Accept];
            rules.push([&kind.matches[..], &accept].concat().into());
        }
    }
    rules.push(Rule::from([Step::NoTrack]));
    Chain::regular(&format!("{name}_arrival"), rules)
}

/// Adds the chain `name` to `table`. For each reply, the chain finds the node that owns the
/// destination port, and sets the packet mark that routes the reply to that node.
pub fn add_dispatch(table: &mut Table, claim: &EgressClaim, name: &str, is_ipv6: bool) {
    let mut blocks = Vec::new();
    for of_node in claim.ports.others.values() {
        let slot = slot(&of_node[0]);
        blocks.extend(of_node.iter().map(|ports| ForeignBlock { ports, slot }));
    }
    let mut by_kind = Vec::new();
    // Kinds of reply that carry the port in the same packet field, such as TCP and UDP, share one
    // lookup chain.
    let mut fields = Vec::new();
    for mut kind in reply_kinds(is_ipv6) {
        let known = fields.iter().position(|field| *field == kind.port);
        let chain = format!("{name}_field{}", known.unwrap_or(fields.len()));
        if known.is_none() {
            fields.push(kind.port);
            add_port_lookup(table, &chain, kind.port, &blocks);
        }
        kind.matches.push(Step::Goto(chain));
        by_kind.push(kind.matches.into());
    }
    table.chains.push(Chain::regular(name, by_kind));
}

/// Adds the chain `name`. It reads a port number from the packet field `port`, finds the port range
/// (block) that contains it, and marks the packet for the node that owns that range.
///
/// If there are many ranges, they are grouped by port number, and each group gets its own chain. A
/// packet then passes only a few rules, and a change to a range rewrites only its group's chain.
fn add_port_lookup(table: &mut Table, name: &str, port: Field, blocks: &[ForeignBlock]) {
    let rules_within = |group: &RangeInclusive<u16>| {
        let within = blocks.iter().filter(|block| {
            block.ports.start() <= group.end() && group.start() <= block.ports.end()
        });
        let rule = |block: &ForeignBlock| {
            [&[is_in(port, block.ports)], &set_mark(block.slot)[..]].concat()
        };
        Vec::from_iter(within.map(rule).map(Rule::from))
    };
    if blocks.len() <= UNGROUPED_BLOCKS_MAX {
        table
            .chains
            .push(Chain::regular(name, rules_within(&(0..=u16::MAX))));
        return;
    }
    let mut by_group = Vec::new();
    for first in (0..=u16::MAX).step_by(GROUP_PORTS.into()) {
        let group = first..=first + (GROUP_PORTS - 1);
        let chain = Chain::regular(&format!("{name}_from{first}"), rules_within(&group));
        by_group.push(Rule::from([
            is_in(port, &group),
            Step::Goto(chain.name.clone()),
        ]));
        table.chains.push(chain);
    }
    table.chains.push(Chain::regular(name, by_group));
}

fn is_in(port: Field, block: &RangeInclusive<u16>) -> Step {
    port.is_between(*block.start(), *block.end())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::egress_claim::table::id;

    /// Follows a port through the chains, and returns the steps of the rule that marks it.
    fn marking_steps<'a>(table: &'a Table, chain: &str, port: u16) -> Option<&'a [Step]> {
        let chain = table.chains.iter().find(|known| known.name == chain)?;
        let bytes = port.to_be_bytes().to_vec();
        let rule = chain.rules.iter().find(|rule| {
            matches!(&rule.steps[0], Step::Between(_, first, last) if (first..=last).contains(&&bytes))
        })?;
        match &rule.steps[1..] {
            [Step::Goto(next)] => marking_steps(table, next, port),
            steps => Some(steps),
        }
    }

    /// Promise: among hundreds of blocks, a reply is marked for the node that holds its port, and
    /// no chain is long. A port that nobody holds gets no mark (control).
    #[test]
    fn a_reply_finds_its_node_among_many_blocks() {
        let mut claim = EgressClaim::default();
        for number in 0..300 {
            let first = 1_024 + number * 215;
            let blocks = claim.ports.others.entry(format!("node-{}", number % 100));
            blocks.or_default().push(first..=first + 213);
        }
        let mut table = Table::empty(id());
        add_dispatch(&mut table, &claim, "claim", false);
        assert!(table.chains.iter().all(|chain| chain.rules.len() < 32));
        for blocks in claim.ports.others.values() {
            let mark = set_mark(slot(&blocks[0]));
            for block in blocks {
                let steps = |port| marking_steps(&table, "claim_field0", port);
                assert_eq!(
                    [*block.start(), *block.end()].map(steps),
                    [Some(&mark[..]); 2]
                );
                assert_eq!(steps(block.end() + 1), None);
            }
        }
    }
}
