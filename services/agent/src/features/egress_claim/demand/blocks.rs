//! Converts ranges of source ports (blocks) from the format of the leader's messages to the format
//! of the data path. This module does no I/O.

use std::ops::RangeInclusive;

use berth_datapath::{EgressPorts, OpenPorts};
use berth_proto::v1::{EgressAssignment, PortBlock};

/// Splits an egress claim's port ranges into two groups: the ranges of `node`, and the ranges of
/// other nodes. Also computes which ports of `node` are open for new connections. Each open range
/// is marked as completely free for now. `Usage::add_free_ports` fills in the measured use
/// afterwards.
pub fn decode(assignment: &EgressAssignment, node: &str) -> EgressPorts {
    let mut ports = EgressPorts::default();
    for block in &assignment.blocks {
        if block.node.eq_ignore_ascii_case(node) {
            ports.own.push(range(block));
        } else {
            let blocks = ports.others.entry(block.node.clone()).or_default();
            blocks.push(range(block));
        }
    }
    let mut open = ports.own.clone();
    for closed in assignment.closed_blocks.iter().map(range) {
        let parts = open.iter().flat_map(|block| parts_outside(block, &closed));
        open = parts.collect();
    }
    ports.open = Vec::from_iter(open.into_iter().map(|ports| OpenPorts {
        ports,
        free_eighths: 8,
    }));
    ports
}

pub fn range(block: &PortBlock) -> RangeInclusive<u16> {
    block.first_port as u16..=block.last_port as u16
}

/// Returns the parts of `block` that lie below and above `removed`.
fn parts_outside(
    block: &RangeInclusive<u16>,
    removed: &RangeInclusive<u16>,
) -> impl Iterator<Item = RangeInclusive<u16>> + use<> {
    let last_below = removed.start().checked_sub(1);
    let first_above = removed.end().checked_add(1);
    let below = last_below.map(|last| *block.start()..=last.min(*block.end()));
    let above = first_above.map(|first| first.max(*block.start())..=*block.end());
    let parts = below.into_iter().chain(above);
    parts.filter(|part| !part.is_empty())
}
