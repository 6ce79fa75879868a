//! Implements [`Replica`], through which other replicas access this one, using the raft driver, the
//! member registry and the history.

use super::{Greeting, Membership, Pacer, Registry, Rejection, Replica, Vitals, VitalsTable};
use berth_domain::id::{MemberId, Revision};
use berth_domain::version::VersionRange;
use berth_proto::peer::v1;
use berth_raft::log_store::SnapshotMeta;
use berth_raft::status::Sender;
use berthd_leader::Backend;
use berthd_replica::history::Query;
use berthd_replica::machine::Handle;
use berthd_replica::versions::CannotApply;
use bytes::Bytes;
use std::sync::Arc;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep_until};
use tonic::Status;
use tracing::trace;

/// The local replica as the peer service sees it. There is one per process.
pub struct LocalReplica {
    /// The handle of the raft driver, which receives the other replicas' messages.
    pub handle: Handle,
    /// The known members, against which incoming streams are checked.
    pub registry: Arc<Registry>,
    /// Handles requests to join the cluster.
    pub membership: Arc<Membership>,
    /// Provides read access to the ledger and the history.
    pub backend: Backend,
    /// The latest health data of this replica and the others.
    pub vitals_table: VitalsTable,
    /// Notified when this replica and another one disagree about who is a member.
    pub disagreed: Arc<Notify>,
    /// Limits the rate at which snapshots and history are sent to other members.
    pub pacer: Pacer,
}

impl LocalReplica {
    async fn read_chunks(
        &self,
        to: MemberId,
        index: u64,
        numbers: &[u32],
    ) -> Result<Vec<Bytes>, Status> {
        let mut answers = Vec::new();
        for number in numbers {
            let (done, answer) = oneshot::channel();
            let on_chunk = Box::new(move |chunk| {
                // Ignore a failure to send, because the caller may have been cancelled.
                drop(done.send(chunk));
            });
            let busy = |_| Status::unavailable("the server is too busy to send its snapshot");
            self.handle
                .read_chunk(to.0, index, *number, on_chunk)
                .map_err(busy)?;
            answers.push(answer);
        }
        // Wait for the chunks in reverse order. The disk returns them in order, so waiting for the
        // last one first wakes this thread only once.
        let mut chunks = Vec::new();
        while let Some(answer) = answers.pop() {
            let chunk = answer
                .await
                .map_err(|_| Status::unavailable("the server is shutting down"))?;
            chunks.push(chunk.map_err(|error| Status::not_found(error.to_string()))?);
        }
        chunks.reverse();
        Ok(chunks)
    }

    /// Returns true if the server is busy serving pods, so that transfers to other members are
    /// currently being slowed down.
    fn is_busy(&self) -> bool {
        let now = Instant::now();
        self.pacer
            .due(1, self.backend.reads.history().newest(), now)
            > now
    }

    async fn pace(&self, bytes: usize) {
        let now = Instant::now();
        let revision = self.backend.reads.history().newest();
        let due = self.pacer.due(bytes, revision, now);
        // Skip the sleep if no delay is needed, because a timer takes a millisecond even if its
        // deadline has passed.
        if due > now {
            sleep_until(due).await;
        }
    }
}

#[tonic::async_trait]
impl Replica for LocalReplica {
    fn admit(&self, member: MemberId, store: [u8; 16]) -> Result<String, Rejection> {
        self.registry.admit(member, store)
    }

    fn record_versions(&self, member: MemberId, versions: VersionRange) -> Result<(), CannotApply> {
        self.backend.reads.versions().admit(member, versions)
    }

    fn receive(&self, from: Greeting, messages: Vec<Bytes>) {
        let sender = Sender {
            member: from.from.0,
            store: from.store,
        };
        if self.handle.receive(sender, messages).is_err() {
            trace!(member = %from.from, "messages were dropped: the replica's inbox is full");
        }
    }

    fn vitals(&self) -> Vitals {
        self.vitals_table.own()
    }

    fn record_vitals(&self, from: MemberId, vitals: Vitals) {
        self.backend.stale_backups.set(from, vitals.stale_backup_s);
        let write_time = std::time::Duration::from_micros(vitals.sync_micros);
        self.backend.stuck_disks.record(from, write_time);
        self.vitals_table.record(from, vitals);
    }

    fn unreachable(&self, to: MemberId) {
        if self.handle.unreachable(to.0).is_err() {
            trace!(member = %to, "the replica's inbox is full");
        }
    }

    fn report_membership_conflict(&self) {
        self.disagreed.notify_one();
    }

    async fn snapshot(&self, index: u64) -> Result<SnapshotMeta, Status> {
        let snapshot = self
            .backend
            .reads
            .read_stale(|_, status| status.snapshot.clone())
            .await?;
        snapshot
            .filter(|snapshot| snapshot.index >= index)
            .ok_or_else(|| {
                Status::not_found(format!(
                    "this server has no raft snapshot at index {index} or later"
                ))
            })
    }

    async fn snapshot_chunks(
        &self,
        to: MemberId,
        index: u64,
        numbers: &[u32],
    ) -> Result<Vec<Bytes>, Status> {
        // On a busy server, read one chunk at a time. The log thread reads the chunks, and can then
        // append raft entries between them.
        let batch = if self.is_busy() {
            1
        } else {
            numbers.len().max(1)
        };
        let mut chunks = Vec::new();
        for numbers in numbers.chunks(batch) {
            let read = self.read_chunks(to, index, numbers).await?;
            self.pace(read.iter().map(Bytes::len).sum()).await;
            chunks.extend(read);
        }
        Ok(chunks)
    }

    async fn history(&self, after: u64, until: u64) -> Result<Vec<(u64, Bytes)>, Status> {
        if after >= until {
            return Ok(Vec::new());
        }
        let reader = self.backend.reads.history();
        let groups = reader
            .encoded_after(Revision(after), Revision(until), Query::LIMIT_MAX)
            .await?;
        self.pace(groups.iter().map(|(_, group)| group.len()).sum())
            .await;
        Ok(groups)
    }

    fn oldest_revision(&self) -> u64 {
        self.backend.reads.history().floor().0
    }

    async fn join(&self, request: v1::JoinRequest) -> Result<v1::JoinResponse, Status> {
        self.membership.join(request).await
    }
}
