//! Marks addresses as foreign (used by an unknown host or pod), so that they are not assigned. This
//! command skips cloud vSwitches. There, Berth finds such addresses by comparing the ledger with
//! the cloud.

use super::{Context, Decided, Decision, given};
use crate::command::Withhold;
use crate::legacy;
use crate::outcome::Outcome;
use crate::row::{AddressState, Change, Phase, VSwitch};
use std::net::IpAddr;

pub(super) fn decide(context: &Context, command: &Withhold) -> Decided {
    given::check_distinct(&command.addresses)?;
    let addresses = command.addresses.iter();
    let changes: Vec<Change> = addresses
        .filter_map(|address| withhold(context, command, *address))
        .collect();
    let outcome = Outcome::Rows(changes.len() as u32);
    Ok(Decision { changes, outcome })
}

/// Returns true if the address was withheld because an unknown host or pod uses it. If that turns
/// out to be a pod that is being imported, the import may assign the address to it.
pub(super) fn is_withheld(context: &Context, vswitch: &VSwitch, address: IpAddr) -> bool {
    vswitch.cloud.is_none()
        && context.ledger.address_state(address) == Some(AddressState::Foreign)
        && !legacy::keeps_withheld_addresses(context.ledger)
}

fn withhold(context: &Context, command: &Withhold, address: IpAddr) -> Option<Change> {
    let vswitch = context.ledger.vswitch_containing(address)?;
    if vswitch.cloud.is_some() || vswitch.excludes(address) {
        return None;
    }
    let before = context.ledger.address_state(address);
    let is_available = match &before {
        // Withhold a lent address only when its agent returns it. Until then, the agent may give it
        // to a pod without contacting the servers.
        Some(AddressState::Lent { node, since, .. }) => {
            *node == command.returned_by && *since <= command.returned_at
        }
        Some(AddressState::Answered { .. }) => true,
        state => matches!(
            Phase::of(state.as_ref()),
            Phase::NeverUsed | Phase::Free | Phase::Idle | Phase::Cooling
        ),
    };
    is_available.then(|| Change::address(vswitch.id, address, before, Some(AddressState::Foreign)))
}
