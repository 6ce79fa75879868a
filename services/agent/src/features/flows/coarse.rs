//! Merges consecutive windows into a longer one with fewer records. Pure.

use std::collections::HashMap;
use std::iter::Peekable;

use berth_proto::v1::FlowWindow;
use prost::bytes::Bytes;

use super::sum::{GRID_MS, Sum, add_gap, gaps_of, slack_ms};

/// A new window has level 0. The last level gives up all precision within its windows.
pub const LAST_LEVEL: u8 = 3;
/// An address that was silent for so long may have a new holder, because the default cooling takes 30 s.
const SILENCE_MS: u64 = 20_000;
/// The records of a connection that stays open touch, apart from rounding.
const ROUNDING_MS: u64 = 100;
/// A window with so many records takes no more, which bounds the memory.
const RECORDS_MAX: usize = 20_000;

#[derive(Default)]
struct Merger {
    level: u8,
    /// The export's position. No sum joins calls from both its sides, which would export some twice or never.
    exported_ms: u64,
    sums: Vec<Sum>,
    /// The place of each flow's latest sum.
    latest: HashMap<Vec<u8>, usize>,
    addresses: HashMap<Bytes, Presence>,
}

/// The time in which an address has appeared without a silence.
#[derive(Default)]
struct Presence {
    from_wall_ms: u64,
    until_wall_ms: u64,
}

/// Makes one window of this level from the next ones, which come oldest first.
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
    /// No sum crosses a multiple of `length_ms`, so periods that end there count the same before and after the merge.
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
            // Only its exact time tells a masqueraded call from a neighbour's.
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

    /// Returns the end of the address's last silence.
    fn note(&mut self, address: &Bytes, sum: &Sum) -> u64 {
        let presence = self.addresses.entry(address.clone()).or_default();
        if sum.first_wall_ms >= presence.until_wall_ms + SILENCE_MS {
            presence.from_wall_ms = sum.first_wall_ms;
        }
        presence.until_wall_ms = presence.until_wall_ms.max(sum.lingers_until_ms());
        presence.from_wall_ms
    }
}
