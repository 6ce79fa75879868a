//! Records the security groups of a node's instance. The node's ENIs get these groups if its pool
//! has none.

use super::{Context, Decided, Decision, edit_node, security_groups};
use crate::command::SetNodeGroups;

pub(super) fn decide(context: &Context, command: &SetNodeGroups) -> Decided {
    let before = &context.node(command.node)?.row;
    let security_groups = security_groups::sorted(&command.security_groups)?;
    let change = edit_node(before, |node| node.security_groups = security_groups);
    Ok(Decision::done(change))
}
