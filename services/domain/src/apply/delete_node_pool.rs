//! Deletes a node pool. The check in `integrity.rs` refuses this while the pool has nodes.

use super::{Context, Decided, Decision};
use crate::command::DeleteNodePool;
use crate::outcome::{Outcome, Refusal};
use crate::row::Change;

pub(super) fn decide(context: &Context, command: &DeleteNodePool) -> Decided {
    let name = command.name.to_string();
    let what = "node pool";
    let Some(row) = context.ledger.node_pool_named(&command.name) else {
        return Err(Refusal::NotFound { what, name });
    };
    let change = Change::NodePool {
        id: row.id,
        before: Some(row.clone()),
        after: None,
    };
    Ok(Decision {
        changes: vec![change],
        outcome: Outcome::Done,
    })
}
