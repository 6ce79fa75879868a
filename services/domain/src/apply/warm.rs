//! Frees warm (pre-allocated) addresses when their vSwitch shrinks or is deleted, so that they do
//! not block an administrator's change.

use super::Context;
use super::bind::addresses::is_managed_eni;
use crate::legacy;
use crate::row::{AddressState, Change, VSwitch};
use std::net::IpAddr;

/// Returns the changes that free the vSwitch's pre-allocated addresses that match the predicate
/// `is_removed`.
///
/// Two kinds of addresses are skipped:
/// - those on an ENI that Berth manages, because only a cloud job can remove them, and
/// - those lent to an agent, because a pod may be using them by now.
pub(super) fn free_warm_addresses(
    context: &Context,
    vswitch: &VSwitch,
    is_removed: impl Fn(IpAddr) -> bool,
) -> Vec<Change> {
    let ledger = context.ledger;
    // Free nothing during a recovery, because a pod may be using an address that looks
    // pre-allocated.
    if ledger.is_recovering() || legacy::keeps_vswitch_for_warm_addresses(ledger) {
        return Vec::new();
    }
    let rows = ledger
        .addresses(vswitch.id)
        .filter(|(address, _)| is_removed(*address));
    let warm = rows.filter(|(_, state)| {
        matches!(state, AddressState::Idle { node, eni } if !is_managed_eni(context, *node, eni.as_ref()))
    });
    let free = |(address, before)| {
        let after = AddressState::Free {
            since: context.revision,
        };
        Change::address(vswitch.id, address, Some(before), Some(after))
    };
    warm.map(free).collect()
}
