//! A command that uses up a revision without changing any data. Tests write it to the log to
//! rehearse an upgrade.

use super::{Context, Decided, Decision};
use crate::outcome::Outcome;
use crate::row::Change;

pub(super) fn decide(context: &Context) -> Decided {
    let row = context.ledger.cluster_row();
    let change = Change::Cluster {
        before: row,
        after: row,
    };
    Ok(Decision {
        changes: vec![change],
        outcome: Outcome::Done,
    })
}
