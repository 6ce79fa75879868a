//! Adds up flow records. Also combines gaps, which are the periods for which records are missing.
//! Both searching and merging use this module. It does no I/O.

use berth_proto::flow_gap::CLOCKS_DIFFER_MS;
use berth_proto::v1::{FlowGap, FlowGapCause, FlowRecord, FlowWindow};

/// When flow records are merged, time is divided into slots of this length. A merged record does
/// not extend past the end of its slot.
pub const GRID_MS: u64 = 300_000;
/// How far a merged record may reach back into the previous time slot (see `GRID_MS`). That happens
/// if the first of its original records spanned the boundary between the two slots.
const OVERHANG_MS: u64 = 45_000;
/// The maximum number of gaps in a list. Beyond it, a new gap is merged into the last one with the
/// same cause.
const GAPS_MAX: usize = 200;

/// The sum of one or more records of a flow. Unlike a stored record, it has absolute times instead
/// of times relative to its window.
#[derive(Clone)]
pub struct Sum {
    pub record: FlowRecord,
    pub first_wall_ms: u64,
    pub last_wall_ms: u64,
}

impl Sum {
    pub fn new(record: FlowRecord, until_wall_ms: u64) -> Self {
        let last_wall_ms = until_wall_ms.saturating_sub(record.age_ms);
        Self {
            first_wall_ms: last_wall_ms.saturating_sub(record.span_ms),
            last_wall_ms,
            record,
        }
    }

    pub fn lingers_until_ms(&self) -> u64 {
        self.last_wall_ms + self.record.linger_ms
    }

    /// Returns a key that identifies the flow, extended by the caller's `group` bytes. It is a
    /// single byte string, because that hashes much faster than many separate fields.
    pub fn key(&self, group: &[u8]) -> Vec<u8> {
        let record = &self.record;
        let [low, high, ..] = record.port.to_le_bytes();
        let mut key = Vec::with_capacity(64);
        key.extend_from_slice(&[low, high, record.stage as u8, record.source.len() as u8]);
        key.extend_from_slice(&record.source);
        key.extend_from_slice(&record.destination);
        key.extend_from_slice(record.protocol.as_bytes());
        key.extend_from_slice(&record.seen_as);
        key.extend_from_slice(group);
        key
    }

    /// Returns how many of this record's connections count as made before `wall_ms`.
    ///
    /// The exact times are not stored. For a merged record, we assume that the connections are
    /// spread evenly over its time range. For any other record, they all count as made at its end.
    /// See `FlowSelector`.
    pub fn calls_before(&self, wall_ms: u64) -> u64 {
        let calls = self.record.calls;
        if wall_ms > self.last_wall_ms {
            return calls;
        }
        let mark_ms = self.first_wall_ms.next_multiple_of(GRID_MS);
        let overhangs = mark_ms <= self.last_wall_ms.min(self.first_wall_ms + OVERHANG_MS);
        let first_ms = if overhangs {
            mark_ms
        } else {
            self.first_wall_ms
        };
        if !self.record.is_coarse || calls == 0 || wall_ms <= first_ms {
            return 0;
        }
        1 + (calls - 1).saturating_mul(wall_ms - 1 - first_ms) / (self.last_wall_ms - first_ms)
    }

    /// Merges another sum into this one, counting only `calls` of its connections.
    pub fn add(&mut self, other: &Self, calls: u64) {
        let lingers_until_ms = self.lingers_until_ms().max(other.lingers_until_ms());
        self.first_wall_ms = self.first_wall_ms.min(other.first_wall_ms);
        self.last_wall_ms = self.last_wall_ms.max(other.last_wall_ms);
        self.record.linger_ms = lingers_until_ms - self.last_wall_ms;
        self.record.calls += calls;
        self.record.open = self.record.open.max(other.record.open);
        self.record.is_coarse |= other.record.is_coarse;
    }

    pub fn into_record(self, until_wall_ms: u64) -> FlowRecord {
        FlowRecord {
            age_ms: until_wall_ms.saturating_sub(self.last_wall_ms),
            span_ms: self.last_wall_ms - self.first_wall_ms,
            ..self.record
        }
    }
}

pub fn gap(cause: FlowGapCause, from_wall_ms: u64, until_wall_ms: u64, missed: u64) -> FlowGap {
    FlowGap {
        cause: cause.into(),
        from_wall_ms,
        until_wall_ms,
        missed,
        ..FlowGap::default()
    }
}

/// Returns how far the window's timestamps may be wrong, which is the offset between the node's
/// clock and the leader's. Returns 0 if the offset is too large to allow for, because the window is
/// then reported as a gap in the records instead.
pub fn slack_ms(window: &FlowWindow) -> u64 {
    let offset_ms = window.clock_offset_ms.unsigned_abs();
    if offset_ms > CLOCKS_DIFFER_MS {
        0
    } else {
        offset_ms
    }
}

pub fn gaps_of(window: &FlowWindow) -> Vec<FlowGap> {
    let is_skewed = window.clock_offset_ms.unsigned_abs() > CLOCKS_DIFFER_MS;
    let mut gaps = window.gaps.clone();
    for (cause, applies, missed) in [
        (FlowGapCause::NotRecorded, window.is_incomplete, 0),
        (
            FlowGapCause::OpenUnknown,
            !window.knows_open && !window.is_incomplete,
            0,
        ),
        (FlowGapCause::Clock, is_skewed, 0),
        (FlowGapCause::Full, window.missed > 0, window.missed),
        (
            FlowGapCause::DenialsFull,
            window.missed_denials > 0,
            window.missed_denials,
        ),
    ] {
        gaps.extend(applies.then(|| gap(cause, window.from_wall_ms, window.until_wall_ms, missed)));
    }
    gaps
}

/// Adds a gap (a period with missing flow records) to the list. If it touches the last gap with the
/// same cause, the two are merged. Gaps caused by a truncated answer are always merged into one.
pub fn add_gap(gaps: &mut Vec<FlowGap>, new: FlowGap) {
    let must_join = gaps.len() >= GAPS_MAX || new.cause() == FlowGapCause::Cut;
    let touches = |old: &FlowGap| {
        old.from_wall_ms <= new.until_wall_ms && new.from_wall_ms <= old.until_wall_ms
    };
    match gaps.iter_mut().rfind(|old| old.cause() == new.cause()) {
        Some(old) if must_join || touches(old) => {
            old.from_wall_ms = old.from_wall_ms.min(new.from_wall_ms);
            old.until_wall_ms = old.until_wall_ms.max(new.until_wall_ms);
            old.missed += new.missed;
        }
        _ => gaps.push(new),
    }
}
