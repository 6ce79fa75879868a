//! The newest batches, encoded. Pure. A watcher that falls behind them gets a snapshot, so a slow one holds no queue.

use super::changes::{Changes, Head};
use super::wire::{self, Batch};
use berth_domain::Ledger;
use berth_domain::id::{NodeId, Revision};
use bytes::Bytes;
use std::collections::{BTreeSet, VecDeque};

/// Beyond either limit a snapshot is no more work than the batches.
pub(crate) const BATCHES_MAX: usize = 4_096;
const BYTES_MAX: usize = 8 << 20;

#[derive(Default)]
pub struct Backlog {
    head: Head,
    /// The batches have every change after this revision.
    oldest: Revision,
    /// Each with its last revision.
    batches: VecDeque<(Revision, Batch)>,
    bytes: usize,
    nodes: BTreeSet<NodeId>,
}

impl Backlog {
    /// An empty one, which begins where this ledger is.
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

    /// Advances to `revision`. Returns whether watchers have something to send.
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

    /// Whether it has everything that came after this revision.
    pub(crate) fn resumes(&self, origin: &str, revision: Revision) -> bool {
        origin == self.head.origin && (self.oldest..=self.head.revision).contains(&revision)
    }

    /// The messages that bring a node from this revision to the newest. The last one, and no other, is `synced`.
    pub fn since(&self, origin: &str, revision: Revision) -> Option<Vec<Bytes>> {
        if !self.resumes(origin, revision) {
            return None;
        }
        let first = self.batches.partition_point(|(last, _)| *last <= revision);
        let batches = self.batches.range(first..);
        let mut messages: Vec<Bytes> = batches
            .flat_map(|(_, one)| one.messages.iter().cloned())
            .collect();
        match (messages.last_mut(), self.batches.back()) {
            (Some(last), Some((_, newest))) => *last = newest.synced.clone(),
            _ => messages.push(wire::synced(&self.head)),
        }
        Some(messages)
    }
}
