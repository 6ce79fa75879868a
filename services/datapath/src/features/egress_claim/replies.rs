//! Builds the nftables chains that find the node which holds the destination port of a reply to an
//! egress address. This module does no I/O.

use std::ops::RangeInclusive;

use super::table::{set_mark, slot};
use crate::EgressClaim;
use crate::kernel::conntrack::{TCP, UDP};
use crate::kernel::nftables::{Chain, Field, Rule, Step, Table};
use crate::pods::egress_nat::ICMP;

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

/// Builds the chain that disables conntrack for packets to an egress address. Only replies to this
/// node's own blocks of ports are still tracked.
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
    let mut by_kind = Vec::new();
    for (number, mut kind) in reply_kinds(is_ipv6).into_iter().enumerate() {
        let mut by_port = Vec::new();
        for blocks in claim.ports.others.values() {
            by_port.extend(blocks.iter().map(|block| {
                Rule::from([&[is_in(kind.port, block)], &set_mark(slot(&blocks[0]))[..]].concat())
            }));
        }
        let chain = Chain::regular(&format!("{name}_kind{number}"), by_port);
        kind.matches.push(Step::Goto(chain.name.clone()));
        by_kind.push(kind.matches.into());
        table.chains.push(chain);
    }
    table.chains.push(Chain::regular(name, by_kind));
}

fn is_in(port: Field, block: &RangeInclusive<u16>) -> Step {
    port.is_between(*block.start(), *block.end())
}
