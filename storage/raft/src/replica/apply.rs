//! Applies committed log entries and installed snapshots to the state machine.

use super::output::Output;
use super::snapshot::DownloadedSnapshot;
use super::{Fatal, Replica, convert};
use crate::options::broken;
use crate::state_machine::{self, StateMachine};
use protobuf::Message as _;
use raft::eraftpb::{ConfChange, ConfChangeV2, Entry, EntryType};
use raft::prelude::ConfState;

// === impl Replica ===

impl<M: StateMachine> Replica<M> {
    /// Applies all entries that are known to be committed.
    pub(super) fn apply_committed(&mut self) -> Result<(), Fatal> {
        self.apply_each(&mut |_| {})
    }

    /// Applies all entries that are known to be committed, and calls `after` following each entry.
    pub(super) fn apply_each(&mut self, after: &mut dyn FnMut(&mut Self)) -> Result<(), Fatal> {
        while let Some(entry) = self.committed.pop_front() {
            match entry.get_entry_type() {
                EntryType::EntryNormal => self.apply_normal(&entry)?,
                EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
                    self.apply_change(&entry)?
                }
            }
            self.applied = entry.index;
            self.applied_term = entry.term;
            after(self);
            if self.is_removed {
                return Ok(());
            }
        }
        self.advance_applied();
        Ok(())
    }

    /// Reports the applied index to raft-rs, which may then propose to leave a joint configuration.
    pub(super) fn advance_applied(&mut self) {
        let log = &self.node.raft.raft_log;
        if self.applied > log.applied && self.applied <= log.committed.min(log.persisted) {
            self.node.advance_apply_to(self.applied);
        }
    }

    fn apply_normal(&mut self, entry: &Entry) -> Result<(), Fatal> {
        // Skip empty entries. A new leader appends one at the start of its term, and raft-rs also
        // replaces a refused membership change with one.
        if entry.data.is_empty() {
            return Ok(());
        }
        let effect = self.machine.apply(entry.index, &entry.data)?;
        self.outbox.push(Output::Applied {
            index: entry.index,
            term: entry.term,
            effect,
        });
        Ok(())
    }

    fn apply_change(&mut self, entry: &Entry) -> Result<(), Fatal> {
        let conf_state = self
            .change_raft(entry)
            .map_err(|source| Fatal::Membership {
                index: entry.index,
                source,
            })?;
        self.membership = convert::membership_from_raft(&conf_state);
        self.snapshots.record_membership_change(entry.index);
        let id = self.change_applied(&entry.context);
        let membership = self.membership.clone();
        self.outbox.push(Output::MembershipChanged {
            id,
            index: entry.index,
            membership,
        });
        self.write_membership();
        if !convert::is_member(&self.membership, self.options.member)
            && !broken!(self.options, KeepLeadingWhenRemoved)
        {
            self.leave();
        }
        Ok(())
    }

    fn change_raft(&mut self, entry: &Entry) -> raft::Result<ConfState> {
        if entry.get_entry_type() == EntryType::EntryConfChange {
            let mut change = ConfChange::default();
            change.merge_from_bytes(&entry.data)?;
            return self.node.apply_conf_change(&change);
        }
        // Empty data decodes to an empty change, which tells raft to leave the joint configuration.
        let mut change = ConfChangeV2::default();
        change.merge_from_bytes(&entry.data)?;
        self.node.apply_conf_change(&change)
    }

    /// Stops the replica after it has applied its own removal from the cluster, and fails all
    /// pending requests. This is needed because raft-rs would let a removed leader keep leading.
    /// The cluster would then silently stop committing entries.
    fn leave(&mut self) {
        self.is_removed = true;
        self.fail_pending_reads();
        self.fail_pending_change();
        for data in std::mem::take(&mut self.proposals.waiting) {
            self.outbox.push(Output::Dropped {
                data,
                reason: super::output::DropReason::Stopping,
            });
        }
        self.outbox.push(Output::Removed);
    }

    /// Replaces the state machine's content with a snapshot from the leader. Called once the
    /// snapshot is durable.
    pub(super) fn restore(&mut self, arrived: DownloadedSnapshot) -> Result<(), Fatal> {
        // First apply the entries that were committed before the snapshot arrived, so that callers
        // waiting for their results still get them.
        self.apply_committed()?;
        if self.is_removed {
            return Ok(());
        }
        let DownloadedSnapshot { meta, chunks } = arrived;
        let mut chunks = chunks.into_iter().map(|chunk| chunk.to_vec());
        self.machine
            .restore(meta.index, &mut chunks)
            .map_err(|error| state_machine::Error { ..error })?;
        self.applied = meta.index;
        self.applied_term = meta.term;
        self.membership = meta.membership.clone();
        self.writes.persisted_index = meta.index;
        self.outbox
            .push(Output::SnapshotInstalled { index: meta.index });
        let membership = meta.membership.clone();
        self.outbox.push(Output::MembershipChanged {
            id: None,
            index: meta.index,
            membership,
        });
        self.node.mut_store().set_snapshot(meta);
        Ok(())
    }
}
