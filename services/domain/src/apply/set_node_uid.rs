//! Records the UID of a node's Kubernetes Node object, so that any later leader can detect that the
//! object was deleted.

use super::{Context, Decided, Decision};
use crate::command::SetNodeUid;
use crate::outcome::Outcome;
use crate::row::{Change, Node};
use std::sync::Arc;

pub(super) fn decide(context: &Context, command: &SetNodeUid) -> Decided {
    let before = &context.node(command.node)?.row;
    if before.uid.as_ref() == Some(&command.uid) {
        return Ok(Decision::nothing(Outcome::Done));
    }
    let after = Node {
        uid: Some(command.uid.clone()),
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

#[cfg(test)]
mod tests {
    use crate::Ledger;
    use crate::apply::testing::*;
    use crate::command::{Command, SetNodeUid};
    use crate::id::NodeUid;
    use crate::outcome::Refusal;
    use crate::version::{V5, V6};

    /// Promise: a uid needs version 6, is written once, and outlives a new registration and a snapshot.
    #[test]
    fn a_uid_is_written_once_and_kept() {
        let mut world = World::at(V5);
        let (node, uid) = (world.nodes[0], NodeUid::new("uid-1").expect("a uid"));
        let command = Command::SetNodeUid(SetNodeUid {
            node,
            uid: uid.clone(),
        });
        let early = world.refused(command.clone());
        assert!(
            matches!(early, Refusal::VersionTooLow { needed: V6, .. }),
            "{early}"
        );
        world.raise(newest());
        world.done(command.clone());
        let revision = world.ledger.revision();
        world.done(command);
        assert_eq!(world.ledger.revision(), revision);
        world.warm_target(3);
        let restored = Ledger::from_records(world.ledger.records()).expect("whole");
        assert_eq!(restored.node(node).expect("there").uid, Some(uid));
    }
}
