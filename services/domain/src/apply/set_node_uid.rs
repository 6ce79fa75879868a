//! Records the UID of a node's Kubernetes Node object, so that any later leader can detect that the
//! object was deleted.

use super::{Context, Decided, Decision, edit_node};
use crate::command::SetNodeUid;

pub(super) fn decide(context: &Context, command: &SetNodeUid) -> Decided {
    let before = &context.node(command.node)?.row;
    let change = edit_node(before, |node| node.uid = Some(command.uid.clone()));
    Ok(Decision::done(change))
}

#[cfg(test)]
mod tests {
    use crate::Ledger;
    use crate::apply::testing::*;
    use crate::command::{Command, SetNodeUid};
    use crate::id::NodeUid;

    /// Promise: a uid is written once, and outlives a new registration and a snapshot.
    #[test]
    fn a_uid_is_written_once_and_kept() {
        let mut world = World::new();
        let (node, uid) = (world.nodes[0], NodeUid::new("uid-1").expect("a uid"));
        let command = Command::SetNodeUid(SetNodeUid {
            node,
            uid: uid.clone(),
        });
        world.done(command.clone());
        let revision = world.ledger.revision();
        world.done(command);
        assert_eq!(world.ledger.revision(), revision);
        world.warm_target(3);
        let restored = Ledger::from_records(world.ledger.records()).expect("whole");
        assert_eq!(restored.node(node).expect("there").uid, Some(uid));
    }
}
