//! Finds the floods in flow records, so that their records are dropped before anybody else's. A
//! flood is a large number of different flows from one address, as in a port scan, or to one
//! address. This module does no I/O.

use std::collections::{HashMap, HashSet};

use berth_proto::v1::{FlowGapCause, FlowRecord, FlowWindow};
use prost::bytes::Bytes;

use super::sum::{add_gap, gap};

/// The number of different flows in one window from which they count as a flood. An address keeps
/// its records in other windows, where it may have belonged to another pod.
const FLOWS_MIN: u64 = 256;

/// The address that is responsible for a flow record.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Flood {
    From(Bytes),
    To(Bytes),
}

/// The number of different flows from and to each address in one window.
#[derive(Default)]
struct Tally {
    flows_by_source: HashMap<Bytes, u64>,
    callers_by_destination: HashMap<Bytes, u64>,
}

impl Tally {
    fn new(records: &[FlowRecord]) -> Self {
        let mut tally = Self::default();
        let mut pairs = HashSet::new();
        for record in distinct(records) {
            let source = record.source.clone();
            *tally.flows_by_source.entry(source).or_default() += 1;
            if pairs.insert((&record.source, &record.destination)) {
                let destination = record.destination.clone();
                *tally.callers_by_destination.entry(destination).or_default() += 1;
            }
        }
        tally
    }

    /// Returns the busier end of a record, with the number of its flows or callers. A destination
    /// counts only its callers, so that a scan of its ports is attributed to the scanner.
    fn busier_end(&self, record: &FlowRecord) -> (Flood, u64) {
        let flows = self.flows_by_source[&record.source];
        let callers = self.callers_by_destination[&record.destination];
        if flows >= callers {
            (Flood::From(record.source.clone()), flows)
        } else {
            (Flood::To(record.destination.clone()), callers)
        }
    }

    fn flood_of(&self, record: &FlowRecord) -> Option<Flood> {
        let (end, flows) = self.busier_end(record);
        (flows >= FLOWS_MIN).then_some(end)
    }
}

/// Returns one record for each flow. Repeated calls are no flood, because merging shrinks them.
fn distinct(records: &[FlowRecord]) -> impl Iterator<Item = &FlowRecord> {
    let mut seen = HashSet::new();
    let records = records.iter();
    records.filter(move |record| seen.insert((&record.source, &record.destination, record.port)))
}

/// Returns the floods in these windows, each with its number of flows.
pub fn count(windows: impl Iterator<Item = FlowWindow>) -> HashMap<Flood, u64> {
    let mut floods = HashMap::new();
    for window in windows {
        let tally = Tally::new(&window.records);
        for flood in distinct(&window.records).filter_map(|record| tally.flood_of(record)) {
            *floods.entry(flood).or_default() += 1;
        }
    }
    floods
}

/// Shortens a window to `records_max` records, and drops those of the busiest addresses first.
pub fn truncate(window: &mut FlowWindow, records_max: usize) {
    if window.records.len() <= records_max {
        return;
    }
    let tally = Tally::new(&window.records);
    let records = &mut window.records;
    records.sort_by_cached_key(|record| tally.busier_end(record).1);
    let dropped = records.drain(records_max..);
    window.missed += dropped.map(|record| record.calls).sum::<u64>();
    window.knows_open = false;
}

impl Flood {
    /// Drops this flood's records from the window, and records the loss as a gap.
    pub fn drop_from(&self, window: &mut FlowWindow) {
        let tally = Tally::new(&window.records);
        let is_flood = |record: &mut FlowRecord| tally.flood_of(record).as_ref() == Some(self);
        let dropped = window.records.extract_if(.., is_flood);
        if let Some(calls) = dropped
            .map(|record| record.calls)
            .reduce(|sum, calls| sum + calls)
        {
            let lost = gap(
                FlowGapCause::Full,
                window.from_wall_ms,
                window.until_wall_ms,
                calls,
            );
            add_gap(&mut window.gaps, lost);
        }
    }
}
