//! Finds the periods of time for which the history is missing or unreliable.

use super::Period;
use crate::failure::Failure;
use crate::history::{Reader, unreadable};
use berth_store::history::{HistoryReader, Order, Query};

/// A period of time for which the history is missing or unreliable, and the cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The start of the period, in milliseconds since 1970. 0 means that it includes all earlier
    /// time.
    pub from_wall_ms: u64,
    pub until_wall_ms: u64,
    pub cause: GapCause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GapCause {
    Creation,
    Retention,
    Recovery,
    /// The events from revision `first` to `last` were recorded with a clock that may have been
    /// wrong by `error_ms`.
    Clock {
        first: u64,
        last: u64,
        error_ms: u64,
    },
}

/// Returns the time of the oldest event in the history, or 0 if the history is empty.
pub(super) fn oldest_wall_ms(store: &HistoryReader) -> Result<u64, Failure> {
    let oldest = Query {
        order: Order::OldestFirst,
        limit: 1,
        ..Query::default()
    };
    let records = store.range(&oldest).map_err(unreadable)?.records;
    Ok(records.first().map_or(0, |record| record.wall_ms))
}

/// Returns the periods of missing or unreliable history that overlap `period`.
pub(super) fn gaps(reader: &Reader, period: Period) -> Result<Vec<Gap>, Failure> {
    let store = &reader.store;
    let mut gaps = Vec::new();
    let oldest_wall_ms = oldest_wall_ms(store)?;
    let before_all = |cause| Gap {
        from_wall_ms: 0,
        until_wall_ms: oldest_wall_ms,
        cause,
    };
    if store.floor() > 1 {
        gaps.push(before_all(GapCause::Retention));
    } else if period.from_wall_ms > 0 || period.until_wall_ms < oldest_wall_ms {
        gaps.push(before_all(GapCause::Creation));
    }
    for void in store.voids() {
        let before = store.record(void.first - 1).map_err(unreadable)?;
        let after = store.record(void.last + 1).map_err(unreadable)?;
        gaps.extend(before.zip(after).map(|(before, after)| Gap {
            from_wall_ms: before.wall_ms,
            until_wall_ms: after.wall_ms,
            cause: GapCause::Recovery,
        }));
    }
    gaps.retain(|gap| {
        gap.from_wall_ms <= period.until_wall_ms && gap.until_wall_ms > period.from_wall_ms
    });
    let corrections = reader.read_corrections()?;
    gaps.extend(corrections.during(period).map(|correction| Gap {
        from_wall_ms: correction.uncertain_period.from_wall_ms,
        until_wall_ms: correction.uncertain_period.until_wall_ms,
        cause: GapCause::Clock {
            first: correction.revisions.start,
            last: correction.revisions.end - 1,
            error_ms: correction.error_ms,
        },
    }));
    Ok(gaps)
}
