//! The part of an egress claim that says whose calls get its address, and which nodes hold its ports.

use super::LabelSelector;
use crate::id::{NodeId, Revision};
use crate::planted::{self, Planted};
use crate::stored::stored;
use ipnet::IpNet;
use std::fmt;

/// Firewalls take lower ports for a server's.
const FIRST_PORT: u32 = 1_024;
/// The number of ports that blocks are cut from.
pub const EGRESS_PORTS: u32 = (1 << 16) - FIRST_PORT;
/// The default size of a block, which allows 32 nodes.
pub const PORTS_PER_NODE: u32 = 2_016;
/// Nodes number their routing tables by a block's first port divided by this.
pub const PORTS_PER_NODE_MIN: u32 = 32;

stored! {
    /// The state of an address that many pods share for their outgoing calls.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct Egress {
        pub spec: EgressSpec = 1,
        /// The blocks in the order of their ports. No two overlap.
        pub blocks: Vec<PortBlock> = 2,
        /// Each announcer takes over when those before it are silent.
        pub announcers: Vec<Announcer> = 3,
        /// The nodes that may still announce the address, because they have not confirmed their replacement.
        pub former_announcers: Vec<NodeId> = 4,
        /// The last revision that took a block or a role away. A node's confirmation must be at least as new.
        pub revoked_at: Revision = 5,
        /// The claim was deleted, and ends with its last block and announcer.
        pub is_ending: bool = 6,
    }
}

stored! {
    /// What a user declares about an egress claim.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct EgressSpec {
        /// The selector of pods in the claim's namespace.
        pub selector: LabelSelector = 1,
        /// The hosts that see the address, sorted. Empty = all outside the cluster.
        pub destinations: Vec<IpNet> = 2,
        pub ports_per_node: u32 = 3,
    }
}

stored! {
    /// A range of source ports that one node holds.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct PortBlock {
        pub ports: PortRange = 1,
        pub node: NodeId = 2,
        pub state: BlockState = 3,
    }
}

stored! {
    /// Consecutive ports, with both ends included.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub struct PortRange {
        pub first: u16 = 1,
        pub last: u16 = 2,
    }
}

stored! {
    /// How far a block is on its way back.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum BlockState {
        /// The node translates into the block.
        Granted = 1 hashed 1,
        /// The node must stop, and has not confirmed that yet.
        Revoked = 2 hashed 2,
        /// Only the same node gets the block before this ledger time.
        Cooling(until_ms: u64 = 1) = 3 hashed 3,
    }
}

stored! {
    /// A node that draws the answers to the address, and passes them on.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Announcer {
        pub node: NodeId = 1,
        /// The number grows with each new announcer, so routers prefer it to a dead predecessor. See [`crate::Ledger::handover`].
        pub handover: u32 = 2,
    }
}

impl Egress {
    /// The blocks into which nodes translate now.
    pub fn granted(&self) -> impl Iterator<Item = &PortBlock> {
        let all = self.blocks.iter();
        all.filter(|block| block.state == BlockState::Granted)
    }

    /// The block into which this node translates now.
    pub fn block_of(&self, node: NodeId) -> Option<&PortBlock> {
        self.granted().find(|block| block.node == node)
    }

    /// The nodes that may still send from the address, or announce it. A node may come twice.
    pub fn holders(&self) -> impl Iterator<Item = NodeId> {
        let held = self.blocks.iter().filter(|block| block.is_held());
        held.map(|block| block.node)
            .chain(self.announcers.iter().map(|announcer| announcer.node))
            .chain(self.former_announcers.iter().copied())
    }

    /// Whether the node has lost a block or a role, and has not confirmed that.
    pub fn awaits(&self, node: NodeId) -> bool {
        let is_revoked =
            |block: &PortBlock| block.node == node && block.state == BlockState::Revoked;
        self.former_announcers.contains(&node) || self.blocks.iter().any(is_revoked)
    }

    /// The number of blocks that the address has.
    pub fn capacity(&self) -> u32 {
        EGRESS_PORTS / self.spec.ports_per_node
    }

    /// The block that this node could get at this ledger time. Its last one comes first, because nobody else has used that.
    pub fn free_ports(&self, node: NodeId, now_ms: u64) -> Option<PortRange> {
        let size = self.spec.ports_per_node;
        let mut own = self.blocks.iter().filter(|block| block.node == node);
        if let Some(block) = own.find(|block| block.ports.size() == size) {
            return Some(block.ports);
        }
        let is_taken = |block: &&PortBlock| match block.state {
            BlockState::Granted => true,
            BlockState::Revoked => !planted::has(Planted::RevokedBlockFree),
            BlockState::Cooling(until_ms) => now_ms < until_ms,
        };
        let mut ranges = (0..self.capacity()).map(|place| {
            let first = FIRST_PORT + place * size;
            PortRange {
                first: first as u16,
                last: (first + size - 1) as u16,
            }
        });
        let taken = Vec::from_iter(self.blocks.iter().filter(is_taken));
        ranges.find(|range| !taken.iter().any(|block| block.ports.overlaps(*range)))
    }
}

impl EgressSpec {
    /// Whether some outside host would see both claims' addresses.
    pub fn overlaps(&self, other: &Self) -> bool {
        let meets = |own: &IpNet| {
            let mut others = other.destinations.iter();
            others.any(|other| own.contains(other) || other.contains(own))
        };
        self.destinations.is_empty()
            || other.destinations.is_empty()
            || self.destinations.iter().any(meets)
    }
}

impl PortBlock {
    /// Whether the node may still send from these ports.
    pub fn is_held(&self) -> bool {
        !matches!(self.state, BlockState::Cooling(_))
    }
}

impl PortRange {
    /// The number of ports.
    pub fn size(self) -> u32 {
        (u32::from(self.last) + 1).saturating_sub(self.first.into())
    }

    pub fn overlaps(self, other: Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }
}

impl fmt::Display for PortRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.first, self.last)
    }
}
