//! Compacts old flow records. Records are stored in windows, each covering a period of time. This
//! module merges consecutive windows into a longer one with fewer records, and does no I/O.

use std::collections::HashMap;
use std::iter::Peekable;

use berth_proto::v1::FlowWindow;
use prost::bytes::Bytes;

use super::sum::{GRID_MS, Sum, add_gap, gaps_of, slack_ms};

/// The highest merge level of a window of flow records. A new window has level 0, and each merge
/// raises its level by one. At the highest level, the exact times of the flows within a window are
/// lost.
pub const LAST_LEVEL: u8 = 3;
/// If an address has no traffic for this long, its flow records from before and after the pause are
/// not merged. They may belong to different pods, because by default an address can be reused after
/// 30 s.
const SILENCE_MS: u64 = 20_000;
/// The largest gap between two flow records that still counts as no gap. The records of a
/// connection that stays open follow each other directly, but their times are rounded.
const ROUNDING_MS: u64 = 100;
/// Once a merged window has this many records, no more windows are added to it. This limits the
/// memory that a merge uses.
const RECORDS_MAX: usize = 20_000;

#[derive(Default)]
struct Merger {
    level: u8,
    /// The time up to which flows have been exported. A record from before this time is never
    /// merged with one from after it. Otherwise some connections would be exported twice, or not at
    /// all.
    exported_ms: u64,
    sums: Vec<Sum>,
    /// Maps each flow's key to the index of its latest entry in `sums`.
    latest: HashMap<Vec<u8>, usize>,
    addresses: HashMap<Bytes, Presence>,
}

/// A period in which an address appeared in flows without a long pause.
#[derive(Default)]
struct Presence {
    from_wall_ms: u64,
    until_wall_ms: u64,
}

/// Takes consecutive windows from the iterator, which yields the oldest first, and merges them into
/// one window of the given level.
pub fn merge_next(
    windows: &mut Peekable<impl Iterator<Item = FlowWindow>>,
    level: u8,
    exported_ms: u64,
) -> Option<FlowWindow> {
    let length_ms = if level == 1 { GRID_MS } else { 3_600_000 };
    let mut next = windows.next();
    let mut merged = FlowWindow {
        from_wall_ms: next.as_ref()?.from_wall_ms,
        knows_open: true,
        ..FlowWindow::default()
    };
    let mut merger = Merger {
        level,
        exported_ms,
        ..Merger::default()
    };
    while let Some(window) = next {
        merged.until_wall_ms = window.until_wall_ms;
        merged.clock_offset_ms = merged.clock_offset_ms.max(slack_ms(&window) as i64);
        for gap in gaps_of(&window) {
            add_gap(&mut merged.gaps, gap);
        }
        let records = window.records.into_iter();
        let mut sums = Vec::from_iter(records.map(|record| Sum::new(record, merged.until_wall_ms)));
        sums.sort_unstable_by_key(|sum| sum.first_wall_ms);
        sums.into_iter().for_each(|sum| merger.add(sum, length_ms));
        next = windows.next_if(|next| {
            next.from_wall_ms == merged.until_wall_ms
                && next.from_wall_ms / length_ms == merged.from_wall_ms / length_ms
                && merger.sums.len() < RECORDS_MAX
        });
    }
    let sums = merger.sums.into_iter();
    merged.records = sums
        .map(|sum| sum.into_record(merged.until_wall_ms))
        .collect();
    Some(merged)
}

impl Merger {
    /// Adds a record, and merges it with the previous record of the same flow where possible.
    ///
    /// Time is divided into slots of `length_ms`, and records in different slots are never merged.
    /// So a query that ends on a slot boundary gives the same counts before and after the merge.
    fn add(&mut self, new: Sum, length_ms: u64) {
        let record = &new.record;
        let source_since_ms = self.record_presence(&record.source, &new);
        let present_since_ms = self
            .record_presence(&record.destination, &new)
            .max(source_since_ms);
        let group = [
            record.calls > 0,
            record.open > 0,
            new.first_wall_ms < self.exported_ms,
            new.last_wall_ms < self.exported_ms,
        ];
        let mut key = new.key(&group.map(u8::from));
        key.extend_from_slice(&(new.last_wall_ms / length_ms).to_le_bytes());
        let place = self.latest.entry(key).or_insert(usize::MAX);
        let may_join = |old: &Sum| {
            if record.seen_as.is_empty() {
                return old.lingers_until_ms() >= present_since_ms;
            }
            // Keep masqueraded connections separate. Several pods share the masqueraded address, so
            // only the exact time tells which pod made a connection. Merge a record only if it just
            // continues a connection that was already open.
            record.calls == 0 && new.first_wall_ms <= old.lingers_until_ms() + ROUNDING_MS
        };
        match self.sums.get_mut(*place) {
            Some(old) if self.level == LAST_LEVEL || may_join(old) => {
                old.add(&new, record.calls);
                old.record.is_coarse = true;
            }
            _ => {
                *place = self.sums.len();
                self.sums.push(new);
            }
        }
    }

    /// Records that the address appears in this flow. Returns the time since which the address has
    /// appeared without a long pause.
    fn record_presence(&mut self, address: &Bytes, sum: &Sum) -> u64 {
        let presence = self.addresses.entry(address.clone()).or_default();
        if sum.first_wall_ms >= presence.until_wall_ms + SILENCE_MS {
            presence.from_wall_ms = sum.first_wall_ms;
        }
        presence.until_wall_ms = presence.until_wall_ms.max(sum.lingers_until_ms());
        presence.from_wall_ms
    }
}
