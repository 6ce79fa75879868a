//! An in-memory index of the history's address changes, for address maps and forecasts. It needs
//! about four bytes per change.
//!
//! The index is built on demand, from the present backwards. Each query spends a short time on
//! extending it. It is never written to disk, and it costs nothing on a replica that gets no
//! queries or metrics scrapes.

use berth_domain::address::{AddressRange, Family, address, number};
use berth_domain::event::EventGroup;
use berth_domain::id::VSwitchId;
use berth_domain::row::{Change, Phase};
use berth_store::history::{HistoryReader, Order, Query};
use berthd_replica::failure::Failure;
use berthd_replica::history::{Reader, unreadable};
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

pub(crate) const HOUR_MS: u64 = 3_600_000;
/// The longest time that one query spends on extending the index.
const SLICE: Duration = Duration::from_millis(500);
/// The number of event groups that are read from the history at once. A segment of the index is
/// closed once it has this many.
const SEGMENT_GROUPS: usize = 4_096;

/// Identifies a subnet by its vSwitch and its IP family.
pub type Key = (VSwitchId, Family);

#[derive(Debug, Default)]
pub struct Index {
    /// The segments of the index, which cover consecutive revisions, oldest first.
    segments: VecDeque<Segment>,
    /// The revisions that the index covers: those after the first value, up to and including the
    /// second.
    covers: (u64, u64),
}

#[derive(Debug, Default)]
struct Segment {
    last: u64,
    groups: usize,
    subnets: BTreeMap<Key, Changes>,
}

/// The address changes of one subnet within one segment of the index.
#[derive(Debug, Default)]
struct Changes {
    /// The changes, each encoded as two varints:
    /// - The first holds the distance from the previous change's revision. Below that, one bit says
    ///   whether the address is used after the change, and four bits hold its state before the
    ///   change.
    /// - The second is the address XOR the previous change's address.
    packed: Vec<u8>,
    previous: (u64, u128),
    hours: Vec<Hour>,
    /// A cache of the hourly totals for specific address ranges. It is cleared whenever a change is
    /// added.
    hours_within: BTreeMap<Vec<AddressRange>, Vec<Hour>>,
}

/// Totals for a run of address changes within one hour: how many there were, and how they changed
/// the number of used addresses.
#[derive(Clone, Copy, Debug)]
struct Hour {
    since_1970: u64,
    changes: usize,
    net_growth: i64,
}

impl Index {
    /// Extends the index to the revisions after `after`, up to `until`. Returns false if `SLICE`
    /// ran out before that was done. Blocks the thread while it reads the history.
    pub(crate) fn extend_to(
        &mut self,
        store: &HistoryReader,
        after: u64,
        until: u64,
    ) -> Result<bool, Failure> {
        let begun = Instant::now();
        let floor = store.floor();
        while let Some(dropped) = self.segments.pop_front_if(|oldest| oldest.last < floor) {
            self.covers.0 = dropped.last;
        }
        if self.segments.is_empty() {
            self.covers = (until, until);
        }
        while self.covers.1 < until || self.covers.0 > after {
            if begun.elapsed() > SLICE {
                return Ok(false);
            }
            if self.covers.1 < until {
                self.forwards(store, until)?
            } else {
                self.backwards(store)?
            }
        }
        Ok(true)
    }

    /// Returns how many events [`Self::extend_to`] would still have to read for this range of
    /// revisions.
    pub(crate) fn missing(&self, after: u64, until: u64) -> u64 {
        if self.segments.is_empty() {
            return until.saturating_sub(after);
        }
        self.covers.0.saturating_sub(after) + until.saturating_sub(self.covers.1)
    }

    /// Returns the number of events that the index covers.
    pub fn groups(&self) -> usize {
        self.segments.iter().map(|segment| segment.groups).sum()
    }

    fn forwards(&mut self, store: &HistoryReader, until: u64) -> Result<(), Failure> {
        let groups = read(store, self.covers.1 + 1, until, Order::OldestFirst)?;
        let open = self
            .segments
            .pop_back_if(|newest| newest.groups < SEGMENT_GROUPS);
        self.segments
            .push_back(open.unwrap_or_default().with(&groups));
        self.covers.1 = groups.last().map_or(until, |group| group.revision.0);
        Ok(())
    }

    fn backwards(&mut self, store: &HistoryReader) -> Result<(), Failure> {
        let mut groups = read(store, 1, self.covers.0, Order::NewestFirst)?;
        groups.reverse();
        self.segments.push_front(Segment::default().with(&groups));
        self.covers.0 = groups.first().map_or(0, |group| group.revision.0 - 1);
        Ok(())
    }

    /// Calls `visit` for each address change in a subnet after revision `after`, oldest first. It
    /// gets the address and its [`state`] before the change.
    pub(crate) fn changes_after(&self, key: Key, after: u64, mut visit: impl FnMut(u128, u8)) {
        let later = self.segments.iter().filter(|segment| segment.last > after);
        for changes in later.filter_map(|segment| segment.subnets.get(&key)) {
            for (_, address, before, _) in changes.unpacked().filter(|change| change.0 > after) {
                visit(address, before);
            }
        }
    }

    /// Returns the net change in used addresses for each hour from `first_hour` to `last_hour`,
    /// counted from the Unix epoch. Only `ranges` are counted, or the whole subnet if that is
    /// empty.
    pub(crate) fn growth(
        &mut self,
        key: Key,
        ranges: &[AddressRange],
        first_hour: u64,
        last_hour: u64,
    ) -> Vec<f64> {
        let mut hours = vec![0.0; (last_hour + 1).saturating_sub(first_hour) as usize];
        let all = self
            .segments
            .iter_mut()
            .filter_map(|segment| segment.subnets.get_mut(&key));
        for hour in all.flat_map(|changes| changes.within(ranges)) {
            if (first_hour..=last_hour).contains(&hour.since_1970) {
                hours[(hour.since_1970 - first_hour) as usize] += hour.net_growth as f64;
            }
        }
        hours
    }
}

fn read(
    store: &HistoryReader,
    first_revision: u64,
    last_revision: u64,
    order: Order,
) -> Result<Vec<EventGroup>, Failure> {
    let query = Query {
        first_revision,
        last_revision,
        order,
        limit: SEGMENT_GROUPS,
        ..Query::default()
    };
    let records = store.range(&query).map_err(unreadable)?.records;
    records
        .iter()
        .map(|record| Reader::decode_group_body(record.revision, &record.body))
        .collect()
}

impl Segment {
    fn with(mut self, groups: &[EventGroup]) -> Self {
        for group in groups {
            self.last = group.revision.0;
            for change in &group.changes {
                if let Change::Address {
                    vswitch,
                    address,
                    before,
                    after,
                } = change
                {
                    let key = (*vswitch, Family::of(address.to_canonical()));
                    let states = [before, after].map(|side| state(Phase::of(side.as_ref())));
                    self.subnets
                        .entry(key)
                        .or_default()
                        .add(group, number(*address), states);
                }
            }
        }
        self.groups += groups.len();
        self.subnets
            .values_mut()
            .for_each(|changes| changes.packed.shrink_to_fit());
        self
    }
}

impl Changes {
    fn add(&mut self, group: &EventGroup, address: u128, [before, after]: [u8; 2]) {
        let previous = std::mem::replace(&mut self.previous, (group.revision.0, address));
        put(
            &mut self.packed,
            u128::from(group.revision.0 - previous.0) << 5
                | u128::from(is_used(after)) << 4
                | u128::from(before),
        );
        put(&mut self.packed, address ^ previous.1);
        let since_1970 = group.wall_time_ms / HOUR_MS;
        let open = self.hours.pop_if(|last| last.since_1970 == since_1970);
        let (changes, sum) = open.map_or((0, 0), |hour| (hour.changes, hour.net_growth));
        self.hours.push(Hour {
            since_1970,
            changes: changes + 1,
            net_growth: sum + i64::from(is_used(after)) - i64::from(is_used(before)),
        });
        self.hours_within.clear();
    }

    /// Decodes the changes as `(revision, address, state before, change in used addresses)`, oldest
    /// first.
    fn unpacked(&self) -> impl Iterator<Item = (u64, u128, u8, i64)> {
        let mut bytes = self.packed.iter();
        let mut revision = 0;
        let mut address = 0;
        std::iter::from_fn(move || {
            let head = take(&mut bytes)?;
            revision += (head >> 5) as u64;
            address ^= take(&mut bytes)?;
            let before = head as u8 & 15;
            let growth = i64::from(head & 16 != 0) - i64::from(is_used(before));
            Some((revision, address, before, growth))
        })
    }

    /// Returns the hourly totals for these address ranges, or for the whole subnet if `ranges` is
    /// empty.
    fn within(&mut self, ranges: &[AddressRange]) -> &[Hour] {
        if !ranges.is_empty() && !self.hours_within.contains_key(ranges) {
            self.hours_within
                .insert(ranges.to_vec(), self.recount(ranges));
        }
        self.hours_within.get(ranges).unwrap_or(&self.hours)
    }

    fn recount(&self, ranges: &[AddressRange]) -> Vec<Hour> {
        let is_inside = |at| ranges.iter().any(|range| range.contains(address(at)));
        let mut growth = self
            .unpacked()
            .map(|(_, at, _, growth)| growth * i64::from(is_inside(at)));
        let recounted = self.hours.iter().map(|hour| Hour {
            net_growth: growth.by_ref().take(hour.changes).sum(),
            ..*hour
        });
        recounted.collect()
    }
}

fn is_used(side: u8) -> bool {
    side != state(Phase::Free)
}

/// Returns the number that the API uses for an address state.
pub(crate) fn state(phase: Phase) -> u8 {
    use berth_proto::v1::AddressState as Wire;
    (match phase {
        Phase::NeverUsed | Phase::Free => Wire::Free,
        Phase::Reserved => Wire::Reserved,
        Phase::Idle => Wire::Idle,
        Phase::Bound => Wire::Bound,
        Phase::Cooling => Wire::Cooling,
        Phase::Releasing => Wire::Releasing,
        Phase::Held => Wire::Held,
        Phase::Disputed => Wire::Disputed,
        Phase::Quarantined => Wire::Quarantined,
        Phase::Foreign => Wire::Foreign,
        Phase::Excluded => Wire::Excluded,
    }) as u8
}

fn put(bytes: &mut Vec<u8>, mut value: u128) {
    while value > 0x7f {
        bytes.push(value as u8 | 0x80);
        value >>= 7;
    }
    bytes.push(value as u8);
}

fn take(bytes: &mut std::slice::Iter<'_, u8>) -> Option<u128> {
    let mut value = 0;
    for (place, byte) in bytes.enumerate() {
        value |= u128::from(byte & 0x7f) << (7 * place);
        if *byte <= 0x7f {
            return Some(value);
        }
    }
    None
}
