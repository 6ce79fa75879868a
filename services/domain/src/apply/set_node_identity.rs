//! Updates a node's machine ID, so that every later leader rejects an agent that still has the old
//! ID.

use super::{Context, Decided, Decision, edit_node, invalid};
use crate::command::SetNodeIdentity;
use crate::outcome::Outcome;
use crate::row::Node;

pub(super) fn decide(context: &Context, command: &SetNodeIdentity) -> Decided {
    let before = &context.node(command.node)?.row;
    if before.identity == command.identity {
        return Ok(Decision::nothing(Outcome::Done));
    }
    if let Some(why) = why_cannot_change(context, before, command) {
        let reason = format!(
            "node {} cannot get a new machine ID, because {why}; run `berthctl check` if this recurs",
            before.name
        );
        return Err(invalid("machine", reason));
    }
    let change = edit_node(before, |node| node.identity = command.identity.clone());
    Ok(Decision::done(change))
}

fn why_cannot_change(
    context: &Context,
    node: &Node,
    command: &SetNodeIdentity,
) -> Option<&'static str> {
    if node.pool.is_some() {
        Some("it is a cloud instance")
    } else if context.ledger.open_session(node.id).is_some() {
        Some("its agent has a session")
    } else if context.ledger.node_identified(&command.identity).is_some() {
        Some("another node has that ID")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use crate::apply::testing::*;
    use crate::command::{Command, OpenSession, SetNodeIdentity};
    use crate::id::{BootId, NodeIdentity, Revision};

    /// Promise: a new identity is never another node's or set under an open session.
    #[test]
    fn only_a_silent_node_gets_a_new_identity() {
        let mut world = World::new();
        let node = world.nodes[0];
        let id = |text: &str| NodeIdentity::new(text).expect("an identity");
        let set = |text: &str| {
            let identity = id(text);
            Command::SetNodeIdentity(SetNodeIdentity { node, identity })
        };
        world.refused(set("i-2"));
        world.done(set("new"));
        assert!(world.ledger.node_identified(&id("new")).is_some());
        assert!(world.ledger.node_identified(&id("i-1")).is_none());
        world.done(Command::OpenSession(OpenSession {
            node,
            boot: BootId::new("boot-1").expect("a name"),
            after: None,
            fences: false,
            fenced: Revision(0),
            long_lease: false,
        }));
        world.refused(set("newer"));
    }
}
