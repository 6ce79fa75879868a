//! Downloads a snapshot from another member. The chunks received so far are kept in memory and in
//! the store. An interrupted download therefore resumes where it stopped if any member offers the
//! same snapshot again.

use super::{ChunkTooLarge, stage};
use crate::driver::inside::ThreadReport;
use crate::driver::log_thread::{Closed, Disk, SnapshotWork};
use crate::driver::source::{FetchError, SnapshotSource};
use crate::log_store::{LogStore, SnapshotMeta};
use crate::state_machine::{CHUNK_BYTES_MAX, StateMachine};
use bytes::Bytes;
use parking_lot::Mutex;
use std::io;
use std::sync::{Arc, Weak};
use std::thread::Builder;

/// Downloads snapshots, one at a time, and keeps the chunks of an interrupted download so that it
/// can be resumed.
pub(crate) struct Fetcher {
    source: Box<dyn SnapshotSource>,
    /// The chunks of the last download, if it was interrupted. They take at most as much memory as
    /// one snapshot.
    partial: Option<Partial>,
}

/// The chunks of a snapshot that have been downloaded so far, in order. Each chunk has also been
/// passed to the log thread for writing.
struct Partial {
    meta: SnapshotMeta,
    chunks: Vec<Bytes>,
}

#[derive(Debug, thiserror::Error)]
enum FetchFailure {
    #[error(transparent)]
    ChunkTooLarge(#[from] ChunkTooLarge),
    #[error("the leader sent more than the {0} chunks that it announced for its raft snapshot")]
    TooManyChunks(u32),
    #[error(
        "the leader's raft snapshot is incomplete: received only {received} of {announced} chunks"
    )]
    ChunksMissing { received: u32, announced: u32 },
    #[error("the received snapshot does not match its checksum")]
    Checksum,
    #[error("the server is shutting down")]
    Stopping,
}

/// Starts a thread that downloads a snapshot from member `from`, writes its chunks to the store and
/// verifies the checksum. The result is reported to the raft thread.
pub(crate) fn fetch<M: StateMachine, S: LogStore>(
    disk: Arc<Disk<M, S>>,
    fetcher: Arc<Mutex<Fetcher>>,
    from: u64,
    meta: SnapshotMeta,
) -> io::Result<()> {
    let disk = Arc::downgrade(&disk);
    let work = move || {
        let mut fetcher = fetcher.lock();
        let index = meta.index;
        let inside = match fetcher.fetch_all_chunks(&disk, from, &meta) {
            Ok(chunks) => ThreadReport::SnapshotArrived { meta, chunks },
            Err(error) => {
                tracing::warn!(
                    from,
                    index,
                    error = &error as &dyn std::error::Error,
                    "cannot fetch a raft snapshot from the leader, which will offer it again; if this repeats, check the network and the leader's log"
                );
                ThreadReport::SnapshotFailed { index }
            }
        };
        if let Err(Closed) = stage(&disk, SnapshotWork::Report(inside)) {
            tracing::debug!("a fetched snapshot was given up: the replica stops");
        }
    };
    Builder::new()
        .name("berth-fetch".to_owned())
        .spawn(work)
        .map(drop)
}

// === impl Fetcher ===

impl Fetcher {
    pub(crate) fn new(source: Box<dyn SnapshotSource>) -> Self {
        let partial = None;
        Self { source, partial }
    }

    /// Downloads the chunks of the snapshot that are still missing. Returns all chunks, including
    /// those from an earlier attempt.
    ///
    /// If the download is interrupted, the received chunks are kept for the next attempt. If the
    /// download completes but the checksum is wrong, they are discarded.
    fn fetch_all_chunks<M: StateMachine, S: LogStore>(
        &mut self,
        disk: &Weak<Disk<M, S>>,
        from: u64,
        meta: &SnapshotMeta,
    ) -> Result<Vec<Bytes>, FetchError> {
        let mut partial = self.resume_or_start(meta);
        let first = partial.chunks.len() as u32;
        if first > 0 {
            tracing::info!(
                from,
                index = meta.index,
                first,
                "resuming the download of a snapshot"
            );
        }
        let fetched = self
            .source
            .fetch(from, meta, first, &mut |chunk| partial.take(disk, chunk));
        let whole = fetched.and_then(|()| partial.check_count());
        if let Err(error) = whole {
            self.partial = Some(partial);
            return Err(error);
        }
        partial.verify_checksum()?;
        Ok(partial.chunks)
    }

    /// Takes the chunks of an interrupted download if they belong to the snapshot `meta`. Otherwise
    /// discards them, and returns an empty download.
    fn resume_or_start(&mut self, meta: &SnapshotMeta) -> Partial {
        let partial = self.partial.take();
        let same = partial.filter(|partial| partial.meta == *meta);
        let chunks = same.map(|partial| partial.chunks);
        Partial {
            meta: meta.clone(),
            chunks: chunks.unwrap_or_default(),
        }
    }
}

// === impl Partial ===

impl Partial {
    fn take<M: StateMachine, S: LogStore>(
        &mut self,
        disk: &Weak<Disk<M, S>>,
        chunk: Bytes,
    ) -> Result<(), FetchError> {
        let number = self.chunks.len() as u32;
        if number >= self.meta.chunks {
            return Err(fetch_error(FetchFailure::TooManyChunks(self.meta.chunks)));
        }
        if chunk.len() > CHUNK_BYTES_MAX {
            let bytes = chunk.len();
            return Err(fetch_error(ChunkTooLarge { number, bytes }.into()));
        }
        let index = self.meta.index;
        let staged = SnapshotWork::Stage {
            index,
            number,
            chunk: chunk.clone(),
        };
        stage(disk, staged).map_err(|Closed| fetch_error(FetchFailure::Stopping))?;
        self.chunks.push(chunk);
        Ok(())
    }

    fn check_count(&self) -> Result<(), FetchError> {
        let came = self.chunks.len() as u32;
        let announced = self.meta.chunks;
        if came == announced {
            Ok(())
        } else {
            Err(fetch_error(FetchFailure::ChunksMissing {
                received: came,
                announced,
            }))
        }
    }

    fn verify_checksum(&self) -> Result<(), FetchError> {
        let append = |sum, chunk: &Bytes| crc32c::crc32c_append(sum, chunk);
        if self.chunks.iter().fold(0, append) == self.meta.crc {
            Ok(())
        } else {
            Err(fetch_error(FetchFailure::Checksum))
        }
    }
}

fn fetch_error(unfit: FetchFailure) -> FetchError {
    FetchError(Box::new(unfit))
}

#[cfg(all(test, feature = "testkit"))]
mod tests;
