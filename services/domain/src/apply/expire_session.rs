//! Expires the session of an agent that has not renewed it in time. This frees no addresses,
//! because the node's pods may still be running.

use super::{Context, Decided, Decision};
use crate::command::ExpireSession;
use crate::outcome::Outcome;
use crate::row::{Change, Session};
use std::sync::Arc;

pub(super) fn decide(context: &Context, command: &ExpireSession) -> Decided {
    context.node(command.node)?;
    let open = context.ledger.open_session(command.node);
    let Some(before) = open.filter(|row| row.epoch == command.epoch) else {
        return Ok(Decision::nothing(Outcome::Done));
    };
    let after = Session {
        expired: Some(context.revision),
        ..(**before).clone()
    };
    Ok(Decision {
        changes: vec![Change::Session {
            node: command.node,
            before: Some(before.clone()),
            after: Some(Arc::new(after)),
        }],
        outcome: Outcome::Done,
    })
}
