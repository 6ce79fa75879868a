//! Handles snapshots: takes them from the local state machine, receives them from the leader, and
//! monitors their transfer to other members.
//!
//! A snapshot message carries only metadata. The receiver first downloads, stores and verifies the
//! chunks, and only then passes the message to raft-rs. That way, raft-rs never waits for a
//! transfer.

use super::output::{Freeze, Output};
use super::{Fatal, Replica, convert};
use crate::log_store::{InstallSnapshot, SnapshotMeta};
use crate::options::broken;
use crate::state_machine::StateMachine;
use bytes::Bytes;
use raft::eraftpb::{Message, Snapshot};
use raft::{ProgressState, SnapshotStatus};
use std::collections::BTreeMap;

/// The state of all snapshots that are being taken, received or sent.
#[derive(Default)]
pub(crate) struct Snapshots {
    /// The log index of the snapshot that this replica is taking. It is set while the snapshot is
    /// being encoded or waits to be installed.
    taking: Option<u64>,
    /// True if another member needs the snapshot that is being taken. That is the case after a
    /// membership change, or when raft-rs has asked for a newer snapshot.
    is_needed: bool,
    /// A new snapshot whose chunks are written, but which is not installed yet. Installing it would
    /// replace the previous snapshot, so it waits here while a member is still downloading the
    /// previous one.
    taken: Option<SnapshotMeta>,
    /// The log index of the last membership change. A new snapshot is needed if the newest one is
    /// older than this.
    membership_index: u64,
    /// The latest message in which a leader offered a snapshot to this replica.
    offer: Option<Message>,
    fetching: Option<SnapshotMeta>,
    arrived: Option<DownloadedSnapshot>,
    /// The members that are downloading a snapshot from this leader. The value is the tick at which
    /// the download last made progress.
    transfers: BTreeMap<u64, u64>,
}

/// A completely downloaded snapshot. Its checksum has been verified, and its chunks are in the
/// store.
pub(crate) struct DownloadedSnapshot {
    pub(crate) meta: SnapshotMeta,
    pub(crate) chunks: Vec<Bytes>,
}

// === impl Snapshots ===

impl Snapshots {
    pub(crate) fn record_transfer_progress(&mut self, member: u64, tick: u64) {
        if let Some(last) = self.transfers.get_mut(&member) {
            *last = tick;
        }
    }

    /// Records that the membership changed at `index`, which makes a new snapshot necessary. A new
    /// member ignores any snapshot whose membership does not include it.
    pub(crate) fn record_membership_change(&mut self, index: u64) {
        self.membership_index = index;
    }
}

// === impl Replica: our own ===

impl<M: StateMachine> Replica<M> {
    /// Starts a snapshot if one is due: when the log has grown enough, the membership has changed,
    /// or a member needs a newer snapshot.
    pub(super) fn start_snapshot_if_due(&mut self) {
        let newest = self
            .node
            .store()
            .snapshot_meta()
            .map_or(0, |meta| meta.index);
        let since_bytes = self.node.store().bytes_between(newest, self.applied);
        let is_needed =
            newest < self.snapshots.membership_index || self.node.store().take_snapshot_wanted();
        let is_due = self.applied - newest.min(self.applied) >= self.options.snapshot_every_entries
            || since_bytes >= self.snapshot_bytes()
            || is_needed;
        self.snapshots.is_needed =
            is_needed || self.snapshots.is_needed && self.is_taking_snapshot();
        // Do not start a snapshot while a member is downloading one, because the new snapshot would
        // replace the chunks that are being read. Also wait until our previous snapshot is
        // installed. A second snapshot at the same index would overwrite the chunks of the first.
        let is_free = self.snapshots.taking.is_none()
            && self.snapshots.transfers.is_empty()
            && !self.writes.is_installing_own_snapshot();
        let is_possible =
            self.applied > newest && !self.membership.voters.is_empty() && !self.is_removed;
        if is_due && is_free && is_possible {
            self.snapshots.taking = Some(self.applied);
            self.outbox.push(Output::TakeSnapshot(Freeze {
                image: self.machine.freeze(),
                index: self.applied,
                term: self.applied_term,
                membership: self.membership.clone(),
            }));
        }
    }

    pub(super) fn is_taking_snapshot(&self) -> bool {
        self.snapshots.taking.is_some()
    }

    /// Returns true if the snapshot being taken should be encoded without pauses. That is the case
    /// if a member is waiting for it. It is also the case if the log has grown by an eighth of
    /// `snapshot_every_bytes` since the snapshot was started.
    pub fn is_snapshot_urgent(&self) -> bool {
        self.snapshots.taking.is_some_and(|index| {
            let since_bytes = self.node.store().bytes_between(index, self.applied);
            self.snapshots.is_needed || since_bytes >= self.options.snapshot_every_bytes / 8
        })
    }

    /// Returns how many bytes of applied entries trigger a snapshot on this member. The threshold
    /// is up to three eighths above `snapshot_every_bytes`, depending on the member id. This keeps
    /// replicas that share a machine or a disk array from taking their snapshots at the same time.
    fn snapshot_bytes(&self) -> u64 {
        let every = self.options.snapshot_every_bytes;
        every + every / 8 * (self.options.member % 4)
    }

    pub(super) fn snapshot_taken(&mut self, meta: SnapshotMeta) {
        self.snapshots.taken = Some(meta);
    }

    /// Installs the snapshot that this replica has just taken, unless a member is still downloading
    /// the previous one.
    ///
    /// Without that wait, a member might never catch up under load. When a transfer fails, a new
    /// snapshot is started at once, and meanwhile the old one is offered again. Installing the new
    /// snapshot would then break the second transfer too, and this could repeat forever.
    pub(super) fn install_taken_snapshot(&mut self) {
        let is_fetched = !self.snapshots.transfers.is_empty();
        if is_fetched && !broken!(self.options, ReplaceFetchedSnapshot) {
            return;
        }
        let Some(meta) = self.snapshots.taken.take() else {
            return;
        };
        self.snapshots.taking = None;
        let newest = self
            .node
            .store()
            .snapshot_meta()
            .map_or(0, |newest| newest.index);
        // Skip the snapshot if a newer one from the leader has been installed, or is being written
        // right now.
        if meta.index > newest && meta.index > self.node.store().truncated_index() {
            self.node.mut_store().set_replaced_soon(true);
            self.write_snapshot(InstallSnapshot {
                meta,
                reset_log: false,
            });
        }
    }
}

// === impl Replica: the leader's ===

impl<M: StateMachine> Replica<M> {
    /// Handles a leader's message that offers a snapshot. Starts the download, unless this replica
    /// already has the snapshot or the entries that it covers.
    pub(super) fn snapshot_offered(&mut self, message: Message) -> Result<(), Fatal> {
        let Some(meta) = convert::snapshot_from_raft(message.get_snapshot()) else {
            return Ok(());
        };
        let log = &self.node.raft.raft_log;
        let is_known = meta.index <= log.committed || log.match_term(meta.index, meta.term);
        let is_here = self
            .snapshots
            .arrived
            .as_ref()
            .is_some_and(|arrived| arrived.meta == meta);
        if is_known || is_here {
            self.step(message);
            return Ok(());
        }
        // A replica with an empty store must join as a learner. If the snapshot already lists it as
        // a voter, its disk was wiped, and its earlier votes and acknowledgements are lost.
        if self.membership.voters.is_empty()
            && convert::is_voter(&meta.membership, self.options.member)
        {
            return Err(Fatal::EmptiedVoter {
                member: self.options.member,
            });
        }
        self.snapshots.offer = Some(message);
        self.fetch_offer();
        Ok(())
    }

    fn fetch_offer(&mut self) {
        if self.snapshots.fetching.is_some() {
            return;
        }
        let Some(offer) = &self.snapshots.offer else {
            return;
        };
        let Some(meta) = convert::snapshot_from_raft(offer.get_snapshot()) else {
            return;
        };
        self.snapshots.fetching = Some(meta.clone());
        self.outbox.push(Output::FetchSnapshot {
            from: offer.from,
            meta,
        });
    }

    pub(super) fn snapshot_arrived(
        &mut self,
        meta: SnapshotMeta,
        chunks: Vec<Bytes>,
    ) -> Result<(), Fatal> {
        self.snapshots.fetching = None;
        let Some(offer) = self.snapshots.offer.take() else {
            return Ok(());
        };
        let is_offered = convert::snapshot_from_raft(offer.get_snapshot())
            .is_some_and(|offered| offered == meta);
        if is_offered {
            self.snapshots.arrived = Some(DownloadedSnapshot { meta, chunks });
            self.step(offer);
        } else {
            self.snapshots.offer = Some(offer);
            self.fetch_offer();
        }
        Ok(())
    }

    pub(super) fn snapshot_failed(&mut self, index: u64) {
        if self
            .snapshots
            .fetching
            .as_ref()
            .is_some_and(|meta| meta.index == index)
        {
            self.snapshots.fetching = None;
            let is_same = self.offered_index() == Some(index);
            // Do not retry the failed snapshot until the leader offers it again. If a different
            // snapshot was offered in the meantime, download that one.
            if is_same {
                self.snapshots.offer = None;
            } else {
                self.fetch_offer();
            }
        }
    }

    fn offered_index(&self) -> Option<u64> {
        self.snapshots
            .offer
            .as_ref()
            .map(|offer| offer.get_snapshot().get_metadata().index)
    }

    /// Called when raft-rs has accepted a downloaded snapshot. Resets the in-memory log to the
    /// snapshot's index. Returns the instruction to reset the log on disk in the same way, and the
    /// snapshot itself.
    pub(super) fn install_snapshot(
        &mut self,
        snapshot: &Snapshot,
    ) -> Result<(InstallSnapshot, DownloadedSnapshot), Fatal> {
        let index = snapshot.get_metadata().index;
        let offered = convert::snapshot_from_raft(snapshot);
        // The snapshot must already be here, because the leader's offer is only passed to raft-rs
        // once the download is complete.
        let arrived = self
            .snapshots
            .arrived
            .take()
            .filter(|arrived| offered.as_ref() == Some(&arrived.meta))
            .ok_or(Fatal::SnapshotMissing { index })?;
        self.node
            .mut_store()
            .reset(arrived.meta.index, arrived.meta.term);
        self.snapshots.offer = None;
        Ok((
            InstallSnapshot {
                meta: arrived.meta.clone(),
                reset_log: true,
            },
            arrived,
        ))
    }
}

// === impl Replica: to the others ===

impl<M: StateMachine> Replica<M> {
    /// Monitors the snapshot transfers to other members, and reports a transfer as failed if it
    /// makes no progress for `snapshot_patience_ticks`.
    ///
    /// raft-rs sends no entries to a member until it learns how the transfer ended. It never learns
    /// that if the member crashes during the download, or if the member's response is lost. Without
    /// this timeout, such a member would stay behind forever.
    pub(super) fn watch_snapshots(&mut self) {
        if !self.is_raft_leader() {
            self.snapshots.transfers.clear();
            return;
        }
        let mut receiving: Vec<u64> = self
            .node
            .raft
            .prs()
            .iter()
            .filter(|(_, progress)| progress.state == ProgressState::Snapshot)
            .map(|(member, _)| *member)
            .collect();
        receiving.sort_unstable();
        self.snapshots
            .transfers
            .retain(|member, _| receiving.contains(member));
        for member in receiving {
            let last = *self.snapshots.transfers.entry(member).or_insert(self.ticks);
            if self.ticks - last > self.options.snapshot_patience_ticks {
                self.report_snapshot_failure(member);
            }
        }
    }

    /// Reports to raft-rs that the snapshot transfer to `member` failed, if one was in progress.
    /// raft-rs retries once the member answers a heartbeat.
    pub(super) fn report_snapshot_failure(&mut self, member: u64) {
        if broken!(self.options, OmitSnapshotReport) {
            return;
        }
        if self.snapshots.transfers.remove(&member).is_some() {
            self.node.report_snapshot(member, SnapshotStatus::Failure);
        }
    }

    /// Returns the lowest index among the snapshots that members are downloading. The entries after
    /// it must be kept, because the receiver needs them next.
    pub(super) fn lowest_transfer(&self) -> Option<u64> {
        let pending = self
            .snapshots
            .transfers
            .keys()
            .filter_map(|member| self.node.raft.prs().get(*member));
        pending.map(|progress| progress.pending_snapshot).min()
    }
}
