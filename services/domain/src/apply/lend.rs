//! Lends a node's pre-allocated addresses to its agent, or takes them back. The agent can give lent
//! addresses to pods while no leader is reachable.
//!
//! A loan has no time limit, and does not end with the agent's session. A session ends after a
//! minute without a leader, but an outage can last longer. An unlimited loan is safe, because the
//! ledger gives a lent address to no one else.

use super::{Context, Decided, Decision, given, recovering, session};
use crate::command::Lend;
use crate::outcome::{Outcome, Refusal};
use crate::row::{AddressState, Change};
use std::net::IpAddr;

pub(super) fn decide(context: &Context, command: &Lend) -> Decided {
    recovering::check_not_recovering(context)?;
    given::check_distinct(&command.addresses)?;
    let node = &context.node(command.node)?.row;
    session::check_open(context, node, command.session)?;
    let mut changes = Vec::with_capacity(command.addresses.len());
    for address in &command.addresses {
        let before = context.ledger.address_state(*address);
        match next_state(context, command, before.as_ref()) {
            Some(after) => changes.extend(change(context, *address, before, after)),
            None if command.returned.is_some() => {}
            None => return Err(Refusal::Taken { address: *address }),
        }
    }
    let outcome = Outcome::Rows(changes.len() as u32);
    Ok(Decision { changes, outcome })
}

/// Returns the new state of an address that the command lends or returns. Returns `None` if its
/// current state does not allow that.
fn next_state(
    context: &Context,
    command: &Lend,
    before: Option<&AddressState>,
) -> Option<AddressState> {
    match (before?, command.returned) {
        (AddressState::Idle { node, eni }, None) if *node == command.node => {
            Some(AddressState::Lent {
                node: *node,
                eni: eni.clone(),
                since: context.revision,
            })
        }
        (AddressState::Lent { node, eni, since }, Some(seen))
            if *node == command.node && *since <= seen =>
        {
            Some(AddressState::Idle {
                node: *node,
                eni: eni.clone(),
            })
        }
        _ => None,
    }
}

fn change(
    context: &Context,
    address: IpAddr,
    before: Option<AddressState>,
    after: AddressState,
) -> Option<Change> {
    let vswitch = context.ledger.vswitch_containing(address)?.id;
    Some(Change::address(vswitch, address, before, Some(after)))
}

#[cfg(test)]
mod tests;
