//! The state of egress claims. An egress claim is an address that selected pods share for their
//! outgoing connections. Each node gets its own blocks of source ports.

mod blocks;

pub use blocks::{BlockState, BlocksChange, PortBlock, PortRange};

use super::LabelSelector;
use crate::event::Writer;
use crate::id::{NamespaceUid, NodeId, Revision};
use crate::stored::stored;
use ipnet::IpNet;

/// The lowest source port that a block may contain. Firewalls treat lower ports as server ports.
const FIRST_PORT: u32 = 1_024;
/// The number of source ports that can be divided into blocks for the nodes.
pub const EGRESS_PORTS: u32 = (1 << 16) - FIRST_PORT;
/// The default size of the first block of source ports that a node gets from an egress claim.
pub const PORTS_PER_NODE: u32 = 2_016;
/// The smallest allowed block of source ports. Nodes derive a routing table number by dividing a
/// block's first port by this value.
pub const PORTS_PER_NODE_MIN: u32 = 32;

stored! {
    /// The state of an address that many pods share for their outgoing connections.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct Egress {
        pub spec: EgressSpec = 1,
        /// The blocks of source ports that are assigned to nodes, sorted by port. No two blocks
        /// overlap.
        pub blocks: Vec<PortBlock> = 2,
        /// The nodes that announce the address to the network. Each takes over when the nodes
        /// before it in the list stop responding.
        pub announcers: Vec<Announcer> = 3,
        /// Nodes that were told to stop announcing the address, but have not confirmed that yet.
        /// They may still be announcing it.
        pub former_announcers: Vec<NodeId> = 4,
        /// The last revision at which a node lost its port block or its role as announcer. A node's
        /// confirmation that it has stopped counts only if the node has seen this revision.
        pub revoked_at: Revision = 5,
        /// True if the claim was deleted. The row remains until all nodes have given up their port
        /// blocks and stopped announcing the address.
        pub is_ending: bool = 6,
        /// The UID of the namespace in which the claim was declared. `None` until Kubernetes has
        /// reported that namespace. Needs cluster version 13.
        pub namespace_uid: Option<NamespaceUid> = 7 => (hash_namespace_uid),
        /// True if the namespace with that UID was deleted. The claim then keeps its address, but
        /// selects no pod, because a new namespace of the same name may belong to somebody else.
        pub is_suspended: bool = 8 => (hash_suspended),
    }
}

fn hash_namespace_uid(egress: &Egress, to: &mut Writer<'_>) {
    to.marked(7, &egress.namespace_uid);
}

fn hash_suspended(egress: &Egress, to: &mut Writer<'_>) {
    to.marked(8, &egress.is_suspended);
}

stored! {
    /// The user's settings for an egress claim.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct EgressSpec {
        /// Selects the pods in the claim's namespace that use the address.
        pub selector: LabelSelector = 1,
        /// The destinations for which the address is used, sorted. If empty, it is used for all
        /// destinations outside the cluster.
        pub destinations: Vec<IpNet> = 2,
        /// The size of the first block of source ports that a node gets. The block can be smaller
        /// if the claim is short of free ports.
        pub ports_per_node: u32 = 3,
        /// The destinations for which the address is never used, sorted.
        pub except: Vec<IpNet> = 4 => late,
    }
}

stored! {
    /// A node that announces a shared egress address, so that it receives the reply packets and
    /// forwards them.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Announcer {
        pub node: NodeId = 1,
        /// A counter that increases with each new announcer. It makes routers prefer the route of
        /// this node to that of a dead predecessor. See [`crate::Ledger::handover`].
        pub handover: u32 = 2,
    }
}

impl Egress {
    /// Returns the port blocks that nodes use for new connections.
    pub fn granted(&self) -> impl Iterator<Item = &PortBlock> {
        let all = self.blocks.iter();
        all.filter(|block| block.state == BlockState::Granted)
    }

    /// Returns the first of the port blocks that this node uses for new connections, if it has any.
    pub fn block_of(&self, node: NodeId) -> Option<&PortBlock> {
        self.granted().find(|block| block.node == node)
    }

    /// Returns the nodes that may still send from the address or announce it. A node may appear
    /// more than once.
    pub fn holders(&self) -> impl Iterator<Item = NodeId> {
        let held = self.blocks.iter().filter(|block| block.is_held());
        held.map(|block| block.node)
            .chain(self.announcers.iter().map(|announcer| announcer.node))
            .chain(self.former_announcers.iter().copied())
    }

    /// Returns true if the node has lost its port block or its role as announcer, and has not
    /// confirmed that yet.
    pub fn awaits_confirmation_from(&self, node: NodeId) -> bool {
        let is_revoked = |block: &PortBlock| block.node == node && block.awaits_confirmation();
        self.former_announcers.contains(&node) || self.blocks.iter().any(is_revoked)
    }

    /// Returns a range of ports that this node could be granted at `now_ms`, or `None` if all are
    /// taken. The node's previous block is preferred, because no other node has used it since.
    ///
    /// Only [`crate::command::EgressChange::Grant`] chooses ports in this way.
    pub fn free_ports(&self, node: NodeId, now_ms: u64) -> Option<PortRange> {
        let size = self.spec.ports_per_node;
        let mut own = self.blocks.iter().filter(|block| block.node == node);
        if let Some(block) = own.find(|block| block.ports.size() == size) {
            return Some(block.ports);
        }
        let mut ranges = (0..EGRESS_PORTS / size).map(|place| {
            let first = FIRST_PORT + place * size;
            PortRange {
                first: first as u16,
                last: (first + size - 1) as u16,
            }
        });
        let taken = Vec::from_iter(self.blocks.iter().filter(|block| block.is_taken(now_ms)));
        ranges.find(|range| !taken.iter().any(|block| block.ports.overlaps(*range)))
    }

    /// Returns the port ranges that are free for any node at `now_ms`, in ascending order.
    pub fn free_ranges(&self, now_ms: u64) -> Vec<PortRange> {
        let mut free = Vec::new();
        let mut next = FIRST_PORT;
        for block in self.blocks.iter().filter(|block| block.is_taken(now_ms)) {
            free.extend(PortRange::between(next, block.ports.first.into()));
            next = u32::from(block.ports.last) + 1;
        }
        free.extend(PortRange::between(next, FIRST_PORT + EGRESS_PORTS));
        free
    }
}
