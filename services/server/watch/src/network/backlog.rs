//! Stores the most recent batches of network changes, already encoded. A watcher that falls behind
//! them gets a snapshot instead, so a slow watcher needs no queue of its own. This module does no
//! I/O.

use super::changes::{Changes, Head};
use super::wire::{self, Batch};
use berth_domain::Ledger;
use berth_domain::id::{NodeId, Revision};
use bytes::Bytes;
use std::collections::{BTreeSet, VecDeque};

/// The maximum number of batches in the backlog. Beyond this or `BYTES_MAX`, sending a snapshot is
/// no more work than sending the batches.
pub(crate) const BATCHES_MAX: usize = 4_096;
/// The maximum total size of the encoded batches in the backlog.
const BYTES_MAX: usize = 8 << 20;

#[derive(Default)]
pub struct Backlog {
    head: Head,
    /// The oldest revision from which a watcher can resume. The batches contain every change after
    /// it.
    oldest: Revision,
    /// The encoded batches, oldest first, each with the last revision that it covers.
    batches: VecDeque<(Revision, Batch)>,
    bytes: usize,
    nodes: BTreeSet<NodeId>,
}

impl Backlog {
    /// Creates an empty backlog that starts at the ledger's current revision.
    pub fn new(head: &Head, ledger: &Ledger) -> Self {
        Self {
            head: head.clone(),
            oldest: head.revision,
            nodes: ledger.nodes().map(|node| node.id).collect(),
            ..Self::default()
        }
    }

    pub fn revision(&self) -> Revision {
        self.head.revision
    }

    pub(crate) fn has_node(&self, id: NodeId) -> bool {
        self.nodes.contains(&id)
    }

    /// Adds the changes up to `revision` as a new batch, and drops the oldest batches if over the
    /// limits. Returns true if there is something to send to the watchers.
    pub fn push(&mut self, revision: Revision, changes: &Changes) -> bool {
        self.head.revision = revision;
        if changes.is_empty() {
            return false;
        }
        for (id, row) in &changes.nodes {
            match row {
                Some(_) => self.nodes.insert(*id),
                None => self.nodes.remove(id),
            };
        }
        let batch = Batch::new(&self.head, changes);
        self.bytes += batch.bytes();
        self.batches.push_back((revision, batch));
        while (self.batches.len() > BATCHES_MAX || self.bytes > BYTES_MAX)
            && let Some((revision, dropped)) = self.batches.pop_front()
        {
            self.oldest = revision;
            self.bytes -= dropped.bytes();
        }
        true
    }

    /// Returns true if a watcher at this origin and revision can resume from the backlog, because
    /// it contains all later changes.
    pub(crate) fn can_resume(&self, origin: &str, revision: Revision) -> bool {
        origin == self.head.origin && (self.oldest..=self.head.revision).contains(&revision)
    }

    /// Returns the messages that bring a node from this revision to the newest one, or `None` if
    /// the backlog lacks some of them. Only the last message has the `synced` flag.
    pub fn since(&self, origin: &str, revision: Revision) -> Option<Vec<Bytes>> {
        if !self.can_resume(origin, revision) {
            return None;
        }
        let first = self.batches.partition_point(|(last, _)| *last <= revision);
        let batches = self.batches.range(first..);
        let mut messages: Vec<Bytes> = batches
            .flat_map(|(_, batch)| batch.messages.iter().cloned())
            .collect();
        match (messages.last_mut(), self.batches.back()) {
            (Some(last), Some((_, newest))) => *last = newest.synced.clone(),
            _ => messages.push(wire::synced(&self.head)),
        }
        Some(messages)
    }
}
