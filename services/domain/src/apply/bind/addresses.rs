//! Checks that the addresses chosen for an ADD are available, and that the node has room for them.

use super::Lending;
use super::claim::ClaimUse;
use crate::address::Family;
use crate::apply::{Context, given};
use crate::command::Bind;
use crate::id::{EniId, NodeId};
use crate::ledger::{Ledger, nodes};
use crate::legacy;
use crate::outcome::Refusal;
use crate::planted::{self, Planted};
use crate::row::{AddressState, Allocation, Change, EniKind, OnEni, VSwitch};
use std::net::IpAddr;
use std::sync::Arc;

/// The addresses of an ADD in the command's order, each with its state before the ADD. `None` means
/// that the address has no row, and so is free.
pub(super) type PreviousStates = Vec<(IpAddr, Option<AddressState>)>;

/// Checks that the pod may get each chosen address, and returns the addresses with their current
/// states.
///
/// An address must be free, pre-allocated to this node, or owned by the pod's claim. An address
/// that is lent to the agent can be used only if the agent offers it.
///
/// If an address fails this check, the leader chose it from outdated state. The result is then
/// `Refusal::Taken`, and the leader chooses again.
pub(super) fn check(
    context: &Context,
    command: &Bind,
    vswitch: &VSwitch,
    wanted: &ClaimUse,
    lending: Lending,
) -> Result<PreviousStates, Refusal> {
    if matches!(wanted, ClaimUse::Standby(..)) {
        // During a live migration, the addresses stay bound to the sandbox in which the virtual
        // machine runs, so there is nothing to check.
        return Ok(PreviousStates::new());
    }
    let mut places = Vec::with_capacity(command.addresses.len());
    let eni = command.eni.as_ref();
    let uses_managed_eni = is_managed_eni(context, command.node, eni);
    for address in command.addresses.iter().copied() {
        given::check_in_range(vswitch, address)?;
        let before = context.ledger.address_state(address);
        let is_available = match (wanted, &before) {
            // The pod's right to the claim was checked earlier. Here, check that the address
            // belongs to that claim and, in a cloud, is already on the pod's ENI.
            (ClaimUse::Existing(claim), Some(AddressState::Held { claim: by, on })) => {
                *by == claim.id && is_on_requested_eni(command, on.as_ref(), uses_managed_eni)
            }
            (ClaimUse::Existing(_), Some(AddressState::Bound { key, .. })) => {
                let holder = context.ledger.allocation(key);
                !uses_managed_eni || holder.is_some_and(|holder| holder.eni == command.eni)
            }
            (ClaimUse::Existing(_), _) => false,
            // The primary address of a shared ENI cannot become static, because it could never move
            // to another node.
            (ClaimUse::New { .. } | ClaimUse::Elsewhere(_), _)
                if uses_managed_eni
                    && is_shared_eni_primary(context.ledger, command.node, eni, address) =>
            {
                false
            }
            (_, Some(AddressState::Lent { node, eni, .. })) => {
                let is_from_agent =
                    lending != Lending::None || planted::has(Planted::LendingIgnored);
                is_from_agent && *node == command.node && *eni == command.eni
            }
            _ if lending != Lending::None => false,
            // A free address can be assigned directly, unless the pod uses an ENI that Berth
            // manages. In that case, a cloud job must first add the address to the ENI.
            (_, None | Some(AddressState::Free { .. })) => !uses_managed_eni,
            (_, Some(AddressState::Idle { node, eni })) => {
                *node == command.node && *eni == command.eni
            }
            _ => false,
        };
        if !is_available {
            return Err(Refusal::Taken { address });
        }
        places.push((address, before));
    }
    Ok(places)
}

/// Returns true if a claim's unused address is where this ADD needs it. If the pod uses an ENI that
/// Berth manages, the address must be on that ENI. Otherwise it must be on no ENI.
fn is_on_requested_eni(command: &Bind, on: Option<&OnEni>, uses_managed_eni: bool) -> bool {
    match on {
        Some(on) => on.node == command.node && Some(&on.eni) == command.eni.as_ref(),
        None => !uses_managed_eni,
    }
}

/// Returns true if `address` is the primary address of a shared ENI. Unlike the other addresses, it
/// cannot be removed from that ENI.
pub(crate) fn is_shared_eni_primary(
    ledger: &Ledger,
    node: NodeId,
    eni: Option<&EniId>,
    address: IpAddr,
) -> bool {
    let eni = eni.and_then(|id| ledger.eni_named(node, id));
    let Some(eni) = eni.filter(|eni| eni.primary == address && eni.kind != EniKind::Member) else {
        return false;
    };
    match ledger.node(node) {
        Some(row) => row.addresses_per_eni != 1,
        None => {
            let on_it = ledger.addresses_on(eni);
            node == crate::row::NO_NODE
                && on_it.iter().filter(|at| at.is_ipv4()).count() > 1
                && !legacy::never_shares_detached_enis(ledger)
        }
    }
}

/// Returns true if one of the allocation's addresses cannot leave its ENI, and so cannot become a
/// static address.
pub(in crate::apply) fn is_tied_to_eni(ledger: &Ledger, row: &Allocation) -> bool {
    row.addresses
        .iter()
        .any(|at| is_shared_eni_primary(ledger, row.node, row.eni.as_ref(), *at))
}

/// Returns true if Berth manages the ENI, so that only cloud jobs add and remove its addresses.
/// This is always true on a node in a pool.
pub(in crate::apply) fn is_managed_eni(
    context: &Context,
    node: NodeId,
    eni: Option<&EniId>,
) -> bool {
    let row = context.ledger.node(node);
    row.is_some_and(|row| row.pool.is_some())
        || eni.is_some_and(|id| context.ledger.eni_named(node, id).is_some())
}

/// Checks that the addresses fit within the node's ENI capacity. Addresses that already count
/// against the node, such as pre-allocated ones, need no extra room. The allocations in `ended` may
/// free some room.
pub(super) fn check_room(
    command: &Bind,
    node: &nodes::Entry,
    places: &PreviousStates,
    ended: &[Arc<Allocation>],
) -> Result<(), Refusal> {
    if node.row.eni_slots == 0 || node.row.addresses_per_eni == 0 {
        return Ok(());
    }
    let is_on_node = |before: &Option<AddressState>| match before {
        Some(
            AddressState::Idle { node, .. }
            | AddressState::Lent { node, .. }
            | AddressState::Bound { node, .. },
        ) => *node == command.node,
        Some(AddressState::Held { on: Some(on), .. }) => on.node == command.node,
        _ => false,
    };
    for (address, before) in places {
        let family = Family::of(*address);
        let frees_room = |before: &&Arc<Allocation>| {
            let cools_here = before.eni.is_some() && before.claim.is_none();
            let of_family = before.addresses.iter().any(|at| Family::of(*at) == family);
            before.node == command.node
                && of_family
                && !cools_here
                && !before.addresses.contains(address)
        };
        let incoming = u32::from(!is_on_node(before));
        given::check_node_room(
            node,
            family,
            incoming,
            ended.iter().filter(frees_room).count() as u32,
        )?;
    }
    Ok(())
}

/// Adds the changes that mark each address as bound to the allocation.
pub(super) fn bind(changes: &mut Vec<Change>, allocation: &Allocation, places: PreviousStates) {
    for (address, before) in places {
        let after = AddressState::Bound {
            node: allocation.node,
            key: allocation.key.clone(),
            generation: allocation.generation,
        };
        changes.push(Change::address(
            allocation.vswitch,
            address,
            before,
            Some(after),
        ));
    }
}
