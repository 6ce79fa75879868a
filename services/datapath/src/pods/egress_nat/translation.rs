//! Builds the source NAT chain of an egress claim. The chain gives each new connection the claim's
//! address and one of this node's source ports. This module does no I/O.
//!
//! A NAT rule takes a single range of ports. If that range has no free port, the kernel drops the
//! connection. So a node with several ranges has one rule per range. Ranges with more free ports
//! get proportionally more connections.

use std::cmp::Reverse;
use std::net::IpAddr;

use super::ICMP;
use crate::kernel::conntrack::{TCP, UDP};
use crate::kernel::nftables::{Chain, Field, Rule, Step};
use crate::pods::service_source::KUBE_PROXY_MARK;
use crate::{EgressClaim, OpenPorts};

const CHAIN_SUFFIX: &str = "_translate";
/// The maximum number of port ranges that are used for new connections. Each range needs its own
/// rules, so this limits how many rules a new connection must pass.
const RANGES_MAX: usize = 32;
/// How much of a port range must be free, in eighths, before we try to preserve source ports in
/// that range. For example, 3 means that at least 3/8 of the range must be free.
const KEEPS_PORT_FROM_EIGHTHS: u8 = 3;
const SOURCE_PORT: Field = Field::Transport {
    offset: 0,
    bytes: 2,
};
/// The low byte of a connection's original source port. We use this byte to choose the port range
/// for the connection. Unlike a random number, the byte is the same for all connections of one UDP
/// socket. They all use the same range, so the kernel can give them the same port. NAT traversal
/// protocols depend on that.
const SOURCE_PORT_LOW_BYTE: Field = Field::Transport {
    offset: 1,
    bytes: 1,
};

/// Returns the name of a claim's translation chain, given the claim's [`super::name_prefix`].
pub fn chain_name(prefix: &str) -> String {
    format!("{prefix}{CHAIN_SUFFIX}")
}

/// Returns true if [`chain`] built this chain.
pub fn is_translation(chain: &Chain) -> bool {
    chain.name.ends_with(CHAIN_SUFFIX)
}

/// Builds the source NAT chain of an egress claim in one IP family. The chain's first rule counts
/// new connections.
///
/// Only TCP, UDP and ICMP are translated. Other protocols are dropped, because they have no port or
/// identifier by which their replies could be routed to this node.
pub fn chain(claim: &EgressClaim, prefix: &str, is_ipv6: bool) -> Chain {
    let mut ranges = Vec::from_iter(&claim.ports.open);
    // A port range's share of the new connections is proportional to its number of free ports. If
    // all ranges are full, the share is proportional to the range's size instead. A full range is
    // still useful, because a port that is taken for one destination can be reused for another.
    let are_all_full = ranges.iter().all(|range| range.free_eighths == 0);
    let weight = |range: &OpenPorts| {
        let eighths = if are_all_full { 1 } else { range.free_eighths };
        range.ports.len() as u32 * u32::from(eighths)
    };
    ranges.sort_by_key(|range| Reverse(weight(range)));
    ranges.truncate(RANGES_MAX);
    let mut rules = vec![Rule::from([Step::Count, Step::RemoveMark(KUBE_PROXY_MARK)])];
    if let Some(address) = claim.address(is_ipv6)
        && let Some((largest, others)) = ranges.split_first()
    {
        for protocol in [TCP, UDP] {
            let translate = |condition, range| rule(address, protocol, condition, range);
            // Prefer the range that contains the pod's source port. The kernel then leaves the port
            // unchanged if it is free. This matters when the remote server still has an old
            // connection from that port in TIME_WAIT. The server accepts the new connection
            // immediately only if the old one came from the same pod address and port.
            for range in &ranges {
                if !others.is_empty() && range.free_eighths >= KEEPS_PORT_FROM_EIGHTHS {
                    let is_within =
                        SOURCE_PORT.is_between(*range.ports.start(), *range.ports.end());
                    rules.push(translate(Some(is_within), range));
                }
            }
            let total: u32 = ranges.iter().map(|range| weight(range)).sum();
            let mut sum = 0;
            for range in others.iter().filter(|range| weight(range) > 0) {
                sum += weight(range);
                let highest_byte = (sum * 255 / total) as u8;
                let is_chosen = Step::Between(SOURCE_PORT_LOW_BYTE, vec![0], vec![highest_byte]);
                rules.push(translate(Some(is_chosen), range));
            }
            rules.push(translate(None, largest));
        }
        rules.push(rule(address, ICMP[usize::from(is_ipv6)], None, largest));
    }
    rules.push(Rule::from([Step::Count, Step::Drop]));
    Chain::regular(&chain_name(prefix), rules)
}

fn rule(address: IpAddr, protocol: u8, condition: Option<Step>, range: &OpenPorts) -> Rule {
    let mut steps = vec![
        Step::family(address.is_ipv6()),
        Field::Protocol.is(&[protocol]),
    ];
    steps.extend(condition);
    steps.push(Step::Snat(
        address,
        *range.ports.start(),
        *range.ports.end(),
    ));
    steps.into()
}
