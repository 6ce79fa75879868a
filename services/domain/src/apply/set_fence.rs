//! Changes a node's fencing state, such as the list of pods that the node must block. The leader
//! may send the same proposal twice, so a proposal that is out of date has no effect.

use super::{Context, Decided, Decision, edit_node};
use crate::command::{FenceChange, SetFence};
use crate::row::FencedBind;
use std::sync::Arc;

pub(super) fn decide(context: &Context, command: &SetFence) -> Decided {
    let before = &context.node(command.node)?.row;
    let mut fences = before.fences.clone();
    let binds = &mut fences.binds;
    match &command.change {
        FenceChange::Add {
            key,
            generation,
            by_overlay,
        } => {
            if let Some(known) = binds
                .iter_mut()
                .find(|bind| bind.generation == *generation && *bind.key == *key)
            {
                known.by_overlay |= by_overlay;
            } else if let Some(row) = context.ledger.allocation(key)
                && row.generation == *generation
                && row.node == command.node
                && row.claim.is_some()
            {
                binds.push(FencedBind {
                    key: Arc::clone(&row.key),
                    generation: *generation,
                    addresses: row.addresses.clone(),
                    by_overlay: *by_overlay,
                });
            }
        }
        FenceChange::Remove(generation) => binds.retain(|bind| {
            let row = context.ledger.allocation(&bind.key);
            bind.generation != *generation || row.is_some_and(|row| row.generation == *generation)
        }),
        FenceChange::Tunnelled(networks) => fences.tunnelled.clone_from(networks),
    }
    let change = edit_node(before, |node| node.fences = fences);
    Ok(Decision::done(change))
}
