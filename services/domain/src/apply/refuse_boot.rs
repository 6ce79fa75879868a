//! Records the boot ID of a machine that tries to use another machine's node name, so that its
//! requests are refused.

use super::{Context, Decided, Decision};
use crate::command::RefuseBoot;
use crate::outcome::Outcome;
use crate::row::{Change, Session};
use std::sync::Arc;

/// How many refused boot IDs are stored for a node. The oldest are dropped, because a cloned
/// machine gets a new boot ID with every reboot.
const REFUSED_BOOTS_MAX: usize = 8;

pub(super) fn decide(context: &Context, command: &RefuseBoot) -> Decided {
    context.node(command.node)?;
    let is_new = |row: &&Arc<Session>| {
        row.boot != command.boot && !row.refused_boots.contains(&command.boot)
    };
    let Some(before) = context.ledger.open_session(command.node).filter(is_new) else {
        return Ok(Decision::nothing(Outcome::Done));
    };
    let mut after = Session::clone(before);
    after.refused_boots.push(command.boot.clone());
    if after.refused_boots.len() > REFUSED_BOOTS_MAX {
        after.refused_boots.remove(0);
    }
    Ok(Decision {
        changes: vec![Change::Session {
            node: command.node,
            before: Some(Arc::clone(before)),
            after: Some(Arc::new(after)),
        }],
        outcome: Outcome::Done,
    })
}
