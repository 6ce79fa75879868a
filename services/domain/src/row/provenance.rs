//! Records whether an allocation follows the `ipam` settings in its network's definition. If some
//! allocations do not follow them, Berth can tell that their network was already in use before an
//! upgrade.
//!
//! This information is encoded in the last bytes of `Allocation::parameters`. A separate field
//! would enlarge every allocation, and allocations are the ledger's most numerous rows.

use super::{Allocation, BOUND_AHEAD, UNKNOWN_PARAMETERS};

const MARK: [u8; 6] = *b"ipam/1";

/// Whether an allocation follows the `ipam` settings in its CNI network's definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provenance {
    /// The ADD honoured all `ipam` settings. Recorded from cluster version 7 on.
    Defined,
    /// The ADD did not apply any `ipam` settings. Either it came before cluster version 7, or its
    /// network had no such settings or was exempt from them.
    Legacy,
    /// No ADD requested the allocation. It was imported, recovered, or created in advance together
    /// with another interface.
    Unknown,
}

impl Provenance {
    /// Overwrites the end of an ADD's digest with the marker for [`Self::Defined`].
    pub fn mark_as_defined(mut digest: [u8; 16]) -> [u8; 16] {
        digest[16 - MARK.len()..].copy_from_slice(&MARK);
        digest
    }
}

impl Allocation {
    /// Returns whether the allocation follows the `ipam` settings in its network's definition.
    pub fn provenance(&self) -> Provenance {
        match self.parameters {
            UNKNOWN_PARAMETERS | BOUND_AHEAD => Provenance::Unknown,
            digest if digest.ends_with(&MARK) => Provenance::Defined,
            _ => Provenance::Legacy,
        }
    }

    /// Returns true if the allocation was imported or recovered, so that its pod had the addresses
    /// before the row existed.
    pub fn is_adopted(&self) -> bool {
        self.parameters == UNKNOWN_PARAMETERS
    }
}
