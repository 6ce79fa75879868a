//! Background threads that encode a snapshot or download one (see `fetch`), which keeps this slow
//! work off the raft thread. They pass the chunks to the log thread, which writes them when it is
//! otherwise idle.
//!
//! These threads hold a strong reference to the store only while they hand over a chunk. So if one
//! is stuck in a download or a long encoding, it does not delay the shutdown or keep the store
//! open.

mod fetch;

pub(crate) use fetch::{Fetcher, fetch};

use super::inside::ThreadReport;
use super::log_thread::{Closed, Disk, SnapshotWork};
use crate::log_store::{Error, LogStore, SnapshotMeta};
use crate::replica::output::Freeze;
use crate::state_machine::{CHUNK_BYTES_MAX, StateMachine};
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::thread::Builder;
use std::time::{Duration, Instant};

/// The amount added to the encoding thread's nice value, to lower its priority. On Linux, each
/// thread has its own nice value.
const NICE: i32 = 10;
/// How long the encoding thread sleeps after each snapshot chunk.
///
/// Every sync of the log also flushes the snapshot chunks that were written since the previous
/// sync. Writing chunks slowly therefore keeps the log's syncs fast. A low thread priority alone
/// would not limit how many chunks each sync has to flush.
const PAUSE: Duration = Duration::from_micros(400);

#[derive(Debug, thiserror::Error)]
#[error(
    "snapshot chunk {number} has {bytes} bytes, which exceeds the limit of {CHUNK_BYTES_MAX}; this is a bug, please report it"
)]
struct ChunkTooLarge {
    number: u32,
    bytes: usize,
}

/// Starts a thread that encodes a frozen copy of the state machine into snapshot chunks. The thread
/// passes the chunks to the log thread for writing.
pub(crate) fn take<M: StateMachine, S: LogStore>(
    disk: Arc<Disk<M, S>>,
    freeze: Freeze<M>,
) -> io::Result<()> {
    let disk = Arc::downgrade(&disk);
    let work = move || {
        // `Closed` means that the driver is stopping, so the snapshot is no longer needed.
        if let Err(Closed) = encode(&disk, freeze) {
            tracing::debug!("a snapshot was given up: the replica stops");
        }
    };
    Builder::new()
        .name("berth-snapshot".to_owned())
        .spawn(move || {
            lower_priority();
            work();
        })
        .map(drop)
}

/// Lowers the current thread's priority. Encoding a snapshot takes seconds and no request waits for
/// it, so the threads that serve requests should run first.
fn lower_priority() {
    if let Err(error) = rustix::process::nice(NICE) {
        tracing::debug!(%error, "the snapshot's thread keeps its priority");
    }
}

/// Queues snapshot work for the log thread, and blocks while that queue is full. Returns `Closed`
/// if the driver has stopped.
fn stage<M: StateMachine, S: LogStore>(
    disk: &Weak<Disk<M, S>>,
    slow: SnapshotWork,
) -> Result<(), Closed> {
    disk.upgrade().ok_or(Closed)?.stage(slow)
}

fn pause<M: StateMachine, S>(disk: &Weak<Disk<M, S>>) {
    let has_time = |disk: Arc<Disk<M, S>>| !disk.is_snapshot_urgent.load(Ordering::Relaxed);
    if disk.upgrade().is_some_and(has_time) {
        std::thread::sleep(PAUSE);
    }
}

fn encode<M: StateMachine, S: LogStore>(
    disk: &Weak<Disk<M, S>>,
    freeze: Freeze<M>,
) -> Result<(), Closed> {
    let Freeze {
        image,
        index,
        term,
        membership,
    } = freeze;
    let begun = Instant::now();
    let mut checksum = 0;
    let mut chunks = 0;
    for chunk in M::encode(image) {
        if chunk.len() > CHUNK_BYTES_MAX {
            let unfit = ChunkTooLarge {
                number: chunks,
                bytes: chunk.len(),
            };
            let error = Error {
                doing: "encoding a snapshot",
                source: Box::new(unfit),
            };
            return stage(disk, SnapshotWork::Report(ThreadReport::StoreFailed(error)));
        }
        checksum = crc32c::crc32c_append(checksum, &chunk);
        let chunk = SnapshotWork::Stage {
            index,
            number: chunks,
            chunk: chunk.into(),
        };
        stage(disk, chunk)?;
        pause(disk);
        chunks += 1;
    }
    let meta = SnapshotMeta {
        index,
        term,
        membership,
        chunks,
        crc: checksum,
    };
    let micros = u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX);
    stage(
        disk,
        SnapshotWork::Report(ThreadReport::SnapshotTaken { meta, micros }),
    )
}
