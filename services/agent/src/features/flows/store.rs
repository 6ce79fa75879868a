//! The windows on the node's disk: a ring of journals, each named by the time at which it begins.
//!
//! A merged journal is named `FIRST_LAST_LEVEL`, by the new ones that it replaces. So one rename hides them, and a crash counts nothing twice.

use std::cmp::Reverse;
use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::ops::RangeInclusive;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use berth_proto::v1::{FlowRecord, FlowWindow};
use prost::Message;
use tracing::warn;

use super::coarse::{LAST_LEVEL, merge_next};
use crate::journal::{self, Journal};

/// The ring loses its records in so many steps.
const SEGMENTS: u64 = 64;
/// A query holds one segment in memory.
const SEGMENT_BYTES_MAX: u64 = 1 << 20;
/// A window's two times come first, and take no more than this.
const HEAD_BYTES: usize = 22;
/// An ADD needs the same disk, so flows leave this much of it free.
const SPARE_BYTES: u64 = 16 << 20;
/// The most that a record of IPv6 takes.
const RECORD_BYTES_MAX: u64 = 96;
/// The smallest file takes so much of a disk.
const BLOCK_BYTES: u64 = 4_096;

pub struct Store {
    folder: PathBuf,
    size_bytes: u64,
    /// The segment that this run appends to.
    current: Option<Journal>,
    /// The end of the last window, also if it could not be saved.
    pub until_wall_ms: Option<u64>,
    /// An earlier run's last window, until this run has made its first.
    pub inherited: Option<FlowWindow>,
}

struct Segment {
    path: PathBuf,
    /// The names of the first and the last journal of level 0 whose records it has.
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

    /// The window begins where the one before ended. After an error it is lost, and queries show that gap.
    pub fn append(&mut self, mut window: FlowWindow) -> io::Result<()> {
        let from_wall_ms = self.until_wall_ms.replace(window.until_wall_ms);
        window.from_wall_ms = from_wall_ms.unwrap_or(u64::MAX).min(window.until_wall_ms);
        if let Some(last) = self.inherited.take().filter(|_| !window.is_incomplete) {
            carry_over(last, &mut window);
        }
        let records_max = (self.size_bytes / 2 / RECORD_BYTES_MAX) as usize;
        if window.records.len() > records_max {
            window.knows_open = false;
            window.missed += window
                .records
                .drain(records_max..)
                .map(|record| record.calls)
                .sum::<u64>();
        }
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

    /// Deletes the oldest segments until the new one fits.
    fn begin_segment(&self, from_wall_ms: u64, bytes: u64) -> io::Result<Journal> {
        let segments = segments(&self.folder)?;
        // A merge needs room for its result beside its sources.
        let mut total_bytes = bytes + BLOCK_BYTES + 2 * segment_bytes(self.size_bytes);
        for segment in segments.iter().rev() {
            total_bytes += segment.bytes.next_multiple_of(BLOCK_BYTES);
            if total_bytes > self.size_bytes {
                remove(&segment.path)?;
            }
        }
        // The names stay in order, although the clock may have been set back.
        let newest_ms = segments.last().map_or(0, |newest| newest.last_name);
        let name = from_wall_ms.max(newest_ms + 1).to_string();
        Ok(Journal::open(&self.folder.join(name))?.0)
    }
}

/// A connection that was open at the agent's stop may have ended at any time before its start, without a trace.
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

/// Merges the oldest segments of each level that has outgrown its share. The two finest levels are small, which keeps queries cheap.
pub fn coarsen(folder: &Path, size_bytes: u64, exported_ms: u64) -> io::Result<()> {
    let step_bytes = segment_bytes(size_bytes);
    let shares_bytes = [2 * step_bytes, step_bytes, size_bytes / 4 * 3];
    for (level, share_bytes) in (0..LAST_LEVEL).zip(shares_bytes) {
        let mut sources = segments(folder)?;
        let of_level = sources.iter().filter(|one| one.level == level);
        if of_level.map(|one| one.bytes).sum::<u64>() <= share_bytes {
            continue;
        }
        // The store still appends to the newest one.
        sources.pop();
        let mut bytes = 0;
        let sources = sources.into_iter().skip_while(|one| one.level != level);
        let sources = Vec::from_iter(sources.take_while(|one| {
            let has_room = bytes < step_bytes / 4 * 3;
            bytes += one.bytes;
            has_room && one.level == level
        }));
        check_room(folder, bytes)?;
        merge(folder, &sources, level + 1, exported_ms)?;
    }
    Ok(())
}

fn merge(folder: &Path, sources: &[Segment], level: u8, exported_ms: u64) -> io::Result<()> {
    let Some((first, last)) = sources.first().zip(sources.last()) else {
        return Ok(());
    };
    let encoded = sources
        .iter()
        .map(Segment::read)
        .collect::<io::Result<Vec<_>>>()?;
    let mut windows = encoded
        .into_iter()
        .flatten()
        .flat_map(|one| FlowWindow::decode(one.as_slice()))
        .peekable();
    let merged = std::iter::from_fn(|| merge_next(&mut windows, level, exported_ms));
    let draft = folder.join("merging");
    Journal::open(&draft)?
        .0
        .replace(merged.map(|window| window.encode_to_vec()))?;
    let name = format!("{}_{}_{level}", first.from_wall_ms, last.last_name);
    fs::rename(draft, folder.join(name))?;
    fs::File::open(folder)?.sync_all()?;
    sources.iter().try_for_each(|source| remove(&source.path))
}

/// The ring and a merge may both delete a file.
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

/// Lists the segments, the oldest first. It deletes the sources that an interrupted merge has left.
fn segments(folder: &Path) -> io::Result<Vec<Segment>> {
    let mut segments = Vec::new();
    if folder.exists() {
        for entry in fs::read_dir(folder)? {
            segments.extend(Segment::at(entry?.path()));
        }
    }
    segments.sort_by_key(|one| (one.from_wall_ms, Reverse(one.level)));
    segments.dedup_by(|later, earlier| {
        let is_replaced = later.last_name <= earlier.last_name;
        if is_replaced {
            // The file stays hidden if this fails.
            drop(remove(&later.path));
        }
        is_replaced
    });
    Ok(segments)
}

/// The beginning of the oldest record; 0 = there is none.
pub fn oldest_wall_ms(folder: &Path) -> u64 {
    let segments = segments(folder).unwrap_or_default();
    segments.first().map_or(0, |oldest| oldest.from_wall_ms)
}

/// Decodes only the windows that overlap the period, the newest first. An unreadable one is left out, and so shows as a gap.
pub fn windows(
    folder: &Path,
    period: RangeInclusive<u64>,
) -> impl Iterator<Item = FlowWindow> + use<> {
    let (from_ms, until_ms) = period.into_inner();
    let mut segments = segments(folder).unwrap_or_else(|error| unreadable(folder, &error));
    // After the clock was set back, a name only follows the one before, and tells no time.
    let mut next_name = 0;
    segments.retain(|one| {
        let only_follows = one.from_wall_ms == next_name;
        next_name = one.last_name + 1;
        only_follows || one.from_wall_ms <= until_ms
    });
    let earlier = segments.partition_point(|one| one.from_wall_ms < from_ms);
    let segments = segments.split_off(earlier.saturating_sub(1));
    let encoded = segments.into_iter().rev().flat_map(|one| {
        let encoded = one
            .read()
            .unwrap_or_else(|error| unreadable(&one.path, &error));
        encoded.into_iter().rev()
    });
    let wanted = encoded.filter(move |bytes| {
        let mut head = FlowWindow::default();
        // The decoding fails where the bytes are cut, which is behind the times.
        drop(head.merge(&bytes[..bytes.len().min(HEAD_BYTES)]));
        head.from_wall_ms <= until_ms && from_ms <= head.until_wall_ms
    });
    wanted.flat_map(|bytes| FlowWindow::decode(bytes.as_slice()))
}

/// Logs the error, and gives no content. A missing file is no fault, because the ring removes its oldest segment at any time.
fn unreadable<T>(path: &Path, error: &io::Error) -> Vec<T> {
    if error.kind() != ErrorKind::NotFound {
        warn!(path = %path.display(), %error, "recorded flows cannot be read, so answers have a gap; check this node's disk");
    }
    Vec::new()
}
