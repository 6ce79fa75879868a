//! Repairs IPv4-mapped addresses (`::ffff:10.0.0.8`) when the cluster version rises to 5.
//!
//! Versions 1 to 4 accepted a pair such as 10.0.0.7 and ::ffff:10.0.0.8 as one address of each IP
//! family. The mapped address is replaced by a real IPv6 address, and released. No pod can be using
//! it, because the kernel rejects an IPv4 address with an IPv6 prefix length.

use crate::address::{AddressRange, Family, merge, number};
use crate::apply::{Context, ending, recovering};
use crate::choose;
use crate::id::{NodeId, VSwitchId};
use crate::row::{AddressState, Allocation, Change, Claim, ClaimState, Phase, VSwitch};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// Replaces IPv4-mapped addresses with real IPv6 addresses, wherever possible.
///
/// An address stays as it is if no IPv6 address is free, or if it is on an ENI or in a cloud job.
/// Leaving it does no harm.
pub(super) fn repair_mapped_addresses(context: &Context, changes: &mut Vec<Change>) {
    let ledger = context.ledger;
    let exclusions = |row| normalize_exclusions(context, row);
    changes.extend(ledger.vswitches().filter_map(exclusions));
    if recovering::check_not_recovering(context).is_err() {
        return;
    }
    let claims: Vec<&Arc<Claim>> = ledger
        .claims()
        .filter(|row| is_damaged(&row.addresses))
        .collect();
    let of_node = |id| ledger.node_allocations(id);
    let bound = ledger.nodes().flat_map(|node| of_node(node.id));
    let dynamic: Vec<&Arc<Allocation>> = bound
        .filter(|row| row.claim.is_none() && is_damaged(&row.addresses))
        .collect();
    let mut wanted: BTreeMap<VSwitchId, usize> = BTreeMap::new();
    let of_claims = claims.iter().map(|row| row.vswitch);
    for vswitch in of_claims.chain(dynamic.iter().map(|row| row.vswitch)) {
        *wanted.entry(vswitch).or_default() += 1;
    }
    let mut free: BTreeMap<VSwitchId, Vec<IpAddr>> = { wanted.into_iter() }
        .filter_map(|(id, count)| {
            let row = ledger.vswitch(id)?;
            Some((id, choose::free(ledger, row, Family::V6, count)))
        })
        .collect();
    let mut next = |vswitch| free.get_mut(&vswitch).and_then(Vec::pop);
    for claim in claims {
        repair_claim(context, changes, claim, &mut next);
    }
    for row in dynamic.into_iter().filter(|row| row.eni.is_none()) {
        if let Some(new) = next(row.vswitch) {
            repair_allocation(context, changes, row, new);
        }
    }
}

fn is_mapped(address: &IpAddr) -> bool {
    address.to_canonical() != *address
}

fn is_damaged(addresses: &[IpAddr]) -> bool {
    addresses.iter().any(is_mapped)
}

fn replace_mapped(addresses: &[IpAddr], new: IpAddr) -> Vec<IpAddr> {
    let own = addresses.iter().copied();
    own.map(|address| if is_mapped(&address) { new } else { address })
        .collect()
}

fn repair_claim(
    context: &Context,
    changes: &mut Vec<Change>,
    claim: &Arc<Claim>,
    next: &mut impl FnMut(VSwitchId) -> Option<IpAddr>,
) {
    let holder = match &claim.state {
        ClaimState::Bound { key, .. } => context.ledger.allocation(key),
        ClaimState::Held { .. } => None,
    };
    let is_on_no_eni = |address: &IpAddr| {
        let state = context.ledger.address_state(*address);
        matches!(state, Some(AddressState::Held { on: None, .. }))
    };
    let is_free_to_go = match holder {
        Some(holder) => holder.eni.is_none(),
        None => claim.addresses.iter().all(is_on_no_eni),
    };
    let Some(new) = is_free_to_go.then(|| next(claim.vswitch)).flatten() else {
        return;
    };
    match holder {
        Some(holder) => repair_allocation(context, changes, holder, new),
        None => {
            let held = AddressState::Held {
                claim: claim.id,
                on: None,
            };
            swap(context, changes, claim.vswitch, &claim.addresses, new, held);
        }
    }
    let after = Claim {
        addresses: replace_mapped(&claim.addresses, new),
        ..(**claim).clone()
    };
    changes.push(ending::claim_change(claim, after));
}

fn repair_allocation(
    context: &Context,
    changes: &mut Vec<Change>,
    row: &Arc<Allocation>,
    new: IpAddr,
) {
    let after = Allocation {
        addresses: replace_mapped(&row.addresses, new),
        ..(**row).clone()
    };
    changes.push(Change::Allocation {
        key: row.key.clone(),
        before: Some(row.clone()),
        after: Some(Arc::new(after)),
    });
    let bound = AddressState::Bound {
        node: row.node,
        key: row.key.clone(),
        generation: row.generation,
    };
    swap(context, changes, row.vswitch, &row.addresses, new, bound);
}

/// Sets the address `new` to `state`. If the IPv4-mapped address that it replaces is in that same
/// state, the old address is released and starts its cooling period.
fn swap(
    context: &Context,
    changes: &mut Vec<Change>,
    vswitch: VSwitchId,
    addresses: &[IpAddr],
    new: IpAddr,
    state: AddressState,
) {
    for old in addresses.iter().filter(|address| is_mapped(address)) {
        let before = context.ledger.address_state(*old);
        if before.as_ref() == Some(&state) {
            let rest = ending::cooling(context, vswitch, NodeId(0), None);
            let old = old.to_canonical();
            changes.push(Change::address(vswitch, old, before, Some(rest)));
        }
    }
    let before = context.ledger.address_state(new);
    changes.push(Change::address(vswitch, new, before, Some(state)));
}

/// Returns the change that rewrites a vSwitch's IPv4-mapped exclusions as plain IPv4 ranges. An
/// exclusion in the mapped form did not stop a caller from requesting the plain IPv4 address. If an
/// excluded address is in use, the exclusions stay unchanged.
fn normalize_exclusions(context: &Context, row: &Arc<VSwitch>) -> Option<Change> {
    let span = |range: &AddressRange| (number(range.first), number(range.last));
    let plain = |range| {
        let (first, last) = span(range);
        AddressRange::from_numbers(first, last)
    };
    let excluded = merge(row.excluded.iter().map(plain).collect());
    let used = |range| {
        let (first, last) = span(range);
        context.ledger.addresses.span(first, last)
    };
    let is_used = { row.excluded.iter() }
        .flat_map(used)
        .any(|(_, place)| place.phase() != Phase::Free);
    (excluded != row.excluded && !is_used).then(|| Change::VSwitch {
        id: row.id,
        before: Some(row.clone()),
        after: Some(Arc::new(VSwitch {
            excluded,
            ..(**row).clone()
        })),
    })
}
