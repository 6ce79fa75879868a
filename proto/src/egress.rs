//! Helpers for the messages about egress claims.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use crate::v1::PortBlock;

/// Whether a claim with this name, such as "default/shop/egress=partner", is an egress claim.
pub fn is_egress_claim(name: &str) -> bool {
    name.contains("/egress=")
}

/// Returns each node's ports in ascending order. A node's adjacent blocks become one range.
pub fn ranges_by_node(blocks: &[PortBlock]) -> BTreeMap<&str, Vec<RangeInclusive<u32>>> {
    let mut blocks = Vec::from_iter(blocks);
    blocks.sort_by_key(|block| block.first_port);
    let mut nodes = BTreeMap::<&str, Vec<RangeInclusive<u32>>>::new();
    for block in blocks {
        let ranges = nodes.entry(&block.node).or_default();
        let adjacent = ranges.pop_if(|last| last.end().checked_add(1) == Some(block.first_port));
        ranges.push(adjacent.map_or(block.first_port, |last| *last.start())..=block.last_port);
    }
    nodes
}
