//! Explains why an egress claim has few ports left for new nodes, and what the user can do. This
//! module does no I/O.

use super::balance::{RESERVE, can_halve, is_stuck};
use crate::egress::claim::ClaimPlanner;
use berth_domain::id::NodeId;
use berth_domain::row::{EGRESS_PORTS, PortBlock};
use std::collections::BTreeSet;

/// If a node has not reported for this long, the warning about a port shortage describes it as
/// dead. This is long enough for an agent to restart.
const DEAD_AFTER_MS: u64 = 20_000;
/// The maximum number of dead nodes that a message lists. It also limits the port blocks that are
/// listed for each node.
const NAMED_MAX: usize = 5;

impl ClaimPlanner<'_> {
    /// Returns a warning if few ports are left, and the leader cannot take enough back by itself.
    pub(in crate::egress::claim) fn shortage(&self) -> Option<String> {
        let in_use = self.egress.blocks.iter().filter(|block| block.is_in_use());
        let kept = total(in_use.filter(|block| !self.is_returning(block)));
        let of_dead_nodes = total(self.held().filter(|block| self.is_dead(block.node)));
        let held = total(self.held());
        let is_low = of_dead_nodes > 0 && held * 5 >= EGRESS_PORTS * 4
            || EGRESS_PORTS - kept < RESERVE / 2 && !self.can_take_ports_back()
            || EGRESS_PORTS - held < RESERVE / 2 && self.is_draining_in_vain();
        is_low.then(|| {
            format!(
                "nodes hold {held} of the {EGRESS_PORTS} ports of egress claim {}, and a pod on a node that gets none cannot start; {}",
                self.claim.name,
                self.shortage_remedy()
            )
        })
    }

    /// Returns true if no ports are free, and none will become free without an administrator.
    pub(in crate::egress::claim) fn is_exhausted(&self) -> bool {
        let free = self.egress.free_ranges(u64::MAX);
        let has_free_block = free.iter().any(|ports| ports.is_valid_block());
        let may_get_some =
            self.held().any(|block| self.is_returning(block)) || self.can_take_ports_back();
        !has_free_block && (!may_get_some || self.is_draining_in_vain())
    }

    fn is_returning(&self, block: &PortBlock) -> bool {
        let is_draining = block.is_draining() && !is_stuck(block, self.input.ledger_ms);
        (is_draining || block.awaits_confirmation()) && !self.is_dead(block.node)
    }

    /// Returns true if many ports could not be taken back from nodes, because long-lived
    /// connections still use them. Trying to take back more ports is then unlikely to help.
    fn is_draining_in_vain(&self) -> bool {
        let stuck = self
            .held()
            .filter(|block| is_stuck(block, self.input.ledger_ms));
        total(stuck) >= RESERVE / 2
    }

    /// Returns the advice for a claim that has few ports left.
    pub(in crate::egress::claim) fn shortage_remedy(&self) -> String {
        let holders = BTreeSet::from_iter(self.held().map(|block| block.node));
        let dead = holders.iter().filter(|node| self.is_dead(**node));
        let remedies = dead.filter_map(|node| self.dead_node_remedy(*node));
        let remedies = Vec::from_iter(remedies.take(NAMED_MAX));
        if !remedies.is_empty() {
            remedies.join("; ")
        } else {
            "run the claim's pods on fewer nodes, or move some of them to another egress claim"
                .into()
        }
    }

    fn dead_node_remedy(&self, node: NodeId) -> Option<String> {
        let name = self.name(node)?;
        let own =
            PortBlock::merge_adjacent(self.held().filter(|block| block.node == node)).into_iter();
        let mut ranges = Vec::from_iter(own.map(|block| block.ports.to_string()));
        if ranges.len() > NAMED_MAX {
            let more = ranges.split_off(NAMED_MAX).len();
            ranges.push(format!("and {more} more blocks"));
        }
        Some(format!(
            "node {name} does not answer, and holds the ports {}. If it is off for good, free them with `berthctl node remove {name} \
             --confirmed-dead`",
            ranges.join(", ")
        ))
    }

    /// Returns true if the leader can make some node drain half of its ports.
    fn can_take_ports_back(&self) -> bool {
        let holders = BTreeSet::from_iter(self.egress.granted().map(|block| block.node));
        holders.into_iter().any(|node| {
            let own = self.egress.granted().filter(|block| block.node == node);
            !self.is_dead(node) && can_halve(total(own))
        })
    }

    fn is_dead(&self, node: NodeId) -> bool {
        self.silent_ms(node) >= DEAD_AFTER_MS
    }

    fn held(&self) -> impl Iterator<Item = &PortBlock> {
        self.egress.blocks.iter().filter(|block| block.is_held())
    }
}

fn total<'a>(blocks: impl Iterator<Item = &'a PortBlock>) -> u32 {
    blocks.map(|block| block.ports.size()).sum()
}
