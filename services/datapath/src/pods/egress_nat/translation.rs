//! Builds the chain that gives a new connection an egress claim's address and one of this node's
//! source ports. This module does no I/O.
//!
//! A NAT rule takes a single range of ports, and the kernel drops a connection for which that range
//! has no free port. So a node with several ranges has a rule for each, and spreads its connections
//! over them in proportion to their free ports.

use std::cmp::Reverse;
use std::net::IpAddr;

use super::ICMP;
use crate::kernel::conntrack::{TCP, UDP};
use crate::kernel::nftables::{Chain, Field, Rule, Step};
use crate::pods::service_source::KUBE_PROXY_MARK;
use crate::{EgressClaim, OpenPorts};

const CHAIN_SUFFIX: &str = "_translate";
/// The number of ranges that get new connections. It limits the rules that a connection passes.
const RANGES_MAX: usize = 32;
/// A connection keeps its own source port only if at least this much of the port's range is free.
const KEEPS_PORT_FROM_EIGHTHS: u8 = 3;
const SOURCE_PORT: Field = Field::Transport {
    offset: 0,
    bytes: 2,
};
/// The field that chooses a connection's range. Unlike a random number, it gives all connections of
/// one UDP socket the same range, so the kernel can give them the same port. NAT traversal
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

/// Builds the translation chain of a claim in one IP family. Its first rule counts the new
/// connections.
///
/// Only TCP, UDP and ICMP are translated, and other protocols are dropped. Those have no port or
/// identifier by which their replies could be routed to this node.
pub fn chain(claim: &EgressClaim, prefix: &str, is_ipv6: bool) -> Chain {
    let mut ranges = Vec::from_iter(&claim.ports.open);
    // A range's weight is proportional to its free ports. If one destination has filled all ranges,
    // connections to other destinations are spread by the ranges' sizes.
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
            // Prefer the range that contains the pod's source port, because the kernel then keeps
            // that port if it is free. A server that still has an old connection in TIME_WAIT
            // accepts its port again at once only if the same pod address and port are behind it.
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
