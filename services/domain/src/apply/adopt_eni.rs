//! Records an ENI that another IPAM system has created. Its free addresses become the node's warm
//! (pre-allocated) addresses, and static addresses stay with their claims.

use super::begin_job::{check_slot, check_trunk, check_zone};
use super::{Context, Decided, Decision, given, invalid, recovering, security_groups};
use crate::command::AdoptEni;
use crate::id::{EniNumber, NodeId};
use crate::outcome::{Outcome, Refusal};
use crate::row::{AddressState, Change, Eni, EniKind, EniState, NO_NODE, OnEni, VSwitch};
use std::net::IpAddr;
use std::sync::Arc;

pub(super) fn decide(context: &Context, command: &AdoptEni) -> Decided {
    recovering::check_not_recovering(context)?;
    given::check_distinct(&command.addresses)?;
    if { context.ledger.enis() }.any(|row| row.id.as_ref() == Some(&command.id)) {
        let what = "ENI";
        let name = command.id.to_string();
        return Err(Refusal::AlreadyExists { what, name });
    }
    let vswitch = &context.vswitch(command.vswitch)?.row;
    let eni = new_row(context, command, vswitch)?;
    let number = eni.number;
    let node = eni.node;
    let mut changes = vec![Change::Eni {
        number,
        before: None,
        after: Some(Arc::new(eni)),
    }];
    for &address in &command.addresses {
        let eni = command.id.clone();
        changes.push(place_on_eni(
            context,
            vswitch,
            address,
            OnEni { node, eni },
        )?);
    }
    let outcome = Outcome::Done;
    Ok(Decision { changes, outcome })
}

/// Builds the row for the imported ENI. Returns an error if its node has no capacity for it.
pub(super) fn new_row(
    context: &Context,
    command: &AdoptEni,
    vswitch: &VSwitch,
) -> Result<Eni, Refusal> {
    let node = find_node_with_room(context, command, vswitch)?;
    Ok(Eni {
        number: EniNumber(context.revision.0),
        id: Some(command.id.clone()),
        mac: Some(command.mac.clone()),
        node,
        vswitch: vswitch.id,
        kind: command.kind,
        security_groups: security_groups::sorted(&command.security_groups)?,
        primary: command.addresses[0],
        state: match node {
            NO_NODE => EniState::Kept,
            _ => EniState::InUse,
        },
        late_detach: None,
        last_instance: None,
        vlan: command.vlan,
        planned_at_ms: Some(context.now_ms),
        has_own_groups: command.has_own_groups,
    })
}

/// Looks up the ENI's node, and checks that the ENI fits the node's zone and limits. Returns
/// `NO_NODE` for a detached ENI.
fn find_node_with_room(
    context: &Context,
    command: &AdoptEni,
    vswitch: &VSwitch,
) -> Result<NodeId, Refusal> {
    let Some(name) = &command.node else {
        return Ok(NO_NODE);
    };
    let row = context
        .ledger
        .node_named(name)
        .ok_or_else(|| Refusal::NotFound {
            what: "node",
            name: name.to_string(),
        })?;
    check_zone(context.node(row.id)?, vswitch)?;
    let limit = match command.kind {
        EniKind::Member => check_trunk(context, row).map(|()| 1)?,
        _ => check_slot(context, row).map(|()| row.addresses_per_eni)?,
    };
    let ipv4 = command.addresses.iter().filter(|at| at.is_ipv4()).count();
    let count = ipv4.max(command.addresses.len() - ipv4);
    if count > limit as usize {
        let reason = format!(
            "the ENI has {count} addresses of one family, but node {name} allows {limit}; check the mode of the node's pool"
        );
        return Err(invalid("addresses", reason));
    }
    Ok(row.id)
}

fn place_on_eni(
    context: &Context,
    vswitch: &VSwitch,
    address: IpAddr,
    on: OnEni,
) -> Result<Change, Refusal> {
    given::check_in_range(vswitch, address)?;
    let before = context.ledger.address_state(address);
    let after = match before {
        Some(AddressState::Held { claim, on: None }) => AddressState::Held {
            claim,
            on: Some(on),
        },
        None | Some(AddressState::Free { .. }) if on.node == NO_NODE => {
            let reason = format!(
                "the ENI is detached, and no claim has its address {address}; unassign that address, or delete the ENI"
            );
            return Err(invalid("addresses", reason));
        }
        None | Some(AddressState::Free { .. }) => AddressState::Idle {
            node: on.node,
            eni: Some(on.eni),
        },
        _ => {
            return Err(
                given::in_use_error(context.ledger, address).unwrap_or(Refusal::Taken { address })
            );
        }
    };
    Ok(Change::address(vswitch.id, address, before, Some(after)))
}
