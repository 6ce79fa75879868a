//! Stores flow records on the node's disk. The records are grouped into windows, each of which
//! covers a period of time. The windows are appended to journal files called segments. Each segment
//! is named after the time at which it starts. If compaction cannot free enough space, the oldest
//! segment is deleted.
//!
//! Old segments are merged to save space. The result is named `FIRST_LAST_LEVEL`, where FIRST and
//! LAST are the names of the first and last segment that it replaces. Readers skip the segments in
//! that range. So a single rename completes the merge, and a crash cannot cause flows to be counted
//! twice.

mod compaction;

use std::cmp::Reverse;
use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::ops::RangeInclusive;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use berth_proto::v1::{FlowRecord, FlowWindow};
use prost::Message;
use tracing::warn;

use super::floods;
use crate::journal::{self, Journal};
pub use compaction::Compactor;

/// The number of segment files that the store's size is divided into. Old records are deleted one
/// segment at a time.
const SEGMENTS: u64 = 64;
/// The maximum size of a segment file, which a query loads into memory as a whole.
const SEGMENT_BYTES_MAX: u64 = 1 << 20;
/// How many bytes of an encoded `FlowWindow` must be read to get its start and end time, which come
/// first.
const HEAD_BYTES: usize = 22;
/// The disk space that flow recording always leaves free, because ADDs write to the same disk.
const SPARE_BYTES: u64 = 16 << 20;
/// The maximum encoded size of one flow record, which is reached with IPv6 addresses.
const RECORD_BYTES_MAX: u64 = 96;
/// The assumed block size of the disk. Even the smallest file takes up this much space.
const BLOCK_BYTES: u64 = 4_096;

pub struct Store {
    folder: PathBuf,
    size_bytes: u64,
    /// The segment file that new windows are appended to.
    current: Option<Journal>,
    /// The end time of the last window (batch of flow records), even if that window could not be
    /// saved.
    pub until_wall_ms: Option<u64>,
    /// The last window that an earlier run of the agent saved. It is kept until this run appends
    /// its first window.
    pub inherited: Option<FlowWindow>,
}

struct Segment {
    path: PathBuf,
    /// The time at which this file's records start, taken from the file's name. A merged file
    /// replaces a range of original files. This field is then the name of the first original, and
    /// `last_name` is the name of the last.
    from_wall_ms: u64,
    last_name: u64,
    level: u8,
    bytes: u64,
}

impl Store {
    pub fn open(folder: PathBuf, size_bytes: u64) -> Self {
        let last = windows(&folder, 0..=u64::MAX).next();
        Self {
            folder,
            size_bytes,
            current: None,
            until_wall_ms: last.as_ref().map(|window| window.until_wall_ms),
            inherited: last,
        }
    }

    /// Appends a window of flow records, which starts where the previous one ended. If this fails,
    /// the window is lost, and queries show a gap for it.
    pub fn append(&mut self, mut window: FlowWindow) -> io::Result<()> {
        let from_wall_ms = self.until_wall_ms.replace(window.until_wall_ms);
        window.from_wall_ms = from_wall_ms.unwrap_or(u64::MAX).min(window.until_wall_ms);
        if let Some(last) = self.inherited.take().filter(|_| !window.is_incomplete) {
            carry_over(last, &mut window);
        }
        let records_max = (self.size_bytes / 2 / RECORD_BYTES_MAX) as usize;
        floods::truncate(&mut window, records_max);
        let encoded = window.encode_to_vec();
        let bytes = encoded.len() as u64;
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.folder)?;
        check_room(&self.folder, bytes)?;
        let segment_bytes = segment_bytes(self.size_bytes);
        let with_room = self
            .current
            .take()
            .filter(|journal| journal.is_on_disk() && journal.bytes() + bytes <= segment_bytes);
        let journal = match with_room {
            Some(journal) => journal,
            None => self.begin_segment(window.from_wall_ms, segment_bytes.max(bytes))?,
        };
        self.current.insert(journal).append_unsynced(&encoded)
    }

    /// Creates a new segment file, after deleting as many of the oldest segments as are needed to
    /// make room for it.
    fn begin_segment(&self, from_wall_ms: u64, bytes: u64) -> io::Result<Journal> {
        let segments = segments(&self.folder)?;
        // Reserve two more segments' worth of space, because a merge writes its result before it
        // deletes its sources.
        let mut total_bytes = bytes + BLOCK_BYTES + 2 * segment_bytes(self.size_bytes);
        for segment in segments.iter().rev() {
            total_bytes += segment.bytes.next_multiple_of(BLOCK_BYTES);
            if total_bytes > self.size_bytes {
                remove(&segment.path)?;
            }
        }
        // Make sure that the new name sorts after the newest file's, even if the clock was set
        // back.
        let newest_ms = segments.last().map_or(0, |newest| newest.last_name);
        let name = from_wall_ms.max(newest_ms + 1).to_string();
        Ok(Journal::open(&self.folder.join(name))?.0)
    }
}

/// Copies the connections that were open when the agent stopped into the first window of records
/// after its restart. We do not know when each of them ended. So each counts as possibly open for
/// the whole time that the agent was down.
fn carry_over(last: FlowWindow, first: &mut FlowWindow) {
    first.knows_open &= last.knows_open;
    let pause_ms = first.until_wall_ms - first.from_wall_ms;
    let open = last.records.into_iter().filter(|record| record.open > 0);
    first.records.extend(open.map(|record| FlowRecord {
        open: 0,
        age_ms: pause_ms,
        span_ms: 0,
        linger_ms: pause_ms,
        ..record
    }));
}

fn segment_bytes(size_bytes: u64) -> u64 {
    (size_bytes / SEGMENTS).min(SEGMENT_BYTES_MAX)
}

fn check_room(folder: &Path, bytes: u64) -> io::Result<()> {
    let disk = rustix::fs::statvfs(folder)?;
    if disk.f_bavail.saturating_mul(disk.f_frsize) < SPARE_BYTES + bytes {
        return Err(io::Error::new(
            ErrorKind::StorageFull,
            "its disk has less than 16 MiB free",
        ));
    }
    Ok(())
}

/// Deletes a segment file. A missing file is not an error, because both a merge and the deletion of
/// old segments may remove the same file.
fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

impl Segment {
    fn at(path: PathBuf) -> Option<Self> {
        let mut numbers = path.file_name()?.to_str()?.split('_');
        let from_wall_ms = numbers.next()?.parse().ok()?;
        Some(Self {
            from_wall_ms,
            last_name: numbers.next().map_or(Ok(from_wall_ms), str::parse).ok()?,
            level: numbers.next().map_or(Ok(0), str::parse).ok()?,
            bytes: fs::metadata(&path).ok()?.len(),
            path,
        })
    }

    fn read(&self) -> io::Result<Vec<Vec<u8>>> {
        Ok(journal::read(&fs::read(&self.path)?).records)
    }
}

/// Lists the segment files, oldest first. Also deletes any source files that an interrupted merge
/// left behind.
fn segments(folder: &Path) -> io::Result<Vec<Segment>> {
    let mut segments = Vec::new();
    if folder.exists() {
        for entry in fs::read_dir(folder)? {
            segments.extend(Segment::at(entry?.path()));
        }
    }
    segments.sort_by_key(|segment| {
        (
            segment.from_wall_ms,
            Reverse((segment.level, segment.last_name)),
        )
    });
    segments.dedup_by(|later, earlier| {
        let is_replaced = later.last_name <= earlier.last_name;
        if is_replaced {
            // Ignore a failure, because the file is left out of the list either way.
            drop(remove(&later.path));
        }
        is_replaced
    });
    Ok(segments)
}

/// Returns the start time of the oldest stored flow records, or 0 if there are none.
pub fn oldest_wall_ms(folder: &Path) -> u64 {
    let segments = segments(folder).unwrap_or_default();
    segments.first().map_or(0, |oldest| oldest.from_wall_ms)
}

/// Returns the windows of flow records that overlap the period, newest first. Other windows are not
/// decoded. An unreadable window is skipped, and so appears as a gap.
pub fn windows(
    folder: &Path,
    period: RangeInclusive<u64>,
) -> impl Iterator<Item = FlowWindow> + use<> {
    let (from_ms, until_ms) = period.into_inner();
    let mut segments = segments(folder).unwrap_or_else(|error| unreadable(folder, &error));
    // Skip the files that start after the period. A file's name is normally its start time. But
    // after the clock was set back, a new file is named after the previous file plus one. Such a
    // name is not a real time, so keep that file.
    let mut next_name = 0;
    segments.retain(|segment| {
        let only_follows = segment.from_wall_ms == next_name;
        next_name = segment.last_name + 1;
        only_follows || segment.from_wall_ms <= until_ms
    });
    let earlier = segments.partition_point(|segment| segment.from_wall_ms < from_ms);
    let segments = segments.split_off(earlier.saturating_sub(1));
    let encoded = segments.into_iter().rev().flat_map(|segment| {
        let encoded = segment
            .read()
            .unwrap_or_else(|error| unreadable(&segment.path, &error));
        encoded.into_iter().rev()
    });
    let wanted = encoded.filter(move |bytes| {
        let mut head = FlowWindow::default();
        // Decode only the first bytes. Decoding fails where the bytes are cut off, but by then it
        // has read the start and end time.
        drop(head.merge(&bytes[..bytes.len().min(HEAD_BYTES)]));
        head.from_wall_ms <= until_ms && from_ms <= head.until_wall_ms
    });
    wanted.flat_map(|bytes| FlowWindow::decode(bytes.as_slice()))
}

/// Logs a read error, and returns an empty list. A missing file is not logged, because the oldest
/// segment can be deleted at any time.
fn unreadable<T>(path: &Path, error: &io::Error) -> Vec<T> {
    if error.kind() != ErrorKind::NotFound {
        warn!(path = %path.display(), %error, "recorded flows cannot be read, so answers have a gap; check this node's disk");
    }
    Vec::new()
}
