//! The canonical byte layout that is used for hashing. It is written by hand, so that no library
//! update can change it.
//!
//! - Integers are little-endian.
//! - A string or list is its length as a `u32`, followed by its bytes or items.
//! - An option is 0, or 1 followed by the value.
//! - An enum is its variant number as one byte, followed by its fields in declaration order.
//! - An IP address is the byte 4 or 6, followed by its octets in network order.
//!
//! The layout of existing fields never changes. Fields that were added later are written only when
//! set, so that older rows keep their hashes.

use crate::address::NetworkKind;
use crate::id::{CloudVSwitchId, NodePoolId};
use crate::stored::Field;

/// A marker that introduces an optional field or a newer variant. It cannot be mistaken for a
/// string's length, because no string is that long.
const NO_TEXT: u32 = u32::MAX;
/// A flag in a node's hashed `warm_target` which indicates that a pool ID follows. No real target
/// is that large.
const IN_A_POOL: u32 = 1 << 31;
/// A marker that is written instead of a vSwitch's network kind, and means that a cloud ID follows.
/// No network kind has this number.
const CLOUD_ID_FOLLOWS: u8 = 2;
/// A marker before a vSwitch's network kind, which indicates that the fencing mode `lease` was set.
/// No network kind has this number.
const LEASED: u8 = 4;

/// Appends the canonical bytes of values to a buffer, for hashing.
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
        // The cast cannot truncate, because the types limit all strings to far less than 2^32
        // bytes.
        self.u32(value.len() as u32);
        self.raw(value);
    }

    /// Writes the canonical bytes of any stored value.
    pub(crate) fn put(&mut self, value: &impl Field) {
        value.hash(self);
    }

    /// Writes a variant's number, followed by its first field.
    pub(crate) fn numbered(&mut self, variant: u8, value: &impl Field) {
        self.byte(variant);
        self.put(value);
    }

    /// Writes a field that was added after the first release, preceded by a marker. It writes
    /// nothing if the field is unset, so that older rows keep their hashes.
    pub(crate) fn late(&mut self, value: &impl Field) {
        if value.is_set() {
            self.u32(NO_TEXT);
            self.put(value);
        }
    }

    /// Like [`Self::late`], but adds the byte `mark`, which distinguishes the field from the row's
    /// other optional fields.
    pub(crate) fn marked(&mut self, mark: u8, value: &impl Field) {
        if value.is_set() {
            self.no_text(mark);
            self.put(value);
        }
    }

    /// Writes a marker, followed by the byte `variant`. Use this before a newer variant or field.
    /// The marker is an impossible string length, so the bytes cannot be mistaken for a string
    /// field of the older layout.
    pub(crate) fn no_text(&mut self, variant: u8) {
        self.u32(NO_TEXT);
        self.byte(variant);
    }

    /// Writes a marker if the vSwitch uses the fencing mode `overlay`.
    pub(crate) fn overlay_fencing(&mut self, is_on: bool) {
        if is_on {
            self.no_text(169);
        }
    }

    /// Writes the marker for a vSwitch whose fencing mode `lease` has been set.
    pub(crate) fn leased(&mut self) {
        self.byte(LEASED);
    }

    /// Writes a vSwitch's network kind and, if it has one, its cloud ID.
    pub(crate) fn network(&mut self, kind: NetworkKind, cloud: &Option<CloudVSwitchId>) {
        match (cloud, kind) {
            (None, kind) => self.put(&kind),
            (Some(cloud), NetworkKind::Vpc) => self.numbered(CLOUD_ID_FOLLOWS, cloud),
            (Some(cloud), NetworkKind::Routed) => self.numbered(CLOUD_ID_FOLLOWS + 1, cloud),
        }
    }

    /// Writes a node's target number of pre-allocated addresses and, if it has one, its pool.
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
