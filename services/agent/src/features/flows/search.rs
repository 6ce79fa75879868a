//! Aggregates the flow records that match a query, and finds the periods for which no records
//! exist. This module does no I/O.

use std::collections::HashMap;
use std::net::IpAddr;

use berth_address::{AddressRange, from_octets, merge};
use berth_proto::flow_gap::CLOCKS_DIFFER_MS;
use berth_proto::v1::{
    FlowAnswer, FlowGap, FlowGapCause, FlowQuery, FlowRecord, FlowSelector, FlowStage, FlowWindow,
};

use super::sum::{Sum, add_gap, gap, gaps_of, slack_ms};

/// How much older a flow record can be than the window (batch of records) in which it is stored.
/// Records can be late because NetworkPolicy denials are read on a different schedule from other
/// flows.
pub const LATE_MS: u64 = 5_000;

pub struct Search<'a> {
    query: &'a FlowQuery,
    selectors: Vec<Selector<'a>>,
    /// Maps each address to the sorted times at which it was assigned to a pod or released.
    changes: HashMap<&'a [u8], Vec<u64>>,
    /// The start of the time range to search. Only records stored between this time and
    /// `until_wall_ms` can match the query.
    pub from_wall_ms: u64,
    pub until_wall_ms: u64,
    /// The time up to which the query needs records: the end of its last period, or now if that is
    /// earlier.
    pub needed_until_ms: u64,
    /// The most by which a record's time range is widened, to allow for an inaccurate clock. This
    /// is non-zero only when we search for the pods behind a masqueraded address. A slightly wrong
    /// clock must not exclude the right pod there.
    pub slack_max_ms: u64,
    sums: HashMap<Vec<u8>, Sum>,
    /// The periods for which records are missing or incomplete, newest first.
    gaps: Vec<FlowGap>,
}

struct Selector<'a> {
    place: u32,
    wanted: &'a FlowSelector,
    /// A flow matches only if its source or destination is in one of these address ranges. They are
    /// sorted and disjoint. An empty list matches any address.
    ends: Vec<AddressRange>,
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
            .map(|selector| selector.until_wall_ms)
            .max()
            .unwrap_or(0);
        let seeks_callers = selectors
            .clone()
            .any(|selector| !selector.seen_as.is_empty());
        Self {
            query,
            slack_max_ms: if seeks_callers { CLOCKS_DIFFER_MS } else { 0 },
            selectors: selectors
                .clone()
                .zip(0..)
                .map(|(wanted, place)| Selector::new(wanted, place))
                .collect(),
            changes,
            from_wall_ms: selectors
                .map(|selector| selector.from_wall_ms)
                .min()
                .unwrap_or(0),
            until_wall_ms: until_ms.saturating_add(LATE_MS),
            needed_until_ms: until_ms.min(now_wall_ms),
            sums: HashMap::new(),
            gaps: Vec::new(),
        }
    }

    /// Runs the search over `windows`, which must come newest first. The caller must fill in the
    /// node's name in the answer.
    pub fn run(
        mut self,
        windows: impl Iterator<Item = FlowWindow>,
        is_overdue: impl Fn() -> bool,
        now_wall_ms: impl FnOnce() -> u64,
    ) -> FlowAnswer {
        let mut covered_from_ms = self.needed_until_ms;
        let mut cause_of_rest = FlowGapCause::NotRecorded;
        for window in windows {
            if is_overdue() {
                cause_of_rest = FlowGapCause::Timeout;
                break;
            }
            if window.until_wall_ms < covered_from_ms {
                self.add_gap(gap(
                    FlowGapCause::NotRecorded,
                    window.until_wall_ms,
                    covered_from_ms,
                    0,
                ));
            }
            covered_from_ms = covered_from_ms.min(window.from_wall_ms);
            for gap in gaps_of(&window).into_iter().rev() {
                self.add_gap(gap);
            }
            self.add_records(window);
        }
        if self.from_wall_ms < covered_from_ms || cause_of_rest == FlowGapCause::Timeout {
            let until_ms = covered_from_ms.max(self.from_wall_ms);
            self.add_gap(gap(cause_of_rest, self.from_wall_ms, until_ms, 0));
        }
        let now_wall_ms = now_wall_ms();
        FlowAnswer {
            id: self.query.id,
            now_wall_ms,
            records: self
                .sums
                .into_values()
                .map(|sum| sum.into_record(now_wall_ms))
                .collect(),
            gaps: self.gaps,
            knows_open: true,
            ..FlowAnswer::default()
        }
    }

    fn add_records(&mut self, window: FlowWindow) {
        let slack_ms = slack_ms(&window).min(self.slack_max_ms);
        let earliest_ms = window.from_wall_ms.saturating_sub(LATE_MS);
        let selectors = self.selectors.iter();
        let selectors =
            Vec::from_iter(selectors.filter(|selector| {
                selector.overlaps(earliest_ms, window.until_wall_ms + slack_ms)
            }));
        for record in window.records {
            let mut new = Sum::new(record, window.until_wall_ms + slack_ms);
            new.first_wall_ms = new.first_wall_ms.saturating_sub(2 * slack_ms);
            for selector in &selectors {
                if !selector.meets(&new) || !selector.admits(&new.record) {
                    continue;
                }
                let wanted = selector.wanted;
                let calls = new
                    .calls_before(wanted.until_wall_ms.saturating_add(1))
                    .saturating_sub(new.calls_before(wanted.from_wall_ms));
                let mut key = self.key(&new, selector.place);
                // Some records only show that a connection was still open. Add those up separately,
                // so that they do not extend the time range reported for new connections.
                key.push((new.record.calls == 0 && new.record.open > 0).into());
                if let Some(sum) = self.sums.get_mut(&key) {
                    sum.add(&new, calls);
                } else if self.sums.len() < self.query.limit as usize {
                    let mut sum = new.clone();
                    sum.record.calls = calls;
                    sum.record.selector = selector.place;
                    self.sums.insert(key, sum);
                } else {
                    add_gap(
                        &mut self.gaps,
                        gap(
                            FlowGapCause::Cut,
                            new.first_wall_ms,
                            new.lingers_until_ms(),
                            calls,
                        ),
                    );
                }
            }
        }
    }

    /// Returns the key under which a record is added up with others.
    ///
    /// An address may have belonged to several pods over time, and their flows must stay separate.
    /// So the key includes how many times each address had changed its owner, both at the record's
    /// start and at its end.
    fn key(&self, sum: &Sum, selector: u32) -> Vec<u8> {
        let mut key = sum.key(&selector.to_le_bytes());
        if self.changes.is_empty() {
            return key;
        }
        for address in [&sum.record.source, &sum.record.destination] {
            if let Some(moments) = self.changes.get(address.as_ref()) {
                for wall_ms in [sum.first_wall_ms, sum.last_wall_ms] {
                    let count = moments.partition_point(|moment| *moment <= wall_ms);
                    key.extend_from_slice(&count.to_le_bytes());
                }
            }
        }
        key
    }

    /// Adds a gap in the records to the answer, clipped to the queried period.
    fn add_gap(&mut self, mut gap: FlowGap) {
        gap.from_wall_ms = gap.from_wall_ms.max(self.from_wall_ms);
        gap.until_wall_ms = gap.until_wall_ms.min(self.needed_until_ms);
        if gap.from_wall_ms <= gap.until_wall_ms {
            add_gap(&mut self.gaps, gap);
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

    fn meets(&self, sum: &Sum) -> bool {
        if self.wanted.with_lingering {
            return self.overlaps(sum.first_wall_ms, sum.lingers_until_ms());
        }
        (sum.record.calls > 0 || sum.record.open > 0)
            && self.overlaps(sum.first_wall_ms, sum.last_wall_ms)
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
        let mut ends = [&record.source, &record.destination, &record.seen_as]
            .into_iter()
            .filter_map(|end| from_octets(end));
        (ports.is_empty() || ports.contains(&record.port))
            && (!self.wanted.denied
                || matches!(record.stage(), FlowStage::Denied | FlowStage::Audited))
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
