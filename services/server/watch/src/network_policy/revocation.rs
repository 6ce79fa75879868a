//! Finds the addresses that must be removed from a node's rules because their pods have released
//! them. It uses only the ledger, so it works even on a leader that has no report from the
//! operator. This module does no I/O.

use berth_domain::Ledger;
use berth_domain::event::EventGroup;
use berth_domain::row::{Allocation, Change, UNKNOWN_PARAMETERS};
use berth_policy::peer_addresses;
use berth_proto::v1::HeldPeers;
use berthd_replica::planted::{self, Planted};
use std::net::IpAddr;

/// Returns the addresses that a node's rules allow, but that have been released since those rules
/// were made. This includes addresses that another pod now has.
///
/// Returns `None` during a recovery. The ledger then lacks some running pods, and no addresses are
/// assigned anyway.
pub(crate) fn revoked(ledger: &Ledger, held: &HeldPeers) -> Option<Vec<IpAddr>> {
    if ledger.is_recovering() {
        return None;
    }
    if planted::has(Planted::ReleasedKeepsRights) {
        return Some(Vec::new());
    }
    let is_kept = |address: IpAddr| {
        let holder = ledger.holder(address);
        holder.is_some_and(|row| was_bound_at(ledger, row, held.revision))
            || ledger.stray_holder(address).is_some()
            // Keep addresses outside Berth's subnets, because only the operator's reports can show
            // that a pod on another network has ended.
            || ledger.vswitch_containing(address).is_none()
    };
    let addresses = held.addresses.iter().flat_map(peer_addresses::decode);
    Some(addresses.filter(|address| !is_kept(*address)).collect())
}

fn was_bound_at(ledger: &Ledger, row: &Allocation, revision: u64) -> bool {
    let is_adopted = row.parameters == UNKNOWN_PARAMETERS;
    if revision > ledger.revision().0 {
        // The node's rules are from a later revision than this ledger has, so they come from a
        // different ledger. A pod from those rules can only be in this ledger if it was imported or
        // recovered.
        return is_adopted;
    }
    // A generation normally shows when a pod started. But a recovery gives new generations to the
    // running pods that it restores. For those, we only know that they started after the backup.
    let is_from_lost_time = ledger.recovery().is_some_and(|recovery| {
        let is_before_end = recovery.closed.is_none_or(|closed| revision < closed.0);
        is_before_end && (revision > recovery.follows.0 || row.generation.0 <= recovery.follows.0)
    });
    row.generation.0 <= revision || is_adopted && is_from_lost_time
}

/// Returns the addresses that their pods release in this event group.
pub(crate) fn released(group: &EventGroup) -> Vec<IpAddr> {
    if planted::has(Planted::ReleasedKeepsRights) {
        return Vec::new();
    }
    ended(group)
        .flat_map(|row| &row.addresses)
        .copied()
        .collect()
}

/// Returns the allocations whose pods lose their addresses in this event group.
pub(super) fn ended(group: &EventGroup) -> impl Iterator<Item = &Allocation> {
    group.changes.iter().filter_map(|change| {
        let Change::Allocation { before, after, .. } = change else {
            return None;
        };
        let before = before.as_deref().filter(|row| !row.is_standby)?;
        let is_unchanged = after.as_deref().is_some_and(|after| {
            after.pod == before.pod && after.addresses == before.addresses && !after.is_standby
        });
        (!is_unchanged).then_some(before)
    })
}
