//! Which addresses have lost their rights, by the ledger alone. A leader without facts can still say that. Pure.

use berth_domain::Ledger;
use berth_domain::event::EventGroup;
use berth_domain::row::{Allocation, Change, UNKNOWN_PARAMETERS};
use berth_policy::peer_addresses;
use berth_proto::v1::HeldPeers;
use berthd_replica::planted::{self, Planted};
use std::net::IpAddr;

/// Those of a node's peers that have been released since its revision, even if they are bound again.
///
/// None while a recovery is open: the ledger lacks running pods then, and hands out no address.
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
            // Only the facts can tell that another network's pod has ended.
            || ledger.vswitch_containing(address).is_none()
    };
    let addresses = held.addresses.iter().flat_map(peer_addresses::decode);
    Some(addresses.filter(|address| !is_kept(*address)).collect())
}

fn was_bound_at(ledger: &Ledger, row: &Allocation, revision: u64) -> bool {
    let is_adopted = row.parameters == UNKNOWN_PARAMETERS;
    if revision > ledger.revision().0 {
        // The node's rules are from another ledger, whose pods this one can only have imported.
        return is_adopted;
    }
    // A recovery gives running pods new generations. It cannot tell when they started, except that it was after the backup.
    let is_from_lost_time = ledger.recovery().is_some_and(|recovery| {
        let is_before_end = recovery.closed.is_none_or(|closed| revision < closed.0);
        is_before_end && (revision > recovery.follows.0 || row.generation.0 <= recovery.follows.0)
    });
    row.generation.0 <= revision || is_adopted && is_from_lost_time
}

/// The addresses that lose their holder in this group.
pub(crate) fn released(group: &EventGroup) -> Vec<IpAddr> {
    if planted::has(Planted::ReleasedKeepsRights) {
        return Vec::new();
    }
    ended(group)
        .flat_map(|row| &row.addresses)
        .copied()
        .collect()
}

/// The allocations that stop holding their addresses in this group.
pub(super) fn ended(group: &EventGroup) -> impl Iterator<Item = &Allocation> {
    group.changes.iter().filter_map(|change| {
        let Change::Allocation { before, after, .. } = change else {
            return None;
        };
        let before = before.as_deref().filter(|row| !row.is_standby)?;
        let stays = after.as_deref().is_some_and(|after| {
            after.pod == before.pod && after.addresses == before.addresses && !after.is_standby
        });
        (!stays).then_some(before)
    })
}
