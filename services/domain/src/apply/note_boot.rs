//! Records the IP address from which a boot of a node calls the servers. Other commands use it to
//! tell a reboot from a clone of the machine.

use super::{Context, Decided, Decision, edit_node, invalid};
use crate::command::NoteBoot;
use crate::id::BootId;
use crate::outcome::Outcome;
use crate::row::{BOOT_ADDRESSES_MAX, BootAddresses, Node};

/// The number of most recently seen boots that stay in a node's row even without allocations.
const RECENT_BOOTS: usize = 4;

pub(super) fn decide(context: &Context, command: &NoteBoot) -> Decided {
    let before = &context.node(command.node)?.row;
    if command.boot.as_str().is_empty() {
        return Err(invalid("boot_id", "is missing; send the node's boot ID"));
    }
    let mut addresses = before.addresses_of_boot(&command.boot).to_vec();
    if !addresses.contains(&command.address) && addresses.len() < BOOT_ADDRESSES_MAX {
        addresses.push(command.address);
    }
    let mut boots = before.boots.clone();
    boots.retain(|known| known.boot != command.boot);
    boots.push(BootAddresses {
        boot: command.boot.clone(),
        addresses,
    });
    if boots == before.boots {
        return Ok(Decision::nothing(Outcome::Done));
    }
    let recent = boots.split_off(boots.len().saturating_sub(RECENT_BOOTS));
    boots.retain(|known| is_in_use(context, before, &known.boot));
    boots.extend(recent);
    let change = edit_node(before, |node| node.boots = boots);
    Ok(Decision::done(change))
}

/// Returns true if the boot has allocations, or if the node's last session belongs to it.
fn is_in_use(context: &Context, node: &Node, boot: &BootId) -> bool {
    let session = context.ledger.last_session(node.id);
    let mut allocations = context.ledger.node_allocations(node.id);
    session.is_some_and(|row| row.boot == *boot) || allocations.any(|row| row.boot == *boot)
}

#[cfg(test)]
mod tests;
