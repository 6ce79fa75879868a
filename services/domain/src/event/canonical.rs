//! The bytes that are hashed: a fixed layout, written by hand, that no library's version changes.
//!
//! Integers are little-endian. A text or a list is its length as u32, then its bytes or items. An option is 0, or 1 and
//! the value. An enum is its variant's number as one byte, then its fields in the order of their
//! declaration. An address is 4 or 6 as one byte, then its octets in network order. The layout never changes for what
//! is there: what came later is written only where it is set, so that rows without it hash as they always did.

use crate::address::NetworkKind;
use crate::id::{CloudVSwitchId, NodePoolId};
use crate::stored::Field;

/// Stands where a text has its length: none is so long.
const NO_TEXT: u32 = u32::MAX;
/// More than any warm target is.
const IN_A_POOL: u32 = 1 << 31;
/// No network kind has this number: a name follows.
const NAMED: u8 = 2;
/// No network kind has this number: the fencing follows, then the kind.
const LEASED: u8 = 4;

/// Appends bytes to a buffer.
pub(crate) struct Writer<'a> {
    pub(crate) bytes: &'a mut Vec<u8>,
}

// === impl Writer ===

impl Writer<'_> {
    pub(crate) fn byte(&mut self, value: u8) {
        self.bytes.push(value);
    }

    pub(crate) fn u32(&mut self, value: u32) {
        self.raw(&value.to_le_bytes());
    }

    pub(crate) fn u64(&mut self, value: u64) {
        self.raw(&value.to_le_bytes());
    }

    pub(crate) fn raw(&mut self, value: &[u8]) {
        self.bytes.extend_from_slice(value);
    }

    pub(crate) fn text(&mut self, value: &[u8]) {
        // Lists and texts are bounded far below 2^32 by the limits of their types.
        self.u32(value.len() as u32);
        self.raw(value);
    }

    /// Whatever is stored.
    pub(crate) fn put(&mut self, value: &impl Field) {
        value.hash(self);
    }

    /// A variant's number and its first field.
    pub(crate) fn numbered(&mut self, variant: u8, value: &impl Field) {
        self.byte(variant);
        self.put(value);
    }

    /// What came later, at the end of something: nothing follows where it is not set.
    pub(crate) fn late(&mut self, value: &impl Field) {
        if value.is_set() {
            self.u32(NO_TEXT);
            self.put(value);
        }
    }

    /// The same as [`Self::late`], with a mark that tells the field from the row's other late ones.
    pub(crate) fn marked(&mut self, mark: u8, value: &impl Field) {
        if value.is_set() {
            self.no_text(mark);
            self.put(value);
        }
    }

    /// A variant that came later, where the first one was a text alone.
    pub(crate) fn no_text(&mut self, variant: u8) {
        self.u32(NO_TEXT);
        self.byte(variant);
    }

    /// Marks a vSwitch, or a command for one, that has fencing `overlay`.
    pub(crate) fn overlay_fencing(&mut self, is_on: bool) {
        if is_on {
            self.no_text(169);
        }
    }

    /// Before a vSwitch's kind, and only where a fencing was said.
    pub(crate) fn leased(&mut self) {
        self.byte(LEASED);
    }

    /// In which network a vSwitch is. The kind alone if the cloud has no name for it.
    pub(crate) fn network(&mut self, kind: NetworkKind, cloud: &Option<CloudVSwitchId>) {
        match (cloud, kind) {
            (None, kind) => self.put(&kind),
            (Some(cloud), NetworkKind::Vpc) => self.numbered(NAMED, cloud),
            (Some(cloud), NetworkKind::Routed) => self.numbered(NAMED + 1, cloud),
        }
    }

    /// A node's warm target, and its pool if it has one.
    pub(crate) fn warm_target(&mut self, warm_target: u32, pool: Option<NodePoolId>) {
        match pool {
            None => self.u32(warm_target),
            Some(pool) => {
                self.u32(warm_target | IN_A_POOL);
                self.put(&pool);
            }
        }
    }
}

#[cfg(test)]
mod tests;
