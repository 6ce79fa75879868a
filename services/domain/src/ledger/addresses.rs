//! Stores the state of every address that has a row. The states are kept in address order, and take
//! 16 bytes each. This module also has the queue of addresses that are waiting to become free.

use super::rows_read::count_row;
use super::slab::Slab;
use super::sorted::Sorted;
use crate::address::Subnet;
use crate::id::{ClaimId, NodeId, Revision};
use crate::row::{AddressState, Phase};
use std::sync::Arc;

/// The compact in-memory form of an [`AddressState`]. An assigned address stores the slot number of
/// its allocation instead of the allocation's key.
#[derive(Clone, Debug)]
pub(crate) enum CompactState {
    Free {
        since: Revision,
    },
    Idle {
        node: NodeId,
    },
    Bound {
        node: NodeId,
        slot: u32,
    },
    Cooling {
        until_ms: u64,
    },
    Held {
        claim: ClaimId,
    },
    /// Any other state, such as one that includes an ENI or is rare.
    Other(Arc<AddressState>),
}

/// The states of the addresses in all vSwitches. CIDRs never overlap, so the address alone is the
/// key.
#[derive(Clone, Debug, Default)]
pub(crate) struct Addresses {
    /// Maps a block number (the address divided by `BLOCK`) to the block's slot in `rows`.
    blocks: Sorted<u128, u32>,
    rows: Slab<Block, BLOCKS_SHARED>,
    length: usize,
    /// The addresses that become free at a set time, as (time, address). They were either released
    /// recently, or withheld because an unknown host answered a probe for them.
    cooling: Sorted<(u64, u128), (), CHUNK_DUE>,
}

/// The number of consecutive addresses that are stored together, in half a kilobyte. Blocks are
/// well filled, because addresses are assigned in sequence.
const BLOCK: usize = 32;
/// The number of address blocks in each segment. Segments are the unit in which clones of the
/// ledger share memory.
const BLOCKS_SHARED: usize = 128;
/// The chunk size for expiry queues. It can be large because only the two ends of a queue change,
/// and larger chunks make cloning cheaper.
pub(super) const CHUNK_DUE: usize = 256;

#[derive(Clone, Debug)]
struct Block {
    places: [Option<CompactState>; BLOCK],
    used: usize,
}

// === impl Place ===

impl CompactState {
    /// Converts a state into its compact form. `slot` is called only for an assigned address, and
    /// returns its allocation's slot.
    pub(crate) fn of(state: &AddressState, slot: impl FnOnce() -> Option<u32>) -> Option<Self> {
        Some(match state {
            AddressState::Free { since } => Self::Free { since: *since },
            AddressState::Idle { node, eni: None } => Self::Idle { node: *node },
            AddressState::Bound { node, .. } => Self::Bound {
                node: *node,
                slot: slot()?,
            },
            AddressState::Cooling {
                until_ms,
                node: None,
                eni: None,
            } => Self::Cooling {
                until_ms: *until_ms,
            },
            AddressState::Held { claim, on: None } => Self::Held { claim: *claim },
            other => Self::Other(Arc::new(other.clone())),
        })
    }

    pub(crate) fn phase(&self) -> Phase {
        match self {
            Self::Free { .. } => Phase::Free,
            Self::Idle { .. } => Phase::Idle,
            Self::Bound { .. } => Phase::Bound,
            Self::Cooling { .. } => Phase::Cooling,
            Self::Held { .. } => Phase::Held,
            Self::Other(state) => Phase::of(Some(state)),
        }
    }

    /// Returns the node that the address is on, if any.
    pub(crate) fn node(&self) -> Option<NodeId> {
        match self {
            Self::Idle { node } | Self::Bound { node, .. } => Some(*node),
            Self::Other(state) => match &**state {
                AddressState::Reserved { node, .. }
                | AddressState::Idle { node, .. }
                | AddressState::Lent { node, .. } => Some(*node),
                AddressState::Cooling { node, .. } | AddressState::Releasing { node, .. } => *node,
                AddressState::Held { on, .. } => on.as_ref().map(|on| on.node),
                _ => None,
            },
            _ => None,
        }
    }

    fn until_ms(&self) -> Option<u64> {
        match self {
            Self::Cooling { until_ms } => Some(*until_ms),
            Self::Other(state) => match &**state {
                AddressState::Cooling { until_ms, .. }
                | AddressState::Answered { until_ms, .. } => Some(*until_ms),
                _ => None,
            },
            _ => None,
        }
    }
}

// === impl Block ===

impl Default for Block {
    fn default() -> Self {
        Self {
            places: [const { None }; BLOCK],
            used: 0,
        }
    }
}

fn block_of(number: u128) -> (u128, usize) {
    let size = BLOCK as u128;
    (number / size, (number % size) as usize)
}

// === impl Addresses ===

impl Addresses {
    pub(crate) fn get(&self, number: u128) -> Option<&CompactState> {
        let (block, place) = block_of(number);
        let row = self.rows.get(*self.blocks.get(&block)?)?;
        row.places[place].as_ref()
    }

    pub(crate) fn len(&self) -> usize {
        self.length
    }

    /// Sets an address's state, and returns the previous state. `None` means that the address has
    /// no row.
    pub(crate) fn set(
        &mut self,
        number: u128,
        after: Option<CompactState>,
    ) -> Option<CompactState> {
        let until_ms = after.as_ref().and_then(CompactState::until_ms);
        let before = self.put(number, after);
        if let Some(until_ms) = before.as_ref().and_then(CompactState::until_ms) {
            self.cooling.remove(&(until_ms, number));
        }
        if let Some(until_ms) = until_ms {
            self.cooling.insert((until_ms, number), ());
        }
        before
    }

    fn put(&mut self, number: u128, after: Option<CompactState>) -> Option<CompactState> {
        let (block, place) = block_of(number);
        let slot = match self.blocks.get(&block) {
            Some(slot) => *slot,
            None => {
                after.as_ref()?;
                let slot = self.rows.insert(Block::default());
                self.blocks.insert(block, slot);
                slot
            }
        };
        let row = self.rows.get_mut(slot)?;
        let is_present = after.is_some();
        let before = std::mem::replace(&mut row.places[place], after);
        match (before.is_some(), is_present) {
            (false, true) => {
                row.used += 1;
                self.length += 1;
            }
            (true, false) => {
                row.used -= 1;
                self.length -= 1;
                if row.used == 0 {
                    self.rows.remove(slot);
                    self.blocks.remove(&block);
                }
            }
            _ => {}
        }
        before
    }

    /// Iterates in order over the addresses from `first` to `last` (inclusive) that have a row.
    pub(crate) fn span(
        &self,
        first: u128,
        last: u128,
    ) -> impl Iterator<Item = (u128, &CompactState)> {
        let blocks = self.blocks.from(block_of(first).0);
        let rows = blocks.filter_map(|(block, slot)| Some((block, self.rows.get(*slot)?)));
        rows.flat_map(|(block, row)| {
            let numbered = row.places.iter().enumerate();
            numbered.filter_map(move |(at, place)| {
                Some((block * BLOCK as u128 + at as u128, place.as_ref()?))
            })
        })
        .skip_while(move |(number, _)| *number < first)
        .take_while(move |(number, _)| *number <= last)
        .inspect(|_| count_row())
    }

    /// Iterates in order over the subnet's addresses that have a row.
    pub(crate) fn in_subnet(&self, subnet: &Subnet) -> impl Iterator<Item = (u128, &CompactState)> {
        let (first, last) = subnet.span();
        self.span(first, last)
    }

    /// Iterates over the addresses that become free at a set time, as (time, address), earliest
    /// first.
    pub(crate) fn cooling(&self) -> impl Iterator<Item = (u64, u128)> {
        self.cooling.iter().map(|(due, ())| due)
    }

    pub(crate) fn cooling_len(&self) -> usize {
        self.cooling.len()
    }

    #[cfg(test)]
    pub(crate) fn forget_due(&mut self, number: u128) {
        let due = self.cooling().find(|(_, cooling)| *cooling == number);
        due.map(|due| self.cooling.remove(&due));
    }
}
