//! The windows on the node's disk: a ring of journals, each named by the time at which it begins.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::ops::RangeInclusive;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use berth_proto::v1::FlowWindow;
use prost::Message;
use tracing::warn;

use crate::journal::{self, Journal};

/// The ring loses its records in so many steps.
const SEGMENTS: u64 = 64;
/// A query holds one segment in memory.
const SEGMENT_BYTES_MAX: u64 = 1 << 20;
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
}

impl Store {
    pub fn open(folder: PathBuf, size_bytes: u64) -> Self {
        let last = windows(&folder, 0..=u64::MAX).next();
        Self {
            folder,
            size_bytes,
            current: None,
            until_wall_ms: last.map(|window| window.until_wall_ms),
        }
    }

    /// The window begins where the one before ended. After an error it is lost, and queries show that gap.
    pub fn append(&mut self, mut window: FlowWindow) -> io::Result<()> {
        let from_wall_ms = self.until_wall_ms.replace(window.until_wall_ms);
        window.from_wall_ms = from_wall_ms.unwrap_or(u64::MAX).min(window.until_wall_ms);
        let records_max = (self.size_bytes / 2 / RECORD_BYTES_MAX) as usize;
        if window.records.len() > records_max {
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
        let disk = rustix::fs::statvfs(&self.folder)?;
        if disk.f_bavail.saturating_mul(disk.f_frsize) < SPARE_BYTES + bytes {
            return Err(io::Error::new(
                ErrorKind::StorageFull,
                "its disk has less than 16 MiB free",
            ));
        }
        let segment_bytes = (self.size_bytes / SEGMENTS).min(SEGMENT_BYTES_MAX);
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
        let mut total_bytes = bytes + BLOCK_BYTES;
        for (_, path) in &segments {
            total_bytes += fs::metadata(path)?.len().next_multiple_of(BLOCK_BYTES);
            if total_bytes > self.size_bytes {
                fs::remove_file(path)?;
            }
        }
        // The names stay in order, although the clock may have been set back.
        let newest_ms = segments.first().map_or(0, |(from_ms, _)| *from_ms);
        let name = from_wall_ms.max(newest_ms + 1).to_string();
        Ok(Journal::open(&self.folder.join(name))?.0)
    }
}

/// The beginning and the file of each segment, the newest first.
fn segments(folder: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let mut segments = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let from_wall_ms = entry.file_name().to_string_lossy().parse::<u64>();
        segments.extend(from_wall_ms.map(|from_wall_ms| (from_wall_ms, entry.path())));
    }
    segments.sort_by(|one, other| other.cmp(one));
    Ok(segments)
}

/// The windows of the segments that may overlap the period, the newest first. What cannot be read is left out, and so shows as a gap.
pub fn windows(
    folder: &Path,
    period: RangeInclusive<u64>,
) -> impl Iterator<Item = FlowWindow> + use<> {
    let mut segments = segments(folder).unwrap_or_else(|error| unreadable(folder, &error));
    segments.retain(|(from_wall_ms, _)| from_wall_ms <= period.end());
    let later = segments.partition_point(|(from_wall_ms, _)| from_wall_ms >= period.start());
    segments.truncate(later + 1);
    segments.into_iter().flat_map(|(_, path)| {
        let bytes = fs::read(&path).unwrap_or_else(|error| unreadable(&path, &error));
        journal::read(&bytes)
            .records
            .into_iter()
            .rev()
            .flat_map(|record| FlowWindow::decode(record.as_slice()))
    })
}

/// Logs the error, and gives no content. A missing file is no fault, because the ring removes its oldest segment at any time.
fn unreadable<T>(path: &Path, error: &io::Error) -> Vec<T> {
    if error.kind() != ErrorKind::NotFound {
        warn!(path = %path.display(), %error, "recorded flows cannot be read, so answers have a gap; check this node's disk");
    }
    Vec::new()
}
