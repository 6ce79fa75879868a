//! Records a step of the leader's wall clock. The ledger keeps the last one, and the history all.

use super::{Context, Decided, Decision};
use crate::outcome::Outcome;
use crate::row::{Change, ClockStep, Cluster};

pub(super) fn decide(context: &Context, step: &ClockStep) -> Decided {
    let before = context.ledger.cluster_row();
    // The leader knows only where its term began. An earlier step in that term has ended another clock's time.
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
