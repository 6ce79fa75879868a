//! Compacts the raft log by removing its oldest entries. Each batch removes a limited number,
//! because removing 10,000 entries at once would stall the disk.

use super::Replica;
use crate::state_machine::StateMachine;

/// The most log entries that one batch removes, so that compaction does not stall the disk.
const COMPACT_STEP_ENTRIES: u64 = 512;

// === impl Replica ===

impl<M: StateMachine> Replica<M> {
    /// Removes up to `COMPACT_STEP_ENTRIES` old entries from the in-memory log. Returns the index
    /// and term of the last one removed, so that the next batch can remove the same entries from
    /// disk. Returns `None` if nothing can be removed.
    pub(super) fn compact_step(&mut self) -> Option<(u64, u64)> {
        let floor = self.node.store().truncated_index();
        let target = self.compact_target().min(floor + COMPACT_STEP_ENTRIES);
        if target <= floor {
            return None;
        }
        self.node.mut_store().compact(target)
    }

    /// Frees the memory of applied entries, except for the newest `keep_bytes` of them. The entries
    /// stay on disk much longer, until a snapshot covers them.
    ///
    /// A leader also keeps every entry that some member still lacks. A member that has just
    /// installed a snapshot can therefore catch up from the log.
    pub(super) fn evict(&mut self) {
        let raft = &self.node.raft;
        let cache = self.node.store();
        let old = cache.index_before_newest_bytes(raft.raft_log.applied, self.options.keep_bytes);
        let members = raft.prs().iter().filter(|_| self.is_raft_leader());
        let matched = members.map(|(_, progress)| progress.matched);
        let index = matched.fold(old.min(raft.raft_log.applied), u64::min);
        self.node.mut_store().evict(index);
    }

    /// Returns the index up to which the log may be compacted. Compaction never removes:
    /// - entries that the newest durable snapshot does not cover
    /// - entries whose effects the application has not yet stored durably outside the log
    /// - entries after a snapshot that a member is downloading, because the member needs them next
    fn compact_target(&self) -> u64 {
        let snapshot = self
            .node
            .store()
            .snapshot_meta()
            .map_or(0, |meta| meta.index);
        let end = snapshot.min(self.durable_elsewhere);
        let by_bytes = self
            .node
            .store()
            .index_before_newest_bytes(end, self.options.keep_bytes);
        let free = end
            .saturating_sub(self.options.keep_entries)
            .max(by_bytes.min(end));
        // Do not compact past the applied index that raft-rs has recorded, because it looks up the
        // terms of entries from there on.
        let applied = self.node.raft.raft_log.applied;
        free.min(applied)
            .min(self.lowest_transfer().unwrap_or(u64::MAX))
    }
}
