//! Frees warm (pre-allocated) addresses when their vSwitch shrinks or is deleted, so that they do
//! not block an administrator's change.

use super::Context;
use super::bind::addresses::is_ours;
use crate::row::{AddressState, Change, VSwitch};
use crate::version::MACHINES;
use std::net::IpAddr;

/// Returns the changes that free the vSwitch's pre-allocated addresses that match the predicate
/// `goes`. Before cluster version 5, it frees nothing.
///
/// Two kinds of addresses are skipped:
/// - those on an ENI that Berth manages, because only a cloud job can remove them, and
/// - those lent to an agent, because a pod may be using them by now.
pub(super) fn given_back(
    context: &Context,
    vswitch: &VSwitch,
    goes: impl Fn(IpAddr) -> bool,
) -> Vec<Change> {
    let ledger = context.ledger;
    // Free nothing during a recovery, because a pod may be using an address that looks
    // pre-allocated.
    if ledger.version() < MACHINES || ledger.is_recovering() {
        return Vec::new();
    }
    let rows = ledger
        .addresses(vswitch.id)
        .filter(|(address, _)| goes(*address));
    let warm = rows.filter(|(_, state)| {
        matches!(state, AddressState::Idle { node, eni } if !is_ours(context, *node, eni.as_ref()))
    });
    let free = |(address, before)| {
        let after = AddressState::Free {
            since: context.revision,
        };
        Change::address(vswitch.id, address, Some(before), Some(after))
    };
    warm.map(free).collect()
}
