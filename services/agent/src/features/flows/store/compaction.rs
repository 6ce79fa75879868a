//! Frees space in the flow store by merging old segments, and by dropping the records of floods.

use std::collections::HashMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use berth_conventions::atomic_file::DRAFT_SUFFIX;
use berth_proto::v1::FlowWindow;
use prost::Message;

use super::{BLOCK_BYTES, SEGMENTS, Segment, check_room, remove, segment_bytes, segments};
use crate::features::flows::coarse::{LAST_LEVEL, merge_next};
use crate::features::flows::floods::{self, Flood};
use crate::journal::Journal;

/// The last merge level that keeps the exact times of masqueraded calls.
const LAST_EXACT_LEVEL: u8 = LAST_LEVEL - 1;
/// The usual size of an encoded flow record.
const RECORD_BYTES: u64 = 25;
/// A flood may keep one in this many of the store's bytes, even when space is short.
const FLOOD_SHARE: u64 = 32;

/// Compacts the flow store in one folder.
pub struct Compactor {
    folder: PathBuf,
    size_bytes: u64,
    /// The number of flows of each flood in each merged segment. This cache lets us find the
    /// largest flood without reading the whole store again.
    floods: HashMap<PathBuf, HashMap<Flood, u64>>,
}

impl Compactor {
    pub fn new(folder: &Path, size_bytes: u64) -> Self {
        Self {
            folder: folder.to_owned(),
            size_bytes,
            floods: HashMap::new(),
        }
    }

    /// Merges the oldest segments of each level that exceeds its share of the disk space. The two
    /// most detailed levels get small shares, which keeps queries cheap.
    ///
    /// Floods are cut back before any record reaches the last level, so that a flood does not cost
    /// other pods their exact times either. `exported_ms` is the position of the flows' export.
    pub fn run(&mut self, exported_ms: u64) -> io::Result<()> {
        let step_bytes = segment_bytes(self.size_bytes);
        let crowded_bytes = self.size_bytes / 4 * 3;
        repeat(|| self.merge_oldest(0, 2 * step_bytes, exported_ms))?;
        repeat(|| self.merge_oldest(1, step_bytes, exported_ms))?;
        repeat(|| self.cut_largest_flood(crowded_bytes, exported_ms))?;
        repeat(|| self.merge_oldest(LAST_EXACT_LEVEL, crowded_bytes, exported_ms))
    }

    /// If the level exceeds its share, merges its oldest segments into one of the next level.
    /// Returns true if it merged any.
    fn merge_oldest(&self, level: u8, share_bytes: u64, exported_ms: u64) -> io::Result<bool> {
        let mut sources = segments(&self.folder)?;
        let of_level = sources.iter().filter(|segment| segment.level == level);
        if of_level.map(|segment| segment.bytes).sum::<u64>() <= share_bytes {
            return Ok(false);
        }
        // Never merge the newest segment, because the store is still appending to it.
        sources.pop();
        let mut bytes = 0;
        let sources = sources
            .into_iter()
            .skip_while(|segment| segment.level != level);
        let sources = Vec::from_iter(sources.take_while(|segment| {
            let has_room = bytes < segment_bytes(self.size_bytes) / 4 * 3;
            bytes += segment.bytes;
            has_room && segment.level == level
        }));
        self.replace(&sources, level + 1, exported_ms, |_| {})?;
        Ok(!sources.is_empty())
    }

    /// If the store exceeds `crowded_bytes`, drops the largest flood's records from the oldest
    /// segment that has some. Returns true if it dropped any.
    fn cut_largest_flood(&mut self, crowded_bytes: u64, exported_ms: u64) -> io::Result<bool> {
        let mut segments = segments(&self.folder)?;
        let on_disk = |segment: &Segment| segment.bytes.next_multiple_of(BLOCK_BYTES);
        if segments.iter().map(on_disk).sum::<u64>() <= crowded_bytes {
            return Ok(false);
        }
        segments.retain(|segment| segment.level >= LAST_EXACT_LEVEL);
        let Some(flood) = self.largest_flood(&segments)? else {
            return Ok(false);
        };
        let has_flood = |segment: &Segment| self.floods[&segment.path].contains_key(&flood);
        let Some(oldest) = segments.iter().position(has_flood) else {
            return Ok(false);
        };
        // Little remains of the segment, so join it to a small predecessor. Otherwise a long flood
        // would fill the store with tiny files, each of which takes a whole block.
        let level = segments[oldest].level;
        let small_bytes = segment_bytes(self.size_bytes) / 2;
        let joins = segments[..oldest]
            .last()
            .is_some_and(|previous| previous.level == level && previous.bytes < small_bytes);
        let sources = &segments[oldest - usize::from(joins)..=oldest];
        self.replace(sources, level, exported_ms, |window| {
            flood.drop_from(window)
        })?;
        self.floods.remove(&segments[oldest].path);
        Ok(true)
    }

    /// Returns the flood with the most flows in these segments, if it exceeds its share.
    fn largest_flood(&mut self, segments: &[Segment]) -> io::Result<Option<Flood>> {
        self.floods
            .retain(|path, _| segments.iter().any(|segment| segment.path == *path));
        for segment in segments {
            if !self.floods.contains_key(&segment.path) {
                let floods = floods::count(decode(segment.read()?));
                self.floods.insert(segment.path.clone(), floods);
            }
        }
        let mut totals = HashMap::<&Flood, u64>::new();
        for (flood, flows) in self.floods.values().flatten() {
            *totals.entry(flood).or_default() += flows;
        }
        let flows_max = self.size_bytes / FLOOD_SHARE / RECORD_BYTES;
        let largest = totals.into_iter().max_by_key(|(_, flows)| *flows);
        let too_large = largest.filter(|(_, flows)| *flows > flows_max);
        Ok(too_large.map(|(flood, _)| flood.clone()))
    }

    /// Replaces consecutive segments by one of the given level. `edit` is applied to each window
    /// before it is merged.
    fn replace(
        &self,
        sources: &[Segment],
        level: u8,
        exported_ms: u64,
        edit: impl Fn(&mut FlowWindow),
    ) -> io::Result<()> {
        let Some((first, last)) = sources.first().zip(sources.last()) else {
            return Ok(());
        };
        remove_drafts(&self.folder)?;
        check_room(
            &self.folder,
            sources.iter().map(|source| source.bytes).sum(),
        )?;
        let encoded = sources
            .iter()
            .map(Segment::read)
            .collect::<io::Result<Vec<_>>>()?;
        let windows = encoded.into_iter().flat_map(decode).map(|mut window| {
            edit(&mut window);
            window
        });
        let mut windows = windows.peekable();
        let merged = std::iter::from_fn(|| merge_next(&mut windows, level, exported_ms));
        let name = format!("{}_{}_{level}", first.from_wall_ms, last.last_name);
        let path = self.folder.join(name);
        Journal::create(&path, merged.map(|window| window.encode_to_vec()))?;
        let mut replaced = sources.iter().filter(|source| source.path != path);
        replaced.try_for_each(|source| remove(&source.path))
    }
}

/// Removes the drafts of merges that a crash interrupted. Release 0.9.0 named its draft `merging`.
fn remove_drafts(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.to_string_lossy().ends_with(DRAFT_SUFFIX) || path.ends_with("merging") {
            remove(&path)?;
        }
    }
    Ok(())
}

/// Repeats a step until it has nothing left to do, so that compaction keeps up with a flood. The
/// number of steps is limited, because queries wait meanwhile.
fn repeat(mut step: impl FnMut() -> io::Result<bool>) -> io::Result<()> {
    for _ in 0..SEGMENTS / 8 {
        if !step()? {
            break;
        }
    }
    Ok(())
}

fn decode(encoded: Vec<Vec<u8>>) -> impl Iterator<Item = FlowWindow> {
    let windows = encoded.into_iter();
    windows.flat_map(|bytes| FlowWindow::decode(bytes.as_slice()))
}
