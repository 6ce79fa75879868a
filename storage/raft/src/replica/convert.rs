//! Converts between this crate's plain types and the protobuf types of raft-rs.

use crate::log_store::{Entry, HardState, Membership, SnapshotMeta};
use bytes::Bytes;
use raft::eraftpb;

/// The size of the data field in a snapshot message. It holds the number of chunks and the
/// checksum, each as a little-endian `u32`.
const SNAPSHOT_DATA_BYTES: usize = 8;

pub(crate) fn entry_to_raft(entry: &Entry) -> eraftpb::Entry {
    let mut raft = eraftpb::Entry::default();
    raft.set_entry_type(match entry.kind {
        1 => eraftpb::EntryType::EntryConfChange,
        2 => eraftpb::EntryType::EntryConfChangeV2,
        _ => eraftpb::EntryType::EntryNormal,
    });
    raft.index = entry.index;
    raft.term = entry.term;
    raft.data = entry.data.clone();
    raft.context = entry.context.clone();
    raft
}

pub(crate) fn entry_from_raft(raft: &eraftpb::Entry) -> Entry {
    Entry {
        index: raft.index,
        term: raft.term,
        kind: raft.get_entry_type() as u8,
        data: raft.data.clone(),
        context: raft.context.clone(),
    }
}

pub(crate) fn hard_state_to_raft(state: HardState) -> eraftpb::HardState {
    eraftpb::HardState {
        term: state.term,
        vote: state.vote,
        commit: state.commit,
        ..eraftpb::HardState::default()
    }
}

pub(crate) fn hard_state_from_raft(raft: &eraftpb::HardState) -> HardState {
    HardState {
        term: raft.term,
        vote: raft.vote,
        commit: raft.commit,
    }
}

pub(crate) fn membership_to_raft(membership: &Membership) -> eraftpb::ConfState {
    let mut raft = eraftpb::ConfState::default();
    raft.set_voters(membership.voters.clone());
    raft.set_learners(membership.learners.clone());
    raft.set_voters_outgoing(membership.voters_outgoing.clone());
    raft.set_learners_next(membership.learners_next.clone());
    raft.auto_leave = membership.auto_leave;
    raft
}

/// Converts a raft-rs `ConfState` to a `Membership`. Sorts the member ids, because raft-rs lists
/// them in hash order.
pub(crate) fn membership_from_raft(raft: &eraftpb::ConfState) -> Membership {
    let sorted = |ids: &[u64]| {
        let mut ids = ids.to_vec();
        ids.sort_unstable();
        ids
    };
    Membership {
        voters: sorted(raft.get_voters()),
        learners: sorted(raft.get_learners()),
        voters_outgoing: sorted(raft.get_voters_outgoing()),
        learners_next: sorted(raft.get_learners_next()),
        auto_leave: raft.auto_leave,
    }
}

pub(crate) fn snapshot_to_raft(meta: &SnapshotMeta) -> eraftpb::Snapshot {
    let mut raft = eraftpb::Snapshot::default();
    raft.mut_metadata().index = meta.index;
    raft.mut_metadata().term = meta.term;
    raft.mut_metadata()
        .set_conf_state(membership_to_raft(&meta.membership));
    let mut data = Vec::with_capacity(SNAPSHOT_DATA_BYTES);
    data.extend_from_slice(&meta.chunks.to_le_bytes());
    data.extend_from_slice(&meta.crc.to_le_bytes());
    raft.data = Bytes::from(data);
    raft
}

/// Extracts the snapshot's metadata from a raft-rs snapshot. Returns `None` if the data field does
/// not have the size that `snapshot_to_raft` writes.
pub(crate) fn snapshot_from_raft(raft: &eraftpb::Snapshot) -> Option<SnapshotMeta> {
    let data: [u8; SNAPSHOT_DATA_BYTES] = raft.data.as_ref().try_into().ok()?;
    let [a, b, c, d, e, f, g, h] = data;
    Some(SnapshotMeta {
        index: raft.get_metadata().index,
        term: raft.get_metadata().term,
        membership: membership_from_raft(raft.get_metadata().get_conf_state()),
        chunks: u32::from_le_bytes([a, b, c, d]),
        crc: u32::from_le_bytes([e, f, g, h]),
    })
}

/// Returns true if `member` is a voter or a learner. During a joint-consensus change, both the old
/// and the new configuration count.
pub(crate) fn is_member(membership: &Membership, member: u64) -> bool {
    is_voter(membership, member)
        || membership.learners.contains(&member)
        || membership.learners_next.contains(&member)
}

/// Returns true if `member` is a voter. During a joint-consensus change, both the old and the new
/// configuration count.
pub(crate) fn is_voter(membership: &Membership, member: u64) -> bool {
    membership.voters.contains(&member) || membership.voters_outgoing.contains(&member)
}
