//! The events in the history. Each command that changes something produces an event group, and
//! replaying all groups reproduces the ledger.

mod canonical;
mod trim;

pub(crate) use canonical::Writer;
pub(crate) use trim::trim;

use crate::command::CommandKind;
use crate::id::*;
use crate::row::Change;
use crate::stored::{self, stored};
use std::sync::Arc;

/// The hash of the whole history up to a revision. It is computed with BLAKE3 from two parts: the
/// previous revision's hash, and the canonical bytes of this revision's event group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub struct Chain(pub [u8; 32]);

stored! {
    /// One entry in the history: the changes that a command made, its caller, and the reason.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct EventGroup {
        /// The revision that the command created. Revisions count up from 1, and only a recovery
        /// skips some.
        pub revision: Revision = 1,
        /// The ledger time of the command, in ms. This clock drives every expiry.
        pub ledger_time_ms: u64 = 2,
        /// The wall-clock time of the command, in ms since 1970.
        pub wall_time_ms: u64 = 3,
        /// The caller that proposed the command.
        pub principal: Principal = 4,
        /// The caller's ID for the request, or empty if it had none.
        pub request_id: RequestId = 5,
        pub trace_id: Option<[u8; 16]> = 6,
        /// The kind of the command.
        pub cause: CommandKind = 7,
        /// The reason that the caller gave.
        pub reason: Reason = 8,
        /// The changed rows with their old and new values, in the order in which they were
        /// installed.
        pub changes: Vec<Change> = 9,
        /// The hash of the history up to and including this group.
        pub chain: Chain = 10 => unhashed,
        /// True if the group's vSwitch rows omit their unchanged address reservations, to save
        /// space. This applies both to the stored group and to its hash. So when the group is read
        /// from the history, the rows list only the reservations that changed.
        pub is_trimmed: bool = 11 => late,
    }
}

/// Encodes an event group for the history, with BGP passwords removed. Passwords are not hashed, so
/// the hash chain stays valid.
pub fn encode_group(group: &EventGroup) -> Vec<u8> {
    let group = &*trim::stored_form(group);
    if !group
        .changes
        .iter()
        .any(|change| matches!(change, Change::BgpPeer { .. }))
    {
        return stored::to_bytes(group);
    }
    let mut group = group.clone();
    for change in &mut group.changes {
        if let Change::BgpPeer { before, after, .. } = change {
            before
                .iter_mut()
                .chain(after)
                .for_each(|row| Arc::make_mut(row).password = None);
        }
    }
    stored::to_bytes(&group)
}

/// Decodes an event group from the history.
pub fn decode_group(bytes: &[u8]) -> Result<EventGroup, stored::Error> {
    stored::from_bytes(bytes, "an event group")
}

// === impl EventGroup ===

impl EventGroup {
    /// Returns true if this group directly follows the revision `before`. Normally its revision
    /// must be one higher. A group that begins a recovery skips revisions, so it records its
    /// predecessor explicitly.
    pub fn follows(&self, before: Revision) -> bool {
        match self.skipped_after() {
            Some(follows) => follows == before && self.revision > before,
            None => self.revision.0 == before.0.saturating_add(1),
        }
    }

    /// If this group begins a recovery, which skips revisions, returns the last revision before the
    /// gap.
    pub fn skipped_after(&self) -> Option<Revision> {
        self.changes.iter().find_map(|change| match change {
            Change::Recovery {
                after: Some(row), ..
            } if row.began == self.revision => Some(row.follows),
            _ => None,
        })
    }
}

/// Computes the history's hash after `group`, from the previous hash and the group's canonical
/// bytes. `scratch` is a reusable buffer, and is overwritten.
pub(crate) fn next_chain_hash(before: &Chain, group: &EventGroup, scratch: &mut Vec<u8>) -> Chain {
    scratch.clear();
    scratch.extend_from_slice(&before.0);
    Writer { bytes: scratch }.put(&*trim::stored_form(group));
    Chain(*blake3::hash(scratch).as_bytes())
}
