//! Sums up the records that a query selects, and finds the times that the windows do not cover. Pure.

use std::collections::HashMap;
use std::net::IpAddr;

use berth_address::{AddressRange, from_octets, merge};
use berth_proto::v1::{FlowAnswer, FlowGap, FlowQuery, FlowRecord, FlowSelector, FlowWindow};

/// Further gaps widen the oldest one.
const GAPS_MAX: usize = 200;
/// Denials are read at other moments than calls, so a record may be this much older than its window.
const LATE_MS: u64 = 5_000;

pub struct Search<'a> {
    query: &'a FlowQuery,
    selectors: Vec<Selector<'a>>,
    /// When each address got or lost a holder, in order.
    changes: HashMap<&'a [u8], Vec<u64>>,
    /// The period of the windows that may have a selected record.
    pub from_wall_ms: u64,
    pub until_wall_ms: u64,
    /// The end of the selected periods, or the present.
    needed_until_ms: u64,
    sums: HashMap<SumKey, Sum>,
    /// The newest first.
    gaps: Vec<FlowGap>,
    /// The calls beyond the query's limit.
    cut: Option<FlowGap>,
}

struct Selector<'a> {
    place: u32,
    wanted: &'a FlowSelector,
    /// The selector's address ranges, sorted and disjoint.
    ends: Vec<AddressRange>,
}

#[derive(PartialEq, Eq, Hash)]
struct SumKey {
    /// The record without its count and times.
    record: FlowRecord,
    /// How often the source and the destination had changed hands.
    holders: [usize; 2],
}

struct Sum {
    calls: u64,
    first_wall_ms: u64,
    last_wall_ms: u64,
}

impl<'a> Search<'a> {
    pub fn new(query: &'a FlowQuery, now_wall_ms: u64) -> Self {
        let mut changes: HashMap<&[u8], Vec<u64>> = HashMap::new();
        for change in &query.changes {
            changes
                .entry(&change.address)
                .or_default()
                .push(change.wall_ms);
        }
        changes
            .values_mut()
            .for_each(|moments| moments.sort_unstable());
        let selectors = query.selectors.iter();
        let until_ms = selectors
            .clone()
            .map(|one| one.until_wall_ms)
            .max()
            .unwrap_or(0);
        Self {
            query,
            selectors: selectors
                .clone()
                .zip(0..)
                .map(|(wanted, place)| Selector::new(wanted, place))
                .collect(),
            changes,
            from_wall_ms: selectors.map(|one| one.from_wall_ms).min().unwrap_or(0),
            until_wall_ms: until_ms.saturating_add(LATE_MS),
            needed_until_ms: until_ms.min(now_wall_ms),
            sums: HashMap::new(),
            gaps: Vec::new(),
            cut: None,
        }
    }

    /// `windows`: the newest first. The answer lacks its node's name.
    pub fn run(
        mut self,
        windows: impl Iterator<Item = FlowWindow>,
        now_wall_ms: impl FnOnce() -> u64,
    ) -> FlowAnswer {
        let mut covered_from_ms = self.needed_until_ms;
        for window in windows {
            if window.from_wall_ms > self.until_wall_ms || window.until_wall_ms < self.from_wall_ms
            {
                continue;
            }
            self.add_records(&window);
            if window.is_incomplete {
                continue;
            }
            if window.until_wall_ms < covered_from_ms {
                self.add_gap(gap(
                    "not_recorded",
                    window.until_wall_ms,
                    covered_from_ms,
                    0,
                ));
            }
            covered_from_ms = covered_from_ms.min(window.from_wall_ms);
            for (cause, missed) in [
                ("full", window.missed),
                ("denials_full", window.missed_denials),
            ] {
                if missed > 0 && window.from_wall_ms <= self.needed_until_ms {
                    self.add_gap(gap(
                        cause,
                        window.from_wall_ms,
                        window.until_wall_ms,
                        missed,
                    ));
                }
            }
        }
        if self.from_wall_ms < covered_from_ms {
            self.add_gap(gap("not_recorded", self.from_wall_ms, covered_from_ms, 0));
        }
        self.into_answer(now_wall_ms())
    }

    fn add_records(&mut self, window: &FlowWindow) {
        let earliest_ms = window.from_wall_ms.saturating_sub(LATE_MS);
        let selectors = self.selectors.iter();
        let selectors =
            Vec::from_iter(selectors.filter(|one| one.overlaps(earliest_ms, window.until_wall_ms)));
        for record in &window.records {
            let last_wall_ms = window.until_wall_ms.saturating_sub(record.age_ms);
            let first_wall_ms = last_wall_ms.saturating_sub(record.span_ms);
            for selector in &selectors {
                if !selector.overlaps(first_wall_ms, last_wall_ms) || !selector.admits(record) {
                    continue;
                }
                let key = SumKey {
                    record: FlowRecord {
                        calls: 0,
                        age_ms: 0,
                        span_ms: 0,
                        selector: selector.place,
                        ..record.clone()
                    },
                    holders: [&record.source, &record.destination].map(|address| {
                        let moments = self.changes.get(address.as_ref());
                        moments.map_or(0, |moments| {
                            moments.partition_point(|moment| *moment <= last_wall_ms)
                        })
                    }),
                };
                if let Some(sum) = self.sums.get_mut(&key) {
                    sum.calls += record.calls;
                    sum.first_wall_ms = sum.first_wall_ms.min(first_wall_ms);
                    sum.last_wall_ms = sum.last_wall_ms.max(last_wall_ms);
                } else if self.sums.len() < self.query.limit as usize {
                    let calls = record.calls;
                    self.sums.insert(
                        key,
                        Sum {
                            calls,
                            first_wall_ms,
                            last_wall_ms,
                        },
                    );
                } else {
                    let lost = gap("cut", first_wall_ms, last_wall_ms, record.calls);
                    match &mut self.cut {
                        Some(cut) => widen(cut, &lost),
                        None => self.cut = Some(lost),
                    }
                }
            }
        }
    }

    /// Joins the gap with the last one of its cause, if they touch.
    fn add_gap(&mut self, earlier: FlowGap) {
        let is_full = self.gaps.len() >= GAPS_MAX;
        match self
            .gaps
            .iter_mut()
            .rfind(|later| later.cause == earlier.cause)
        {
            Some(later) if is_full || later.from_wall_ms <= earlier.until_wall_ms => {
                widen(later, &earlier)
            }
            _ => self.gaps.push(earlier),
        }
    }

    fn into_answer(self, now_wall_ms: u64) -> FlowAnswer {
        let records = self.sums.into_iter().map(|(key, sum)| FlowRecord {
            calls: sum.calls,
            age_ms: now_wall_ms.saturating_sub(sum.last_wall_ms),
            span_ms: sum.last_wall_ms - sum.first_wall_ms,
            ..key.record
        });
        FlowAnswer {
            node: String::new(),
            id: self.query.id,
            now_wall_ms,
            records: records.collect(),
            gaps: self.gaps.into_iter().chain(self.cut).collect(),
        }
    }
}

impl<'a> Selector<'a> {
    fn new(wanted: &'a FlowSelector, place: u32) -> Self {
        let ends = wanted.ends.iter().filter_map(|span| {
            Some(AddressRange {
                first: from_octets(&span.first)?,
                last: from_octets(&span.last)?,
            })
        });
        Self {
            place,
            wanted,
            ends: merge(ends.collect()),
        }
    }

    fn overlaps(&self, from_wall_ms: u64, until_wall_ms: u64) -> bool {
        self.wanted.from_wall_ms <= until_wall_ms && from_wall_ms <= self.wanted.until_wall_ms
    }

    fn admits(&self, record: &FlowRecord) -> bool {
        let FlowSelector {
            seen_as,
            destinations,
            ports,
            ..
        } = self.wanted;
        let visible = if record.seen_as.is_empty() {
            &record.source
        } else {
            &record.seen_as
        };
        let mut ends = [&record.source, &record.destination]
            .into_iter()
            .filter_map(|end| from_octets(end));
        (ports.is_empty() || ports.contains(&record.port))
            && (destinations.is_empty() || destinations.contains(&record.destination))
            && (seen_as.is_empty() || seen_as.contains(visible))
            && (self.ends.is_empty() || ends.any(|end| self.has_end(end)))
    }

    fn has_end(&self, address: IpAddr) -> bool {
        let place = self.ends.partition_point(|range| range.last < address);
        self.ends
            .get(place)
            .is_some_and(|range| range.contains(address))
    }
}

fn gap(cause: &str, from_wall_ms: u64, until_wall_ms: u64, missed: u64) -> FlowGap {
    FlowGap {
        cause: cause.into(),
        from_wall_ms,
        until_wall_ms,
        missed,
        ..FlowGap::default()
    }
}

fn widen(gap: &mut FlowGap, other: &FlowGap) {
    gap.from_wall_ms = gap.from_wall_ms.min(other.from_wall_ms);
    gap.until_wall_ms = gap.until_wall_ms.max(other.until_wall_ms);
    gap.missed += other.missed;
}
