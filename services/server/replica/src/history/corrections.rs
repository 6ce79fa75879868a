//! What is known about wrong times in the history. The stored events keep their times; queries use these estimates. Pure.

use super::holdings::Period;
use berth_domain::CLOCKS_DIFFER_MS;
use berth_domain::id::Revision;
use berth_domain::row::ClockStep;
use std::ops::Range;

/// A clock that is set after less than this was probably wrong from its start, as at a boot.
const LIKELY_WRONG_MS: u64 = 600_000;
/// One that has run for this long was right, and its step forward was a pause of the machine.
const SURELY_RIGHT_MS: u64 = 86_400_000;

/// With them, the likely times never fall from one revision to the next.
#[derive(Clone, Debug, Default)]
pub struct Corrections(pub(super) Vec<Correction>);

/// Events whose clock was wrong, or may have been.
#[derive(Clone, Debug)]
pub struct Correction {
    /// The events with doubtful times.
    pub revisions: Range<u64>,
    /// The moments at which it is not certain which of them had happened.
    pub doubt: Period,
    /// By how much their clock differs from the one that dated the other events.
    pub error_ms: u64,
    pub(super) rule: Rule,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Rule {
    /// The leader has seen its clock move by so much.
    Shift { by_ms: i64, is_likely: bool },
    /// They are dated before earlier events, and happened between these two times.
    After(Period),
    /// They are dated after later events, and happened between these two times.
    Before(Period),
}

/// When an event happened, ms since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Estimate {
    pub likely_ms: u64,
    pub earliest_ms: u64,
    pub latest_ms: u64,
}

impl Corrections {
    /// The shifts that follow from these steps, oldest first. Within one term, the leader's last clock is believed.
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

    /// The corrections that make some moment of a period uncertain.
    pub fn during(&self, period: Period) -> impl Iterator<Item = &Correction> {
        self.0.iter().filter(move |correction| {
            correction.doubt.from_wall_ms <= period.until_wall_ms
                && correction.doubt.until_wall_ms >= period.from_wall_ms
        })
    }

    /// The stored times of all events that may have happened in a period.
    pub(super) fn widen(&self, mut period: Period) -> Period {
        loop {
            // A doubt's ends come from other readings of the clock than its events' times.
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

/// A wrong clock is set right once. Several steps forward in a row are rather pauses of the machine.
fn is_repeated(step: &ClockStep, steps: &[ClockStep]) -> bool {
    let is_forward = |one: &ClockStep| one.since.is_some() && one.to_wall_ms > one.from_wall_ms;
    let is_next = |other: &ClockStep| {
        other.since == Some(step.revision) || step.since == Some(other.revision)
    };
    let mut others = steps.iter().filter(|other| other.revision != step.revision);
    is_forward(step) && others.any(|other| is_forward(other) && is_next(other))
}
