//! Records a pod's owners in its existing allocation.

use super::{Context, Decision};
use crate::command::NoteOwners;
use crate::outcome::Outcome;
use crate::row::{Allocation, Change};
use std::sync::Arc;

pub(super) fn decide(context: &Context, command: &NoteOwners) -> Decision {
    let mut decision = Decision::nothing(Outcome::Done);
    if let Some(before) = context.ledger.allocation(&command.key)
        && before.generation == command.generation
        && before.owners.as_ref() != Some(&command.owners)
    {
        let after = Allocation {
            owners: Some(command.owners.clone()),
            ..(**before).clone()
        };
        decision.changes.push(Change::Allocation {
            key: before.key.clone(),
            before: Some(before.clone()),
            after: Some(Arc::new(after)),
        });
    }
    decision
}
