//! Records a jump of the leader's wall clock. The ledger stores the most recent jump, and the
//! history has all of them.

use super::{Context, Decided, Decision};
use crate::outcome::Outcome;
use crate::row::{Change, ClockStep, Cluster};

pub(super) fn decide(context: &Context, step: &ClockStep) -> Decided {
    let before = context.ledger.cluster_row();
    // `since` should be the revision at which the old clock came into use, but the leader reports
    // the start of its term. If the clock already jumped earlier in that term, use the revision of
    // that jump instead.
    let earlier = before.clock_step.map(|earlier| earlier.revision);
    let step = ClockStep {
        revision: context.revision,
        since: step.since.map(|since| since.max(earlier.unwrap_or(since))),
        ..*step
    };
    let after = Cluster {
        clock_step: Some(step),
        ..before
    };
    Ok(Decision {
        changes: vec![Change::Cluster { before, after }],
        outcome: Outcome::Done,
    })
}
