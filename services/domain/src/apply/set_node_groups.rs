//! Records the security groups of a node's instance. The node's ENIs get these groups if its pool
//! has none.

use super::{Context, Decided, Decision, security_groups};
use crate::command::SetNodeGroups;
use crate::outcome::Outcome;
use crate::row::{Change, Node};
use std::sync::Arc;

pub(super) fn decide(context: &Context, command: &SetNodeGroups) -> Decided {
    let before = &context.node(command.node)?.row;
    let security_groups = security_groups::sorted(&command.security_groups)?;
    if before.security_groups == security_groups {
        return Ok(Decision::nothing(Outcome::Done));
    }
    let after = Node {
        security_groups,
        ..(**before).clone()
    };
    Ok(Decision {
        changes: vec![Change::Node {
            id: command.node,
            before: Some(Arc::clone(before)),
            after: Some(Arc::new(after)),
        }],
        outcome: Outcome::Done,
    })
}
