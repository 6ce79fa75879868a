//! Merges consecutive windows of flow records into a longer window with fewer records. This module
//! does no I/O.

use std::collections::HashMap;
use std::iter::Peekable;

use berth_proto::v1::FlowWindow;
use prost::bytes::Bytes;

use super::sum::{GRID_MS, Sum, add_gap, gaps_of, slack_ms};

/// The highest merge level. A new window has level 0, and each merge raises it by one. At this
/// level, the timing of flows within a window is no longer kept.
pub const LAST_LEVEL: u8 = 3;
/// Records are not merged across a pause of this length in an address's traffic. The address may
/// have been given to another pod in between, because by default it can be reused after 30 s.
const SILENCE_MS: u64 = 20_000;
/// The tolerance for treating two records as adjacent. Consecutive records of an open connection
/// are adjacent except for rounding.
const ROUNDING_MS: u64 = 100;
/// Once a merged window has this many records, no more windows are added to it. This limits the
/// memory that a merge uses.
const RECORDS_MAX: usize = 20_000;

#[derive(Default)]
struct Merger {
    level: u8,
    /// The time up to which flows have been exported. Records from both sides of it are never
    /// merged, because some connections would then be exported twice or not at all.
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
        let mut sums = Vec::from_iter(records.map(|one| Sum::new(one, merged.until_wall_ms)));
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
    /// Adds a record, merging it with the flow's previous one where possible. Records are never
    /// merged across a multiple of `length_ms`, so a query that ends on such a boundary gives the
    /// same counts before and after the merge.
    fn add(&mut self, new: Sum, length_ms: u64) {
        let record = &new.record;
        let source_since_ms = self.note(&record.source, &new);
        let present_since_ms = self.note(&record.destination, &new).max(source_since_ms);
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
            // Keep masqueraded connections separate, because only their exact time distinguishes
            // them from those of other pods behind the same address. Merge only the continuation of
            // an open connection.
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
    fn note(&mut self, address: &Bytes, sum: &Sum) -> u64 {
        let presence = self.addresses.entry(address.clone()).or_default();
        if sum.first_wall_ms >= presence.until_wall_ms + SILENCE_MS {
            presence.from_wall_ms = sum.first_wall_ms;
        }
        presence.until_wall_ms = presence.until_wall_ms.max(sum.lingers_until_ms());
        presence.from_wall_ms
    }
}
