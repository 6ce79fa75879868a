//! Estimates the true times of history events that were recorded while a clock was wrong. The
//! stored events keep their times, and queries apply these estimates. This module does no IO.

use super::holdings::Period;
use berth_domain::CLOCKS_DIFFER_MS;
use berth_domain::id::Revision;
use berth_domain::row::ClockStep;
use std::ops::Range;

/// If a clock is changed after running for less than this (ten minutes), we assume that it was
/// wrong before the change. Clocks are often wrong right after a boot.
const LIKELY_WRONG_MS: u64 = 600_000;
/// If a clock jumps after running for at least this long (a day), we trust the times that it gave
/// before the jump. A forward jump is then assumed to mean that the machine was paused.
const SURELY_RIGHT_MS: u64 = 86_400_000;

/// The corrections for all known clock errors in the history. With them applied, an event's most
/// likely time is never earlier than that of the previous event.
#[derive(Clone, Debug, Default)]
pub struct Corrections(pub(super) Vec<Correction>);

/// A range of history events that were recorded with a clock that was, or may have been, wrong.
#[derive(Clone, Debug)]
pub struct Correction {
    /// The revisions of the events whose times are in doubt.
    pub revisions: Range<u64>,
    /// The period of real time that is affected. For a moment within it, we cannot be sure which of
    /// these events had already happened.
    pub uncertain_period: Period,
    /// The difference between the clock that recorded these events and the clock that recorded the
    /// other events.
    pub error_ms: u64,
    pub(super) rule: Rule,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Rule {
    /// After these events, the leader saw its clock jump by `by_ms`. If `is_likely` is true, the
    /// clock was probably wrong before the jump, so `by_ms` is added to the events' times.
    Shift { by_ms: i64, is_likely: bool },
    /// These events have timestamps that are too early: earlier than those of preceding events.
    /// They really happened within this period.
    After(Period),
    /// These events have timestamps that are too late: later than those of subsequent events. They
    /// really happened within this period.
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
    /// Computes the corrections for the clock jumps that leaders have recorded, oldest first. If a
    /// leader's clock jumped several times in one raft term, the time after the last jump is
    /// assumed to be right.
    pub(super) fn from_steps(steps: &[ClockStep]) -> Self {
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
                    uncertain_period: Period {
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

    /// Returns the corrections for the clock errors that affect any part of `period`.
    pub fn during(&self, period: Period) -> impl Iterator<Item = &Correction> {
        self.0.iter().filter(move |correction| {
            correction.uncertain_period.from_wall_ms <= period.until_wall_ms
                && correction.uncertain_period.until_wall_ms >= period.from_wall_ms
        })
    }

    /// Widens a period to allow for known clock errors. If an event may really have happened during
    /// `period`, its stored timestamp lies within the result.
    pub(super) fn widen(&self, mut period: Period) -> Period {
        loop {
            // Add a margin. The bounds of the period that a clock error affects were not read from
            // the clock at the same moments as the events' timestamps.
            let doubts = self.during(period).map(|correction| Period {
                from_wall_ms: correction
                    .uncertain_period
                    .from_wall_ms
                    .saturating_sub(CLOCKS_DIFFER_MS),
                until_wall_ms: correction
                    .uncertain_period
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
    let is_forward = |jump: &ClockStep| jump.since.is_some() && jump.to_wall_ms > jump.from_wall_ms;
    let is_next = |other: &ClockStep| {
        other.since == Some(step.revision) || step.since == Some(other.revision)
    };
    let mut others = steps.iter().filter(|other| other.revision != step.revision);
    is_forward(step) && others.any(|other| is_forward(other) && is_next(other))
}
