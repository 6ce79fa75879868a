//! Pre-allocates free addresses to a node, so that they are ready for its next pods.

use super::bind::addresses::is_managed_eni;
use super::{Context, Decided, Decision, given, invalid};
use crate::address::Family;
use crate::command::Stock;
use crate::outcome::Outcome;
use crate::row::{AddressState, Change};

pub(super) fn decide(context: &Context, command: &Stock) -> Decided {
    given::check_distinct(&command.addresses)?;
    let vswitch = &context.vswitch(command.vswitch)?.row;
    let node = context.node(command.node)?;
    if is_managed_eni(context, command.node, command.eni.as_ref()) {
        return Err(invalid(
            "eni",
            "cannot add addresses to this ENI directly: Berth manages it, so its addresses are added only by a cloud job; Berth retries \
             by itself, but please report this if it persists",
        ));
    }
    for family in Family::ALL {
        let incoming = command
            .addresses
            .iter()
            .filter(|at| Family::of(**at) == family)
            .count();
        given::check_node_room(node, family, incoming as u32, 0)?;
    }
    let mut changes = Vec::with_capacity(command.addresses.len());
    for address in &command.addresses {
        given::check_in_range(vswitch, *address)?;
        let before = given::check_free(context, *address)?;
        let after = AddressState::Idle {
            node: command.node,
            eni: command.eni.clone(),
        };
        changes.push(Change::address(
            command.vswitch,
            *address,
            before,
            Some(after),
        ));
    }
    let outcome = Outcome::Rows(changes.len() as u32);
    Ok(Decision { changes, outcome })
}
