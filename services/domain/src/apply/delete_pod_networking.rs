//! Deletes a PodNetworking rule. Running pods keep their addresses, and claims continue under their
//! own release policy.

use super::{Context, Decided, Decision};
use crate::command::DeletePodNetworking;
use crate::outcome::{Outcome, Refusal};
use crate::row::Change;

pub(super) fn decide(context: &Context, command: &DeletePodNetworking) -> Decided {
    let Some(row) = context.ledger.pod_networking_named(&command.name) else {
        return Err(Refusal::NotFound {
            what: "PodNetworking",
            name: command.name.to_string(),
        });
    };
    let change = Change::PodNetworking {
        id: row.id,
        before: Some(row.clone()),
        after: None,
    };
    Ok(Decision {
        changes: vec![change],
        outcome: Outcome::Done,
    })
}
