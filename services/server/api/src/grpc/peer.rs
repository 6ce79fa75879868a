//! The gRPC service that replicas call on each other, to exchange raft messages, fetch snapshots
//! and history, and join the cluster.

use super::principal::Caller;
use crate::peer::{LocalMember, MESSAGE_BYTES_MAX, Replica, exchange};
use berth_domain::id::MemberId;
use berth_proto::peer::v1::peer_server::{Peer, PeerServer};
use berth_proto::peer::v1::*;
use berth_raft::log_store::SnapshotMeta;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use std::sync::Arc;
use tonic::{Request, Response, Status, Streaming};

/// Implements the gRPC service for other replicas. There is one per listener, and its clones share
/// the same local replica.
#[derive(Clone)]
pub struct PeerService {
    local_member: LocalMember,
    replica: Arc<dyn Replica>,
}

/// The maximum number of history event groups in one message. Such a message stays far below the
/// size limit, even if every group has the longest possible reason text.
const HISTORY_GROUPS_PER_PART: usize = 512;
/// The number of snapshot chunks that are read from disk together. Reading them one by one would be
/// wasteful, because each read request passes through three threads. That costs more than reading a
/// chunk of a few KiB.
const CHUNKS_PER_READ: usize = 32;
/// The number of concurrent snapshot reads, so that the disk can read the next batch while one is
/// being sent.
const READS_IN_FLIGHT: usize = 2;

// === impl PeerService ===

impl PeerService {
    /// Creates the tonic server for this replica, with the message size limits for traffic between
    /// replicas.
    pub fn server(local_member: LocalMember, replica: Arc<dyn Replica>) -> PeerServer<Self> {
        PeerServer::new(Self {
            local_member,
            replica,
        })
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    fn require_same_cluster(&self, cluster_id: &str) -> Result<(), Status> {
        let ours = &self.local_member.cluster_id;
        if cluster_id == ours {
            return Ok(());
        }
        let message = format!(
            "the request comes from a server of cluster {cluster_id:?}, but this server belongs to cluster {ours:?}; check the peer \
             endpoints in the member list"
        );
        Err(Status::permission_denied(message))
    }
}

fn certificate_name<T>(request: &Request<T>) -> String {
    let caller = request.extensions().get::<Caller>();
    caller
        .map(|caller| caller.name.to_string())
        .unwrap_or_default()
}

#[tonic::async_trait]
impl Peer for PeerService {
    async fn exchange(
        &self,
        request: Request<Streaming<Frame>>,
    ) -> Result<Response<ExchangeEnd>, Status> {
        let certificate = certificate_name(&request);
        let frames = request.into_inner();
        exchange::receive(&self.local_member, &*self.replica, &certificate, frames)
            .await
            .map(Response::new)
    }

    type FetchSnapshotStream = BoxStream<'static, Result<SnapshotPart, Status>>;

    async fn fetch_snapshot(
        &self,
        request: Request<FetchSnapshotRequest>,
    ) -> Result<Response<Self::FetchSnapshotStream>, Status> {
        let request = request.into_inner();
        self.require_same_cluster(&request.cluster_id)?;
        let meta = self.replica.snapshot(request.index).await?;
        let to = MemberId(request.from);
        let index = meta.index;
        let chunks = meta.chunks;
        let first = first_chunk(&request, &meta)?;
        let mut head = Some(head(meta));
        let replica = Arc::clone(&self.replica);
        let batches = stream::iter(first..chunks).chunks(CHUNKS_PER_READ);
        let reads = batches.map(move |numbers: Vec<u32>| {
            let replica = Arc::clone(&replica);
            async move {
                let chunks = replica.snapshot_chunks(to, index, &numbers).await?;
                let numbered = numbers.into_iter().zip(chunks).map(Ok::<_, Status>);
                Ok::<_, Status>(stream::iter(numbered))
            }
        });
        let numbered = reads.buffered(READS_IN_FLIGHT).try_flatten();
        let parts = numbered.map_ok(move |(number, chunk)| SnapshotPart {
            head: head.take(),
            number,
            crc: Some(crc32c::crc32c(&chunk)),
            chunk,
        });
        Ok(Response::new(parts.boxed()))
    }

    type FetchHistoryStream = BoxStream<'static, Result<HistoryPart, Status>>;

    async fn fetch_history(
        &self,
        request: Request<FetchHistoryRequest>,
    ) -> Result<Response<Self::FetchHistoryStream>, Status> {
        let request = request.into_inner();
        self.require_same_cluster(&request.cluster_id)?;
        let replica = Arc::clone(&self.replica);
        let until = request.until_revision;
        let after = request.after_revision;
        let oldest = replica.oldest_revision();
        let begins_later = (after + 1 < oldest).then(|| HistoryPart {
            oldest_revision: oldest,
            ..HistoryPart::default()
        });
        let after = after.max(oldest.saturating_sub(1));
        let parts = stream::try_unfold(after, move |after| {
            let replica = Arc::clone(&replica);
            async move {
                let groups = replica.history(after, until).await?;
                Ok::<_, Status>(
                    groups
                        .last()
                        .map(|(last, _)| *last)
                        .map(|last| (groups, last)),
                )
            }
        });
        let parts = parts.map_ok(|groups| {
            // Start a new message at each gap in the revisions, because a message only carries the
            // revision of its first event group.
            let parts: Vec<_> = groups
                .chunk_by(|(revision, _), (next, _)| revision + 1 == *next)
                .flat_map(|run| run.chunks(HISTORY_GROUPS_PER_PART))
                .map(part)
                .map(Ok)
                .collect();
            stream::iter(parts)
        });
        let first = stream::iter(begins_later.map(Ok));
        Ok(Response::new(first.chain(parts.try_flatten()).boxed()))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        let certificate = certificate_name(&request);
        let request = request.into_inner();
        if !certificate.is_empty() && certificate != request.name {
            let name = &request.name;
            let message = format!(
                "server {name} cannot join with a peer certificate that was issued to {certificate}; the names must match"
            );
            return Err(Status::permission_denied(message));
        }
        self.replica.join(request).await.map(Response::new)
    }
}

/// Returns the chunk at which a snapshot download starts. An interrupted download can only be
/// resumed for the same snapshot, because a newer one has different chunks.
fn first_chunk(request: &FetchSnapshotRequest, meta: &SnapshotMeta) -> Result<u32, Status> {
    let first = request.first_chunk;
    if first > 0 && meta.index != request.index {
        let wanted = request.index;
        let newest = meta.index;
        let message = format!(
            "cannot resume the download of the raft snapshot at log index {wanted}: this server has replaced it with the one at index {newest}"
        );
        return Err(Status::not_found(message));
    }
    if first > meta.chunks {
        Err(Status::out_of_range(format!(
            "cannot resume the download of the raft snapshot at chunk {first}: it has only {} chunks",
            meta.chunks
        )))
    } else {
        Ok(first)
    }
}

fn head(meta: SnapshotMeta) -> SnapshotHead {
    let SnapshotMeta {
        index,
        term,
        membership,
        chunks,
        crc,
    } = meta;
    SnapshotHead {
        index,
        term,
        chunks,
        crc,
        voters: membership.voters,
        learners: membership.learners,
        voters_outgoing: membership.voters_outgoing,
        learners_next: membership.learners_next,
        auto_leave: membership.auto_leave,
    }
}

fn part(groups: &[(u64, bytes::Bytes)]) -> HistoryPart {
    HistoryPart {
        first_revision: groups.first().map_or(0, |(revision, _)| *revision),
        groups: groups.iter().map(|(_, group)| group.clone()).collect(),
        oldest_revision: 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a stream goes on only in the very snapshot that it began in, and never beyond its end.
    #[test]
    fn a_stream_goes_on_in_the_same_snapshot_only() {
        let meta = SnapshotMeta {
            index: 15,
            chunks: 3,
            ..SnapshotMeta::default()
        };
        let asked = |index, first_chunk| {
            let request = FetchSnapshotRequest {
                index,
                first_chunk,
                ..FetchSnapshotRequest::default()
            };
            super::first_chunk(&request, &meta).map_err(|status| status.code())
        };
        assert_eq!(asked(15, 2), Ok(2));
        assert_eq!(asked(10, 0), Ok(0), "a new fetch takes the newest");
        assert_eq!(asked(10, 2), Err(tonic::Code::NotFound));
        assert_eq!(asked(15, 4), Err(tonic::Code::OutOfRange));
    }
}
