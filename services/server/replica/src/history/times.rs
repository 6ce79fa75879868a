//! Converts wall-clock times to history revisions. No other module does this conversion.
//!
//! It has to allow for clocks that were wrong. So it finds where the clock jumped, and decides
//! whether the times before or after each jump were right.

use super::corrections::{Correction, Corrections, Rule};
use super::holdings::Period;
use super::{Reader, blocking, posting, unreadable};
use crate::failure::Failure;
use berth_domain::id::Revision;
use berth_domain::row::{Change, ClockStep};
use berth_store::history::{Order, Query, Scan, Term};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

/// A cache of the clock jumps found in the history, and of the corrections derived from them.
#[derive(Debug, Default)]
pub(super) struct Clocks {
    /// The revision up to which the history has been searched for clock jumps, or `None` if the
    /// complete history has not been searched yet.
    through: Option<u64>,
    steps: Vec<ClockStep>,
    /// The first revision after each clock jump. Leaders record jumps only since cluster
    /// version 11. In older history, only backward jumps can be detected.
    jumps: BTreeSet<u64>,
    /// The cached corrections. `None` if they must be recomputed, because new events could still
    /// change them.
    corrections: Option<Arc<Corrections>>,
}

impl Reader {
    /// Returns the newest revision that had probably happened by the time `wall_ms`, or 0 if there
    /// is none. May block on disk reads.
    pub fn revision_at(&self, wall_ms: u64) -> Result<u64, Failure> {
        if wall_ms == u64::MAX {
            return Ok(u64::MAX);
        }
        let corrections = self.read_corrections()?;
        if corrections.during(Period::at(wall_ms)).next().is_none() {
            let found = self.store.revision_at(wall_ms).map_err(unreadable)?;
            return Ok(found.unwrap_or(0));
        }
        let kept = self.store.floor()..self.store.through().revision + 1;
        Ok(self.first_after(&corrections, kept, wall_ms)? - 1)
    }

    /// Waits until the history is complete up to `at_least`, and returns the estimates for events
    /// that were recorded with a wrong clock.
    pub async fn corrections(&self, at_least: Revision) -> Result<Arc<Corrections>, Failure> {
        self.wait_for_whole_history(at_least).await?;
        let reader = self.clone();
        blocking(move || reader.read_corrections()).await
    }

    pub(super) fn read_corrections(&self) -> Result<Arc<Corrections>, Failure> {
        let mut clocks = self.clocks.lock();
        if clocks.through < Some(self.progress.last_clock_change()) {
            self.find_jumps(&mut clocks)?;
        }
        if let Some(known) = &clocks.corrections {
            return Ok(Arc::clone(known));
        }
        let mut corrections = Corrections::from_steps(&clocks.steps);
        let end = self.store.through().revision + 1;
        // A correction shifts the times of a range of events. That can make time appear to go
        // backwards at the start of the range, so treat that revision as a clock jump too.
        let mut jumps = clocks.jumps.clone();
        jumps.extend(corrections.0.iter().map(|shift| shift.revisions.start));
        let mut is_final = true;
        for &jump in &jumps {
            let next = jumps.range(jump + 1..).next().copied().unwrap_or(end);
            is_final &= self.put_in_order(&mut corrections, jump..next)? < end;
        }
        let corrections = Arc::new(corrections);
        clocks.corrections = is_final.then(|| Arc::clone(&corrections));
        Ok(corrections)
    }

    fn find_jumps(&self, clocks: &mut Clocks) -> Result<(), Failure> {
        let is_whole = self.store.gaps().is_empty();
        let through = self.store.through().revision;
        let term = Term {
            keys: vec![posting::CLOCK_STEP.to_vec()],
            wall_ms: 0..=u64::MAX,
        };
        let mut steps = Vec::new();
        let mut scan = self.store.index_scan(1..=through, vec![term]);
        while scan.position().is_some() {
            for record in scan.step().map_err(unreadable)? {
                for change in Self::decode_group_body(record.revision, &record.body)?.changes {
                    if let Change::Cluster { after, .. } = change {
                        let is_new = |step: &ClockStep| step.revision.0 == record.revision;
                        steps.extend(after.clock_step.filter(is_new));
                    }
                }
            }
        }
        let jumps = &mut clocks.jumps;
        jumps.extend(self.store.clock_regressions().map_err(unreadable)?);
        jumps.extend(steps.iter().map(|step| step.revision.0));
        jumps.retain(|jump| *jump > self.store.floor());
        clocks.steps = steps;
        clocks.corrections = None;
        clocks.through = is_whole.then_some(through);
        Ok(())
    }

    /// Checks whether the estimated time goes backwards at the start of the revision range `later`,
    /// and adds a correction if it does. Returns the first revision from which the times are in
    /// order again.
    fn put_in_order(
        &self,
        corrections: &mut Corrections,
        later: Range<u64>,
    ) -> Result<u64, Failure> {
        let jump = later.start;
        let before_ms = self.likely_ms(corrections, jump - 1, Order::NewestFirst)?;
        let after_ms = self.likely_ms(corrections, jump, Order::OldestFirst)?;
        let falls = |(before_ms, after_ms): &(u64, u64)| after_ms < before_ms;
        let Some((before_ms, after_ms)) = before_ms.zip(after_ms).filter(falls) else {
            return Ok(jump);
        };
        let too_late = self.first_after(corrections, self.store.floor()..jump, after_ms)?..jump;
        let too_early = jump..self.first_after(corrections, later, before_ms - 1)?;
        let in_order = too_early.end;
        // The clock jumped back, so some events before the jump overlap in time with some events
        // after it. Assume that the smaller of the two groups had the wrong clock. But if the time
        // before the jump is still in the future, the earlier group was certainly wrong.
        let is_future = UNIX_EPOCH
            .elapsed()
            .is_ok_and(|now| now.as_millis() < before_ms.into());
        let error_ms = before_ms - after_ms;
        let correction = if is_future || jump - too_late.start < too_early.end - jump {
            let last_right_ms =
                self.likely_ms(corrections, too_late.start - 1, Order::NewestFirst)?;
            let bounds = Period {
                from_wall_ms: last_right_ms.unwrap_or(0),
                until_wall_ms: after_ms,
            };
            Correction {
                revisions: too_late,
                uncertain_period: bounds.spanning(Period::at(before_ms)),
                error_ms,
                rule: Rule::Before(bounds),
            }
        } else {
            let next_right_ms = self.likely_ms(corrections, in_order, Order::OldestFirst)?;
            let bounds = Period {
                from_wall_ms: before_ms,
                until_wall_ms: next_right_ms.unwrap_or(u64::MAX).max(before_ms),
            };
            Correction {
                revisions: too_early,
                uncertain_period: bounds.spanning(Period::at(after_ms)),
                error_ms,
                rule: Rule::After(bounds),
            }
        };
        corrections.0.push(correction);
        Ok(in_order)
    }

    /// Returns the first revision in the range whose estimated time is after `wall_ms`, or the end
    /// of the range. This is a binary search, so the estimated times must not decrease.
    fn first_after(
        &self,
        corrections: &Corrections,
        mut revisions: Range<u64>,
        wall_ms: u64,
    ) -> Result<u64, Failure> {
        while !revisions.is_empty() {
            let middle = revisions.start.midpoint(revisions.end);
            // Some revision numbers have no record, because a disaster recovery skipped them. For
            // those, use the time of the preceding record.
            if self.likely_ms(corrections, middle, Order::NewestFirst)? <= Some(wall_ms) {
                revisions.start = middle + 1;
            } else {
                revisions.end = middle;
            }
        }
        Ok(revisions.start)
    }

    /// Returns the estimated time of `revision`. If it has no record, uses the next record in the
    /// direction of `order`.
    fn likely_ms(
        &self,
        corrections: &Corrections,
        revision: u64,
        order: Order,
    ) -> Result<Option<u64>, Failure> {
        let mut query = Query {
            order,
            limit: 1,
            ..Query::default()
        };
        match order {
            Order::OldestFirst => query.first_revision = revision,
            Order::NewestFirst => query.last_revision = revision,
        }
        let record = self.store.range(&query).map_err(unreadable)?.records.pop();
        Ok(record.map(|record| {
            let time = corrections.estimate(Revision(record.revision), record.wall_ms);
            time.likely_ms
        }))
    }
}
