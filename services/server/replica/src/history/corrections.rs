//! Estimates the true times of history events that were recorded while a clock was wrong. The
//! stored events keep their times, and queries apply these estimates. This module does no IO.

use super::holdings::Period;
use berth_domain::CLOCKS_DIFFER_MS;
use berth_domain::id::Revision;
use berth_domain::row::ClockStep;
use std::ops::Range;

/// If a clock is changed after running for less than this (ten minutes), it was probably wrong from
/// the start, as it often is right after a boot.
const LIKELY_WRONG_MS: u64 = 600_000;
/// If a clock jumps after running for at least this long (a day), its earlier times are trusted. A
/// forward jump is then taken to be a pause of the machine.
const SURELY_RIGHT_MS: u64 = 86_400_000;

/// The corrections for all known clock errors in the history. After they are applied, the likely
/// times never decrease from one revision to the next.
#[derive(Clone, Debug, Default)]
pub struct Corrections(pub(super) Vec<Correction>);

/// A range of history events that were recorded with a clock that was, or may have been, wrong.
#[derive(Clone, Debug)]
pub struct Correction {
    /// The revisions of the events whose times are in doubt.
    pub revisions: Range<u64>,
    /// The period during which it is uncertain which of these events had already happened.
    pub doubt: Period,
    /// How far the clock that dated these events differs from the clock that dated the other
    /// events.
    pub error_ms: u64,
    pub(super) rule: Rule,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Rule {
    /// The leader observed its clock jump by `by_ms` after these events. If `is_likely` is true,
    /// the old clock was probably wrong, and the events' times are shifted by that amount.
    Shift { by_ms: i64, is_likely: bool },
    /// The events have earlier timestamps than events that preceded them. They really happened
    /// within this period.
    After(Period),
    /// The events have later timestamps than events that followed them. They really happened within
    /// this period.
    Before(Period),
}

/// The likely, earliest and latest time at which an event happened, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Estimate {
    pub likely_ms: u64,
    pub earliest_ms: u64,
    pub latest_ms: u64,
}

impl Corrections {
    /// Computes the corrections for the clock jumps that leaders have recorded, oldest first.
    /// Within one raft term, the leader's latest clock setting is assumed to be right.
    pub(super) fn of_steps(steps: &[ClockStep]) -> Self {
        let mut shifts = Vec::new();
        let mut by_ms = 0_i64;
        let mut next_since = None;
        for step in steps.iter().rev() {
            if std::mem::replace(&mut next_since, step.since) != Some(step.revision) {
                by_ms = 0;
            }
            let Some(since) = step.since else {
                continue;
            };
            let step_ms = step.to_wall_ms.wrapping_sub(step.from_wall_ms);
            by_ms = by_ms.saturating_add(step_ms.cast_signed());
            let is_likely = step.lasted_ms < LIKELY_WRONG_MS && !is_repeated(step, steps);
            let began_ms = step.from_wall_ms.saturating_sub(step.lasted_ms);
            if by_ms.unsigned_abs() > CLOCKS_DIFFER_MS
                && step.lasted_ms < SURELY_RIGHT_MS
                && since < step.revision
            {
                shifts.push(Correction {
                    revisions: since.0..step.revision.0,
                    doubt: Period {
                        from_wall_ms: began_ms.saturating_add_signed(by_ms.min(0)),
                        until_wall_ms: step.from_wall_ms.saturating_add_signed(by_ms.max(0)),
                    },
                    error_ms: by_ms.unsigned_abs(),
                    rule: Rule::Shift { by_ms, is_likely },
                });
            }
            if !is_likely {
                by_ms = 0;
            }
        }
        shifts.reverse();
        Self(shifts)
    }

    pub(super) fn estimate(&self, revision: Revision, stored_ms: u64) -> Estimate {
        let mut time = Estimate {
            likely_ms: stored_ms,
            earliest_ms: stored_ms,
            latest_ms: stored_ms,
        };
        for correction in &self.0 {
            if !correction.revisions.contains(&revision.0) {
                continue;
            }
            let possible = match correction.rule {
                Rule::Shift { by_ms, is_likely } => {
                    let shifted_ms = stored_ms.saturating_add_signed(by_ms);
                    if is_likely {
                        time.likely_ms = shifted_ms;
                    }
                    Period::at(shifted_ms)
                }
                Rule::After(bounds) => {
                    time.likely_ms = time.likely_ms.max(bounds.from_wall_ms);
                    bounds
                }
                Rule::Before(bounds) => {
                    time.likely_ms = time.likely_ms.min(bounds.until_wall_ms);
                    bounds
                }
            };
            time.earliest_ms = time.earliest_ms.min(possible.from_wall_ms);
            time.latest_ms = time.latest_ms.max(possible.until_wall_ms);
        }
        time
    }

    /// Returns the corrections whose period of uncertainty overlaps `period`.
    pub fn during(&self, period: Period) -> impl Iterator<Item = &Correction> {
        self.0.iter().filter(move |correction| {
            correction.doubt.from_wall_ms <= period.until_wall_ms
                && correction.doubt.until_wall_ms >= period.from_wall_ms
        })
    }

    /// Widens a period so that it includes the stored timestamps of all events that may really have
    /// happened during it.
    pub(super) fn widen(&self, mut period: Period) -> Period {
        loop {
            // Add a margin, because the bounds of an uncertain period come from different clock
            // readings than the events' timestamps.
            let doubts = self.during(period).map(|correction| Period {
                from_wall_ms: correction
                    .doubt
                    .from_wall_ms
                    .saturating_sub(CLOCKS_DIFFER_MS),
                until_wall_ms: correction
                    .doubt
                    .until_wall_ms
                    .saturating_add(CLOCKS_DIFFER_MS),
            });
            let wider = doubts.fold(period, Period::spanning);
            if wider == period {
                return period;
            }
            period = wider;
        }
    }
}

/// Returns true if this is a forward clock jump that directly precedes or follows another one. A
/// wrong clock is corrected only once, so several jumps in a row are more likely pauses of the
/// machine.
fn is_repeated(step: &ClockStep, steps: &[ClockStep]) -> bool {
    let is_forward = |one: &ClockStep| one.since.is_some() && one.to_wall_ms > one.from_wall_ms;
    let is_next = |other: &ClockStep| {
        other.since == Some(step.revision) || step.since == Some(other.revision)
    };
    let mut others = steps.iter().filter(|other| other.revision != step.revision);
    is_forward(step) && others.any(|other| is_forward(other) && is_next(other))
}
