//! The table `inet berth-egress-ip`. It marks packets for their routes, because a routing rule cannot see a port inside ICMP. Pure.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use crate::kernel::conntrack::{TCP, UDP};
use crate::kernel::nftables::{Chain, Family, Field, Hook, Rule, Step, Table, TableId};
use crate::kernel::{Mark, Selector};
use crate::pods::egress_nat::{ICMP, Selection, stem};
use crate::pods::eni_marks;
use crate::pods::netfilter::{POD_LINKS, REPLY, UNTRACKED};
use crate::{DEVICE, EgressIp};

/// No block is smaller, so no two of one claim share a slot.
const PORTS_PER_SLOT: u32 = 32;
/// The bits of the ENIs' marks. A node with an overlay has no ENIs.
const MASK: u32 = 0xfff0_1000;

/// One kind of answer, and where it has the port or the ping's identifier.
struct Kind {
    matches: Vec<Step>,
    port: Field,
}

pub fn id() -> TableId {
    TableId::new(Family::Inet, "berth-egress-ip")
}

/// The number of a block's mark and table. It follows from the ports, so claims share their rules, and no change renumbers another block.
pub fn slot(ports: &RangeInclusive<u16>) -> u32 {
    u32::from(*ports.start()) / PORTS_PER_SLOT
}

/// The number of the mark for the calls of the claim at this place.
pub fn call_slot(place: usize) -> u32 {
    (1 << 16) / PORTS_PER_SLOT + place as u32
}

/// Selects the packets of a slot, in this address' family.
pub fn selector(slot: u32, like: IpAddr) -> Selector {
    let mark = Mark {
        value: eni_marks::mark(slot),
        mask: MASK,
    };
    Selector::Marked {
        is_ipv6: like.is_ipv6(),
        mark,
    }
}

fn set_mark(slot: u32) -> [Step; 3] {
    [
        Step::RemoveMark(MASK),
        Step::AddMark(eni_marks::mark(slot)),
        Step::Accept,
    ]
}

/// An ICMP error quotes the packet that this cluster has sent, behind eight bytes of its own.
fn kinds(is_ipv6: bool) -> Vec<Kind> {
    let at = |offset, bytes| Field::Transport { offset, bytes };
    let icmp = [ICMP[usize::from(is_ipv6)]];
    let of_type = |first: u8, last: u8| {
        vec![
            Field::Protocol.is(&icmp),
            Step::Between(Field::IcmpType, vec![first], vec![last]),
        ]
    };
    let mut kinds = Vec::from([TCP, UDP].map(|protocol| Kind {
        matches: vec![Field::Protocol.is(&[protocol])],
        port: Field::DestinationPort,
    }));
    let echo_reply = if is_ipv6 { 129 } else { 0 };
    kinds.push(Kind {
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
        kinds.push(Kind {
            matches: [error.clone(), vec![quotes_ping.clone()]].concat(),
            port: at(quoted + 4, 2),
        });
        kinds.push(Kind {
            matches: [error, vec![!quotes_ping.clone()]].concat(),
            port: at(quoted, 2),
        });
    }
    kinds
}

/// `routed`: the addresses whose subnet has a router of its own.
pub fn of(claims: &[EgressIp], routed: &BTreeSet<IpAddr>) -> Table {
    let mut table = Table::empty(id());
    let mut untrack = Vec::new();
    let mut mark = Vec::new();
    let mut unmark = Vec::new();
    for (place, claim) in claims.iter().enumerate() {
        for &address in &claim.addresses {
            let is_ipv6 = address.is_ipv6();
            let name = stem(place, is_ipv6);
            let to_address = |then: &[Step]| {
                Rule::from(
                    [
                        &[Step::family(is_ipv6), Step::destination(address.into())],
                        then,
                    ]
                    .concat(),
                )
            };
            let arrival = arrival(claim, &name, is_ipv6);
            untrack.push(to_address(&[Step::Goto(arrival.name.clone())]));
            table.chains.push(arrival);
            // An answer passes only one node, so nodes that disagree make no loop in the tunnel.
            let is_foreign = [
                Field::ConnectionState.has_any(UNTRACKED),
                !Field::InputName.is_named(DEVICE),
            ];
            mark.push(to_address(
                &[&is_foreign[..], &[Step::Goto(name.clone())]].concat(),
            ));
            add_dispatch(&mut table, claim, &name, is_ipv6);
            // What is left belongs to no block or no connection.
            unmark.push(to_address(&[
                Field::Mark.has_any(MASK),
                Step::RemoveMark(MASK),
                Step::Accept,
            ]));
            unmark.push(to_address(&[Step::Count, Step::Drop]));
            if let Some(selection) =
                Selection::of(claim, &name, is_ipv6).filter(|_| routed.contains(&address))
            {
                let source = Field::Source { is_ipv6 };
                let is_call = [
                    Field::InputName.is_named(POD_LINKS),
                    !Field::ConnectionDirection.is(&[REPLY]),
                ];
                mark.push(selection.rule(
                    source,
                    &[&is_call[..], &set_mark(call_slot(place))].concat(),
                ));
                unmark.push(
                    selection.rule(source, &[&is_call[..], &[Step::RemoveMark(MASK)]].concat()),
                );
                table.sets.extend(selection.into_sets());
            }
        }
    }
    if !untrack.is_empty() {
        // A packet has the mark only while it is routed, so no other program's chain sees it.
        table.chains.extend([
            Chain::filter("untrack", Hook::Prerouting, -300, untrack),
            Chain::filter("mark_route", Hook::Prerouting, 1000, mark),
            Chain::filter("unmark", Hook::Forward, -1000, unmark),
        ]);
    }
    table
}

/// Only answers to this node's block are tracked. Conntrack would call the others invalid, and kube-proxy would drop them.
fn arrival(claim: &EgressIp, name: &str, is_ipv6: bool) -> Chain {
    let mut rules = Vec::new();
    if let Some(ports) = &claim.own_ports {
        for mut kind in kinds(is_ipv6) {
            kind.matches.extend([
                kind.port.is_between(*ports.start(), *ports.end()),
                Step::Accept,
            ]);
            rules.push(kind.matches.into());
        }
    }
    rules.push(Rule::from([Step::NoTrack]));
    Chain::regular(&format!("{name}_arrival"), rules)
}

/// Adds the chain `name`, which marks an answer for the node that holds its port.
fn add_dispatch(table: &mut Table, claim: &EgressIp, name: &str, is_ipv6: bool) {
    let mut by_kind = Vec::new();
    for (number, mut kind) in kinds(is_ipv6).into_iter().enumerate() {
        let by_port = claim.other_ports.values().map(|ports| {
            let is_in_block = kind.port.is_between(*ports.start(), *ports.end());
            Rule::from([&[is_in_block], &set_mark(slot(ports))[..]].concat())
        });
        let chain = Chain::regular(&format!("{name}_kind{number}"), by_port.collect());
        kind.matches.push(Step::Goto(chain.name.clone()));
        by_kind.push(kind.matches.into());
        table.chains.push(chain);
    }
    table.chains.push(Chain::regular(name, by_kind));
}
