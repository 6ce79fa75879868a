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
    /// The leader saw its clock jump one or more times after these events, so their timestamps may
    /// be off by this amount.
    Shift(Shift),
    /// These events have timestamps that are too early: earlier than those of preceding events.
    /// They really happened within this period.
    After(Period),
    /// These events have timestamps that are too late: later than those of subsequent events. They
    /// really happened within this period.
    Before(Period),
}

/// The offset to add to a clock's timestamps to get the true times.
///
/// If the clock jumped several times afterwards, we cannot always tell when it was right. Each
/// possibility gives a different offset. So this struct stores the likely offset, and also the
/// lowest and the highest possible offset.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Shift {
    likely_ms: i64,
    lowest_ms: i64,
    highest_ms: i64,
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
        let mut corrections = Vec::new();
        // The loop goes through the clock's jumps from the newest to the oldest. At the start of
        // each iteration, `shift` is the correction for the timestamps that follow the current
        // jump.
        let mut shift = Shift::default();
        let mut next_since = None;
        for (index, step) in steps.iter().enumerate().rev() {
            if std::mem::replace(&mut next_since, step.since) != Some(step.revision) {
                shift = Shift::default();
            }
            let Some(since) = step.since else {
                continue;
            };
            let lasted_ms = lasted_ms(&steps[..=index]);
            if lasted_ms >= SURELY_RIGHT_MS {
                shift = Shift::default();
                continue;
            }
            shift = shift.plus(jump_ms(step));
            let error_ms = shift
                .lowest_ms
                .unsigned_abs()
                .max(shift.highest_ms.unsigned_abs());
            let is_likely_wrong = lasted_ms < LIKELY_WRONG_MS && !is_repeated(step, steps);
            if !is_likely_wrong {
                shift.likely_ms = 0;
            }
            // The clock might have been right before this jump, so the range of possible
            // corrections must include zero. That is always possible for a forward jump, because a
            // correct clock also seems to jump forward when its machine resumes after a pause.
            if !is_likely_wrong || is_forward(step) {
                shift.lowest_ms = shift.lowest_ms.min(0);
                shift.highest_ms = shift.highest_ms.max(0);
            }
            if error_ms > CLOCKS_DIFFER_MS && since < step.revision {
                let began_ms = step.from_wall_ms.saturating_sub(step.lasted_ms);
                corrections.push(Correction {
                    revisions: since.0..step.revision.0,
                    uncertain_period: Period {
                        from_wall_ms: began_ms.saturating_add_signed(shift.lowest_ms.min(0)),
                        until_wall_ms: step
                            .from_wall_ms
                            .saturating_add_signed(shift.highest_ms.max(0)),
                    },
                    error_ms,
                    rule: Rule::Shift(shift),
                });
            }
            // Treat consecutive forward jumps as pauses of the machine, and do not add them up.
            // Otherwise the timestamps of a machine that is often paused would become ever more
            // uncertain.
            if is_forward(step) && previous(&steps[..=index]).is_some_and(is_forward) {
                shift = Shift::default();
            }
        }
        corrections.reverse();
        Self(corrections)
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
                Rule::Shift(shift) => {
                    time.likely_ms = stored_ms.saturating_add_signed(shift.likely_ms);
                    Period {
                        from_wall_ms: stored_ms.saturating_add_signed(shift.lowest_ms),
                        until_wall_ms: stored_ms.saturating_add_signed(shift.highest_ms),
                    }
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

impl Shift {
    fn plus(self, by_ms: i64) -> Self {
        Self {
            likely_ms: self.likely_ms.saturating_add(by_ms),
            lowest_ms: self.lowest_ms.saturating_add(by_ms),
            highest_ms: self.highest_ms.saturating_add(by_ms),
        }
    }
}

fn jump_ms(step: &ClockStep) -> i64 {
    step.to_wall_ms
        .wrapping_sub(step.from_wall_ms)
        .cast_signed()
}

fn is_forward(step: &ClockStep) -> bool {
    step.since.is_some() && jump_ms(step) > 0
}

/// Returns the jump before the last of `steps`, if the same leader saw both jumps.
fn previous(steps: &[ClockStep]) -> Option<&ClockStep> {
    let [.., previous, last] = steps else {
        return None;
    };
    (last.since == Some(previous.revision) && previous.since.is_some()).then_some(previous)
}

/// Returns how long the clock had run without a jump, before the last jump in `steps`.
///
/// A forward jump is ignored if the next jump undid it. For example, a clock runs for 60 minutes,
/// jumps forward, runs for 1 minute, jumps back by the same amount, and runs for 5 minutes. The
/// result is then 66 minutes.
fn lasted_ms(mut steps: &[ClockStep]) -> u64 {
    let mut lasted_ms = steps.last().map_or(0, |step| step.lasted_ms);
    while let Some(back) = previous(steps)
        && let Some(forward) = previous(&steps[..steps.len() - 1])
        && is_forward(forward)
        && jump_ms(forward)
            .saturating_add(jump_ms(back))
            .unsigned_abs()
            <= CLOCKS_DIFFER_MS
    {
        lasted_ms = lasted_ms.saturating_add(forward.lasted_ms.saturating_add(back.lasted_ms));
        steps = &steps[..steps.len() - 2];
    }
    lasted_ms
}

/// Returns true if this is a forward clock jump that directly precedes or follows another one. A
/// wrong clock is corrected only once, so several jumps in a row are more likely pauses of the
/// machine.
fn is_repeated(step: &ClockStep, steps: &[ClockStep]) -> bool {
    let is_next = |other: &ClockStep| {
        other.since == Some(step.revision) || step.since == Some(other.revision)
    };
    let mut others = steps.iter().filter(|other| other.revision != step.revision);
    is_forward(step) && others.any(|other| is_forward(other) && is_next(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE_MS: u64 = 60_000;
    const START_MS: u64 = 1_769_868_131_000;

    /// Returns a leader's jumps, one every ten revisions. Each is given as the minutes that the
    /// clock had run since the previous jump, and the minutes by which it jumped.
    fn steps(jumps: &[(u64, i64)]) -> Vec<ClockStep> {
        let mut wall_ms = START_MS;
        let mut steps = Vec::new();
        for (since, (lasted, by)) in (0..).step_by(10).zip(jumps) {
            let from_wall_ms = wall_ms + lasted * MINUTE_MS;
            wall_ms = from_wall_ms.saturating_add_signed(by * MINUTE_MS.cast_signed());
            steps.push(ClockStep {
                revision: Revision(since + 10),
                since: Some(Revision(since)),
                from_wall_ms,
                to_wall_ms: wall_ms,
                lasted_ms: lasted * MINUTE_MS,
            });
        }
        steps
    }

    /// Promise: after the clock jumped into the future and back, and later jumped forward, every
    /// event is found at its true time. That holds whether the last jump was a pause or a
    /// correction. Without the last jump, the events outside the blip are not in doubt (the
    /// control).
    #[test]
    fn a_blip_and_a_later_jump_hide_no_event() {
        for (before, after) in [(1, 1), (1, 60), (60, 1), (60, 60)] {
            for last in [30, 120, 480] {
                let steps = steps(&[(before, 120), (1, -120), (after, last)]);
                let corrections = Corrections::from_steps(&steps);
                for (step, ahead) in steps.iter().zip([0, 120, 0]) {
                    let stored_ms = step.from_wall_ms - 1_000;
                    let time = corrections.estimate(Revision(step.revision.0 - 1), stored_ms);
                    for behind in [0, last.unsigned_abs()] {
                        let true_ms = stored_ms + behind * MINUTE_MS - ahead * MINUTE_MS;
                        let searched = corrections.widen(Period::at(true_ms));
                        assert!(
                            (time.earliest_ms..=time.latest_ms).contains(&true_ms)
                                && searched.spanning(Period::at(stored_ms)) == searched,
                            "{step:?}, {behind} min behind: {time:?}"
                        );
                    }
                }
            }
            let blip = Corrections::from_steps(&steps(&[(before, 120), (1, -120)]));
            assert_eq!(blip.0.len(), 1);
        }
    }

    /// Promise: a blip does not lower the trust in a clock that has run for a day.
    #[test]
    fn a_blip_does_not_restart_the_clock() {
        let corrections = Corrections::from_steps(&steps(&[(2_000, 120), (1, -120), (1, 30)]));
        let doubted = Vec::from_iter(
            corrections
                .0
                .iter()
                .map(|correction| correction.revisions.start),
        );
        assert_eq!(doubted, [10]);
    }
}
