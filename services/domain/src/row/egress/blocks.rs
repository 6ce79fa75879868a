//! Defines port blocks. An egress claim's source ports are divided into blocks, and each block is
//! assigned to one node.

use super::{Egress, FIRST_PORT, PORTS_PER_NODE_MIN};
use crate::id::{ClaimId, ClaimName, NodeId, Revision, VSwitchId};
use crate::planted::{self, Planted};
use crate::row::Claim;
use crate::stored::stored;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

stored! {
    /// A range of source ports that one node holds on a shared egress address.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct PortBlock {
        pub ports: PortRange = 1,
        pub node: NodeId = 2,
        pub state: BlockState = 3,
    }
}

stored! {
    /// An inclusive range of ports.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub struct PortRange {
        pub first: u16 = 1,
        pub last: u16 = 2,
    }
}

stored! {
    /// The state of a node's block of source ports.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum BlockState {
        /// The node uses the block for new connections.
        Granted = 1 hashed 1,
        /// The node must stop using the block, but has not confirmed that yet.
        Revoked = 2 hashed 2,
        /// The block was released. Until this ledger time, only the same node can get it again.
        Cooling(until_ms: u64 = 1) = 3 hashed 3,
        /// The node's existing connections keep their ports in this block, but new connections use
        /// other blocks.
        Draining {
            /// The ledger revision at which the draining began. The node later reports that the
            /// block has no connections. That report counts only if the node had applied this
            /// revision before it checked.
            since: Revision = 1,
            /// The ledger time at which the draining began.
            since_ms: u64 = 2,
        } = 4 hashed 4,
        /// Like `Revoked`, but no connection uses the block any more. The `Cooling` state that
        /// follows is therefore short.
        Drained = 5 hashed 5,
    }
}

stored! {
    /// A change to some of an egress claim's port blocks. Blocks change often, and a claim can have
    /// hundreds. So the history stores only the blocks that changed.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct BlocksChange {
        pub claim: ClaimId = 1,
        /// The claim's name. History queries find the event by `name`, `vswitch` and `addresses`.
        pub name: ClaimName = 2,
        pub vswitch: VSwitchId = 3,
        pub addresses: Vec<IpAddr> = 4,
        /// The blocks that the change removes.
        pub before: Vec<PortBlock> = 5,
        /// The blocks that the change adds.
        pub after: Vec<PortBlock> = 6,
        /// The value of [`Egress::revoked_at`] after the change.
        pub revoked_at: Revision = 7,
    }
}

impl BlocksChange {
    /// Compares the claim's egress state with `after`, and returns the difference in their port
    /// blocks. Returns `None` if the two states also differ in other ways.
    pub(crate) fn between(claim: &Claim, after: &Egress) -> Option<Self> {
        let before = claim.egress.as_deref()?;
        let without_blocks = |egress: &Egress| Egress {
            blocks: Vec::new(),
            revoked_at: Revision(0),
            ..egress.clone()
        };
        (without_blocks(before) == without_blocks(after)).then(|| Self {
            claim: claim.id,
            name: claim.name.clone(),
            vswitch: claim.vswitch,
            addresses: claim.addresses.to_vec(),
            before: without(&before.blocks, &after.blocks),
            after: without(&after.blocks, &before.blocks),
            revoked_at: after.revoked_at,
        })
    }

    /// Returns the claim's row after this change.
    pub fn apply_to(&self, claim: &Claim) -> Claim {
        let mut egress = claim.egress.as_deref().cloned().unwrap_or_default();
        egress.blocks = replace(&egress.blocks, &self.before, &self.after);
        egress.revoked_at = self.revoked_at;
        Claim {
            egress: Some(Arc::new(egress)),
            ..claim.clone()
        }
    }

    /// Returns the claim's blocks before this change, given its blocks after the change.
    pub fn undo(&self, blocks: &[PortBlock]) -> Vec<PortBlock> {
        replace(blocks, &self.after, &self.before)
    }
}

/// Returns the blocks that are not in `removed`. `removed` must be sorted by port.
fn without(blocks: &[PortBlock], removed: &[PortBlock]) -> Vec<PortBlock> {
    let is_removed = |block: &PortBlock| {
        let place = removed.binary_search_by_key(&block.ports, |other| other.ports);
        place.is_ok_and(|place| removed[place] == *block)
    };
    Vec::from_iter(blocks.iter().copied().filter(|block| !is_removed(block)))
}

fn replace(blocks: &[PortBlock], removed: &[PortBlock], added: &[PortBlock]) -> Vec<PortBlock> {
    let mut blocks = without(blocks, removed);
    blocks.extend(added);
    blocks.sort_by_key(|block| block.ports);
    blocks
}

impl PortBlock {
    /// Joins the adjacent blocks of each node. `blocks` must be sorted by port.
    pub fn merge_adjacent<'a>(blocks: impl Iterator<Item = &'a Self>) -> Vec<Self> {
        let mut merged: Vec<Self> = Vec::new();
        for block in blocks {
            match merged.last_mut() {
                Some(last)
                    if last.node == block.node && last.ports.last + 1 == block.ports.first =>
                {
                    last.ports.last = block.ports.last;
                }
                _ => merged.push(*block),
            }
        }
        merged
    }

    /// Returns true if the node might still be sending from these ports. That includes a revoked
    /// block, until the node confirms that it has stopped.
    pub fn is_held(&self) -> bool {
        !matches!(self.state, BlockState::Cooling(_))
    }

    /// Returns true if the node is allowed to send from these ports.
    pub fn is_in_use(&self) -> bool {
        self.state == BlockState::Granted || self.is_draining()
    }

    pub fn is_draining(&self) -> bool {
        matches!(self.state, BlockState::Draining { .. })
    }

    /// Returns true if the block was taken away from the node, and the node has not yet confirmed
    /// that it has stopped using the ports.
    pub fn awaits_confirmation(&self) -> bool {
        matches!(self.state, BlockState::Revoked | BlockState::Drained)
    }

    /// Returns true if these ports are unavailable to other nodes at `now_ms`.
    pub fn is_taken(&self, now_ms: u64) -> bool {
        match self.state {
            BlockState::Granted | BlockState::Draining { .. } => true,
            BlockState::Revoked | BlockState::Drained => !planted::has(Planted::RevokedBlockFree),
            BlockState::Cooling(until_ms) => now_ms < until_ms,
        }
    }
}

impl PortRange {
    /// Returns the ports from `first` up to, but not including, `end`. Returns `None` if there are
    /// none.
    pub fn between(first: u32, end: u32) -> Option<Self> {
        let range = Self {
            first: first.try_into().ok()?,
            last: end.checked_sub(1)?.try_into().ok()?,
        };
        (first < end).then_some(range)
    }

    /// Returns the number of ports in the range.
    pub fn size(self) -> u32 {
        (u32::from(self.last) + 1).saturating_sub(self.first.into())
    }

    /// Returns true if the range is large enough for a block, and has no port below 1024.
    pub fn is_valid_block(self) -> bool {
        self.size() >= PORTS_PER_NODE_MIN && u32::from(self.first) >= FIRST_PORT
    }

    pub fn overlaps(self, other: Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }

    pub fn contains(self, other: Self) -> bool {
        self.first <= other.first && other.last <= self.last
    }

    /// Returns the parts of this range that lie below and above `removed`.
    pub fn without(self, removed: Self) -> impl Iterator<Item = Self> {
        let first = u32::from(self.first);
        let end = u32::from(self.last) + 1;
        let below = Self::between(first, end.min(removed.first.into()));
        let above = Self::between(first.max(u32::from(removed.last) + 1), end);
        below.into_iter().chain(above)
    }
}

impl fmt::Display for PortRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.first, self.last)
    }
}
