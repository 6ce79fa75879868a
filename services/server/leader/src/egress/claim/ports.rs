//! Plans how one egress claim's source ports are divided among nodes. Each node gets ranges of
//! ports, called blocks. Before a block is taken back, it drains: its node stops using it for new
//! connections.
//!
//! This module decides which nodes get more blocks, which blocks drain, and when a node can start
//! to use a new block. It does no I/O.

mod balance;
mod shortage;

use self::balance::{Balance, Holder};
use super::ClaimPlanner;
use crate::egress::plan::CONNECTED_FOR_MS;
use crate::egress::port_range;
use berth_domain::Ledger;
use berth_domain::command::EgressChange;
use berth_domain::id::{NodeId, Revision};
use berth_domain::row::{BlockState, Egress, PortBlock, PortRange};
use berth_proto::v1::{self, PortDemand};
use std::collections::{BTreeMap, BTreeSet};

/// Returns the blocks of source ports that are in use, as protobuf messages for the agents.
/// Adjacent blocks of one node are merged, because every node needs kernel rules for each block.
pub(super) fn list(ledger: &Ledger, egress: &Egress) -> Vec<v1::PortBlock> {
    let in_use = PortBlock::merge_adjacent(egress.blocks.iter().filter(|block| block.is_in_use()));
    Vec::from_iter(in_use.iter().filter_map(|block| message(ledger, block)))
}

fn message(ledger: &Ledger, block: &PortBlock) -> Option<v1::PortBlock> {
    Some(v1::PortBlock {
        node: ledger.node(block.node)?.name.to_string(),
        first_port: block.ports.first.into(),
        last_port: block.ports.last.into(),
    })
}

impl<'a> ClaimPlanner<'a> {
    /// Decides which port blocks to grant, drain or take back. The leader then proposes the
    /// returned changes to the ledger.
    pub(super) fn port_changes(&self) -> Vec<EgressChange> {
        let in_use = self.egress.blocks.iter().filter(|block| block.is_in_use());
        let holders = BTreeSet::from_iter(in_use.map(|block| block.node));
        let unneeded = holders
            .into_iter()
            .filter(|node| !self.may_need_ports(*node));
        let mut changes = Vec::from_iter(unneeded.map(EgressChange::Revoke));
        if self.may_have_unrecorded_blocks() {
            return changes;
        }
        let with_pods = self.status.pods.keys().copied();
        let connected = with_pods.filter(|node| self.is_connected(*node));
        let holders = Vec::from_iter(connected.map(|node| self.holder(node)));
        for holder in &holders {
            changes.extend(self.returns(holder.node));
        }
        changes.extend(Balance::new(self.egress, holders, self.input.ledger_ms).plan());
        changes
    }

    /// Returns true if the node has a pod that the egress claim selects. Also returns true if we
    /// cannot tell yet, because the node has not reported to this leader and runs pods with unknown
    /// labels.
    fn may_need_ports(&self, node: NodeId) -> bool {
        self.status.pods.contains_key(&node)
            || self.report(node).is_none() && self.nodes_with_unknown_pods.contains(&node)
    }

    /// Returns true if some node might be using ports that the ledger shows as free. That can
    /// happen after the ledger was restored from an older state.
    ///
    /// The restored ledger learns the port blocks from the nodes' reports, so this returns true
    /// until every node has reported.
    fn may_have_unrecorded_blocks(&self) -> bool {
        self.input.ledger.unreported_nodes().next().is_some()
    }

    fn holder(&self, node: NodeId) -> Holder {
        Holder {
            node,
            wanted: self.demand(node).map(|demand| demand.wanted_ports),
        }
    }

    fn demand(&self, node: NodeId) -> Option<&'a PortDemand> {
        let mut demands = self.report(node)?.request.demands.iter();
        demands.find(|demand| demand.claim == self.shared.claim)
    }

    /// Returns the changes that take ports back from the node. They cover the ports that are
    /// draining (closed to new connections) and have no connections left.
    fn returns(&self, node: NodeId) -> Vec<EgressChange> {
        let own = || self.egress.blocks.iter().filter(|block| block.node == node);
        let applied = self
            .report(node)
            .and_then(|report| report.request.applied.as_ref());
        let seen = Revision(applied.map_or(0, |applied| applied.revision));
        let has_seen = |block: &&PortBlock| matches!(block.state, BlockState::Draining { since, .. } if since <= seen);
        let take_back = |ports| EgressChange::Return { node, ports, seen };
        let reported = self
            .demand(node)
            .into_iter()
            .flat_map(|demand| &demand.empty_blocks);
        let is_draining = |ports: &PortRange| {
            own()
                .filter(has_seen)
                .any(|block| block.ports.contains(*ports))
        };
        reported
            .filter_map(port_range)
            .filter(is_draining)
            .map(take_back)
            .collect()
    }

    /// Returns, for each node, the port blocks that it must not use for new connections.
    ///
    /// A block is closed in this way if it is draining. A new block is closed too, until the nodes
    /// that announce the claim's address can forward replies to it. The exception is a node's first
    /// block, which is open at once because the node has no other ports.
    pub(super) fn closed_blocks(&self) -> BTreeMap<NodeId, Vec<v1::PortBlock>> {
        let is_ready = |block: &PortBlock| {
            self.is_open_on_its_node(block)
                || !self.status.announcing.is_empty() && self.announcer_without(block).is_none()
        };
        let (ready, new): (Vec<&PortBlock>, Vec<_>) =
            self.egress.granted().partition(|block| is_ready(block));
        let with_ready_block = BTreeSet::from_iter(ready.iter().map(|block| block.node));
        let held_back = new
            .into_iter()
            .filter(|block| with_ready_block.contains(&block.node));
        let draining = self
            .egress
            .blocks
            .iter()
            .filter(|block| block.is_draining());
        let mut closed = BTreeMap::<_, Vec<_>>::new();
        for block in held_back.chain(draining) {
            closed
                .entry(block.node)
                .or_default()
                .extend(message(self.input.ledger, block));
        }
        closed
    }

    /// Returns the node that a new pod on the node `holder` must wait for, if any. The pod can only
    /// use the claim after `holder` and the nodes that announce the claim's address have applied
    /// the configuration with `holder`'s port blocks. The result is one of those nodes that has not
    /// done so yet.
    pub(super) fn node_without_ports_of(&self, holder: NodeId) -> Option<NodeId> {
        let own = self.egress.granted().filter(|block| block.node == holder);
        let mut open = own
            .filter(|block| self.is_open_on_its_node(block))
            .peekable();
        if open.peek().is_none() {
            return Some(holder);
        }
        open.find_map(|block| self.announcer_without(block))
    }

    /// Returns true if the node that owns the port block has reported that it uses the block for
    /// new connections.
    fn is_open_on_its_node(&self, block: &PortBlock) -> bool {
        let applied = self.applied(block.node).into_iter();
        let mut closed = applied
            .flat_map(|own| &own.closed_blocks)
            .filter_map(port_range);
        self.has_applied(block.node, block) && !closed.any(|ports| ports.overlaps(block.ports))
    }

    /// Returns one of the claim's announcers that has not yet applied a configuration with this
    /// port block. Nodes that have stopped reporting are ignored.
    fn announcer_without(&self, block: &PortBlock) -> Option<NodeId> {
        let mut nodes = self
            .egress
            .announcers
            .iter()
            .map(|announcer| announcer.node);
        nodes.find(|node| {
            self.silent_ms(*node) < CONNECTED_FOR_MS && !self.has_applied(*node, block)
        })
    }

    fn has_applied(&self, node: NodeId, block: &PortBlock) -> bool {
        let mut applied = self.applied_ports(node, block.node);
        applied.any(|ports| ports.contains(block.ports))
    }

    /// Returns the port ranges of the node `holder`, according to the configuration that `node` has
    /// applied.
    fn applied_ports(&self, node: NodeId, holder: NodeId) -> impl Iterator<Item = PortRange> {
        let name = self.input.ledger.node(holder).map(|row| row.name.as_str());
        let blocks = self
            .applied(node)
            .into_iter()
            .flat_map(|applied| &applied.blocks);
        let own = blocks.filter(move |block| Some(block.node.as_str()) == name);
        own.filter_map(port_range)
    }
}
