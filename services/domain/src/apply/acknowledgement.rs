//! Sets and deletes acknowledgements, with which an administrator accepts a problem that
//! `berthctl check` reports.

use super::{Context, Decided, Decision, invalid};
use crate::command::{Acknowledge, Unacknowledge};
use crate::outcome::{Outcome, Refusal};
use crate::row::{Acknowledgement, Change};
use std::sync::Arc;

/// The maximum number of acknowledgements, so that all of them fit into one response message.
const ROWS_MAX: usize = 500;
/// How many expired acknowledgements one command deletes. Each command adds at most one row, so
/// expired rows do not pile up.
const ENDED_MAX: usize = 8;

pub(super) fn set(context: &Context, Acknowledge { row }: &Acknowledge) -> Decided {
    let rows = context.ledger.acknowledgements();
    let before = rows.get(&row.finding);
    if before == Some(row) {
        return Ok(Decision::nothing(Outcome::Done));
    }
    let ended = rows
        .values()
        .filter(|other| other.finding != row.finding && !other.is_in_force(context.wall_ms));
    let mut changes: Vec<Change> = ended.take(ENDED_MAX).map(deletion).collect();
    if before.is_none() && rows.len() - changes.len() >= ROWS_MAX {
        let reason = format!(
            "at most {ROWS_MAX} findings can be acknowledged; end some with `berthctl finding unacknowledge`"
        );
        return Err(invalid("finding", reason));
    }
    changes.push(Change::Acknowledgement {
        finding: row.finding.clone(),
        before: before.cloned(),
        after: Some(Arc::clone(row)),
    });
    Ok(Decision {
        changes,
        outcome: Outcome::Done,
    })
}

pub(super) fn delete(context: &Context, Unacknowledge { finding }: &Unacknowledge) -> Decided {
    let Some(row) = context.ledger.acknowledgements().get(finding) else {
        return Err(Refusal::NotFound {
            what: "acknowledgement of",
            name: finding.to_string(),
        });
    };
    Ok(Decision {
        changes: vec![deletion(row)],
        outcome: Outcome::Done,
    })
}

fn deletion(row: &Arc<Acknowledgement>) -> Change {
    Change::Acknowledgement {
        finding: row.finding.clone(),
        before: Some(Arc::clone(row)),
        after: None,
    }
}

#[cfg(test)]
mod tests {
    use super::{Acknowledge, Acknowledgement, ENDED_MAX, ROWS_MAX, Refusal};
    use crate::Ledger;
    use crate::apply::testing::{World, name};
    use crate::command::Command;
    use crate::id::{FindingId, Principal, Reason};

    const END_MS: u64 = 1 << 42;

    fn acknowledge(node: usize) -> Command {
        let row = Acknowledgement {
            finding: name(&format!("AgentSilent/Node/n{node}"), FindingId::new),
            principal: name("admin/ada", Principal::new),
            reason: name("in repair", Reason::new),
            until_wall_ms: END_MS,
        };
        Command::Acknowledge(Acknowledge { row: row.into() })
    }

    /// Promise: acknowledgements outlive a snapshot and are limited in number. An
    /// acknowledgement that has ended no longer counts against the limit.
    #[test]
    fn acknowledgements_are_stored_and_bounded() {
        let mut world = World::new();
        for node in 0..ROWS_MAX {
            world.done(acknowledge(node));
        }
        let restored = Ledger::from_records(world.ledger.records()).expect("whole");
        assert_eq!(restored.acknowledgements(), world.ledger.acknowledgements());
        let full = world.refused(acknowledge(ROWS_MAX));
        assert!(matches!(full, Refusal::Invalid { .. }), "{full}");
        world.wall_offset_ms = END_MS;
        world.done(acknowledge(ROWS_MAX));
        assert_eq!(
            world.ledger.acknowledgements().len(),
            ROWS_MAX + 1 - ENDED_MAX
        );
    }
}
