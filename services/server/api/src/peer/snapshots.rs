//! Downloads a raft snapshot from the member that offered it. The raft driver calls this on a
//! separate thread.
//!
//! If the stream breaks, it is opened again and resumes at the first missing chunk. If the member
//! stays unreachable, the driver gives up but keeps the chunks it has. It calls again when the
//! snapshot is next offered, possibly by another member.

use super::{Dialer, Links, LocalMember, Unreachable};
use berth_domain::id::{Endpoint, MemberId};
use berth_proto::peer::v1::peer_client::PeerClient;
use berth_proto::peer::v1::{FetchSnapshotRequest, SnapshotPart};
use berth_raft::driver::source::{FetchError, SnapshotSource};
use berth_raft::log_store::SnapshotMeta;
use bytes::Bytes;
use std::error::Error as StdError;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status, Streaming};
use tracing::debug;

/// Downloads snapshots from other replicas. It gets their endpoints from `Links`.
pub struct PeerSnapshots {
    local_member: LocalMember,
    dialer: Dialer,
    links: Links,
}

/// The member that has offered the snapshot, and its endpoint.
struct Holder {
    member: MemberId,
    endpoint: Endpoint,
}

/// The reason why a snapshot download failed.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(
        "cannot download the raft snapshot from member {0}, because this server does not know its peer endpoint"
    )]
    NoEndpoint(MemberId),
    #[error(
        "member {member} offered the snapshot at index {offered}, but sent the one at index {given}"
    )]
    Other {
        member: MemberId,
        offered: u64,
        given: u64,
    },
    #[error(
        "the raft snapshot arrived out of order: expected chunk {expected}, but received chunk {came}"
    )]
    OutOfOrder { expected: u32, came: u32 },
    #[error("snapshot chunk {0} was corrupted in transit")]
    Damaged(u32),
    #[error("the download of the raft snapshot ended early, after {came} of {due} chunks")]
    Short { came: u32, due: u32 },
    #[error("received no snapshot data for {} s", PART_TIMEOUT.as_secs())]
    Silent,
    #[error("the snapshot transfer was interrupted at chunk {at}")]
    Broken {
        at: u32,
        #[source]
        source: Status,
    },
    #[error("cannot connect to the server that has the snapshot: {0}")]
    Unreachable(#[from] Unreachable),
    /// The raft driver refused to accept another chunk.
    #[error(transparent)]
    Driver(FetchError),
}

/// How long to wait for the next chunk of a snapshot. A chunk is at most 60 KiB, so a member that
/// takes longer is dead or overloaded.
const PART_TIMEOUT: Duration = Duration::from_secs(10);
/// How many times in a row a download may break without delivering a chunk. After that, the error
/// is returned to the raft driver.
const BREAKS_MAX: u32 = 3;
/// The pause before a broken download is resumed. It is short because a restarting member or a
/// flapping link soon comes back.
const PAUSE: Duration = Duration::from_millis(200);

type Sink<'a> = &'a mut dyn FnMut(Bytes) -> Result<(), FetchError>;

// === impl PeerSnapshots ===

impl PeerSnapshots {
    /// Creates the source from which the raft driver fetches snapshots.
    pub fn new(local_member: LocalMember, dialer: Dialer, links: Links) -> Self {
        Self {
            local_member,
            dialer,
            links,
        }
    }

    /// Downloads all chunks from number `next_chunk` onwards, and opens a new stream whenever one
    /// breaks.
    async fn download(
        &self,
        from: &Holder,
        meta: &SnapshotMeta,
        mut next_chunk: u32,
        sink: Sink<'_>,
    ) -> Result<(), Error> {
        let mut breaks = 0;
        while next_chunk < meta.chunks {
            let before = next_chunk;
            let streamed = self.stream(from, meta, &mut next_chunk, sink).await;
            breaks = if next_chunk > before { 0 } else { breaks + 1 };
            match streamed {
                Ok(()) => {}
                Err(error) if error.is_retryable() && breaks < BREAKS_MAX => {
                    debug!(from = %from.member, chunk = next_chunk, error = &error as &dyn StdError, "a snapshot's stream broke");
                    sleep(PAUSE).await;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Downloads chunks over a single stream until it ends. `next_chunk` is the number of the next
    /// chunk, and is advanced for each one received.
    async fn stream(
        &self,
        from: &Holder,
        meta: &SnapshotMeta,
        next_chunk: &mut u32,
        sink: Sink<'_>,
    ) -> Result<(), Error> {
        let asked = self.parts(&from.endpoint, meta.index, *next_chunk);
        let mut parts = in_time(asked).await??;
        let broken = |at| move |source| Error::Broken { at, source };
        while let Some(part) = in_time(parts.message())
            .await?
            .map_err(broken(*next_chunk))?
        {
            check(from.member, meta, &part, *next_chunk)?;
            sink(part.chunk).map_err(Error::Driver)?;
            *next_chunk += 1;
        }
        match meta.chunks {
            due if due == *next_chunk => Ok(()),
            due => Err(Error::Short {
                came: *next_chunk,
                due,
            }),
        }
    }

    async fn parts(
        &self,
        endpoint: &Endpoint,
        index: u64,
        first_chunk: u32,
    ) -> Result<Streaming<SnapshotPart>, Error> {
        let channel = self.dialer.connect(endpoint).await?;
        let request = FetchSnapshotRequest {
            cluster_id: self.local_member.cluster_id.clone(),
            from: self.local_member.member.0,
            index,
            first_chunk,
        };
        let parts = PeerClient::new(channel).fetch_snapshot(request).await;
        let broken = |source| Error::Broken {
            at: first_chunk,
            source,
        };
        Ok(parts.map_err(broken)?.into_inner())
    }
}

/// Checks that a chunk belongs to the offered snapshot, is the expected one, and has a correct
/// checksum. The raft driver checks the checksum of the whole snapshot.
fn check(
    member: MemberId,
    meta: &SnapshotMeta,
    part: &SnapshotPart,
    expected: u32,
) -> Result<(), Error> {
    let given = part.head.as_ref().map(|head| head.index);
    if let Some(given) = given.filter(|given| *given != meta.index) {
        let offered = meta.index;
        return Err(Error::Other {
            member,
            offered,
            given,
        });
    }
    match part.number {
        came if came != expected => Err(Error::OutOfOrder { expected, came }),
        _ => {
            if part
                .crc
                .is_some_and(|crc| crc != crc32c::crc32c(&part.chunk))
            {
                Err(Error::Damaged(expected))
            } else {
                Ok(())
            }
        }
    }
}

async fn in_time<F: Future>(future: F) -> Result<F::Output, Error> {
    timeout(PART_TIMEOUT, future)
        .await
        .map_err(|_| Error::Silent)
}

// === impl Error ===

impl Error {
    /// Returns true if the download may succeed on a new stream. That is not the case if the sender
    /// no longer has the snapshot.
    fn is_retryable(&self) -> bool {
        match self {
            Self::Broken { source, .. } => source.code() != Code::NotFound,
            Self::Unreachable(_) | Self::Silent | Self::Damaged(_) | Self::Short { .. } => true,
            Self::NoEndpoint(_) | Self::Other { .. } | Self::OutOfOrder { .. } => false,
            Self::Driver(_) => false,
        }
    }
}

impl SnapshotSource for PeerSnapshots {
    fn fetch(
        &mut self,
        from: u64,
        meta: &SnapshotMeta,
        first: u32,
        chunk: Sink<'_>,
    ) -> Result<(), FetchError> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| FetchError(Box::new(error)))?;
        let member = MemberId(from);
        let endpoint = self.links.endpoint(member).ok_or(Error::NoEndpoint(member));
        let fetched = endpoint.and_then(|endpoint| {
            let holder = Holder { member, endpoint };
            runtime.block_on(self.download(&holder, meta, first, chunk))
        });
        fetched.map_err(|error| match error {
            Error::Driver(error) => error,
            error => FetchError(Box::new(error)),
        })
    }
}

#[cfg(test)]
mod tests;
