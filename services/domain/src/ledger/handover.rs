//! Hand-over numbers, which make BGP routers prefer the route to the newest pod that has a static
//! address. Nodes derive the route's MED attribute from this number.
//!
//! The number must increase with each new pod. A counter alone would go back after a restore, or
//! when a claim is re-created. A clock alone could go back with a new leader. So the next number is
//! either the previous number plus one, or the current clock tick, whichever is greater.

use super::Ledger;
use crate::row::{Announce, Change, Claim, ClaimState};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// The time of tick 0, which is 2026-01-01 UTC. Counted from then, 32 bits of ticks last
/// until 2059.
const EPOCH_WALL_MS: u64 = 1_767_225_600_000;
/// The length of one clock tick in a hand-over number.
const TICK_MS: u64 = 250;
/// The highest tick that the clock can produce. If a clock is wrongly set decades ahead, this cap
/// leaves room for the hand-over numbers to keep increasing.
const TICKS_MAX: u32 = u32::MAX - (1 << 24);
/// The highest hand-over number. network.proto promises that the numbers stay below 2^32 - 2.
const HANDOVER_MAX: u32 = u32::MAX - 2;
/// After a restore, hand-over numbers are computed as if the clock were this far ahead. They must
/// exceed the numbers of the lost cluster, whose clocks may have been ahead.
const RESTORE_LEAD_MS: u64 = 3_600_000;
/// After a restore, several nodes may report a sandbox with the same address. This many hand-over
/// numbers are set aside to rank those sandboxes.
const STRAYS_MAX: u32 = 8;

fn ticks(wall_ms: u64) -> u32 {
    let ticks = wall_ms.saturating_sub(EPOCH_WALL_MS) / TICK_MS;
    ticks.min(TICKS_MAX.into()) as u32
}

impl Ledger {
    /// Returns the hand-over number to announce for a static address, which makes routers prefer
    /// its newest pod. Returns 0 unless the vSwitch uses BGP.
    pub fn handover(&self, address: IpAddr) -> u32 {
        if self
            .vswitch_containing(address)
            .is_none_or(|row| row.outside.announce != Announce::Bgp)
        {
            return 0;
        }
        let recorded = self.claim_with(address).map_or(0, |claim| claim.handover);
        if self.stray_holder(address).is_some() {
            // Add one for each sandbox that was reported with this address. If a later report
            // reveals a newer pod, that pod's route then gets a higher number and wins.
            let strays = self.strays_at(address).take(STRAYS_MAX as usize).count() as u32;
            return recorded
                .max(self.handover_floor())
                .saturating_add(strays)
                .min(HANDOVER_MAX);
        }
        match recorded {
            // The claim has no number, for example because the backup is from before BGP was turned
            // on.
            0 => self.handover_floor(),
            recorded => recorded,
        }
    }

    /// Returns the hand-over number for a new node that announces an egress address. It is higher
    /// than `last`, which is the previous announcer's number.
    pub(crate) fn next_announcer(&self, last: u32, wall_ms: u64) -> u32 {
        let lowest = ticks(wall_ms).max(self.handover_floor());
        lowest.max(last.saturating_add(1)).min(HANDOVER_MAX)
    }

    /// Returns a number above all hand-over numbers from before the last recovery, or 0 if there
    /// was no recovery.
    fn handover_floor(&self) -> u32 {
        self.recovery().map_or(0, |row| {
            ticks(row.began_wall_ms.saturating_add(RESTORE_LEAD_MS))
        })
    }

    /// Sets a new hand-over number on each claim that gets a new pod in `changes`. It runs for
    /// every command, so a new command cannot forget it.
    pub(super) fn number_handovers(&self, changes: &mut [Change]) {
        let mut numbered = BTreeMap::new();
        for change in changes {
            let Change::Claim { id, before, after } = change else {
                continue;
            };
            if let Some(number) = numbered.get(&*id) {
                before
                    .iter_mut()
                    .chain(after.iter_mut())
                    .for_each(|row| Arc::make_mut(row).handover = *number);
            }
            if let Some(after) = after
                .as_mut()
                .filter(|after| self.needs_number(before.as_deref(), after))
            {
                let number = self.next_handover(after);
                Arc::make_mut(after).handover = number;
                numbered.insert(*id, number);
            }
        }
    }

    /// Returns true if the claim gets a new pod, and needs a new hand-over number.
    ///
    /// Once a claim has a number, the number keeps increasing even while BGP is off. A router may
    /// still have the old route when BGP is turned on again.
    fn needs_number(&self, before: Option<&Claim>, after: &Claim) -> bool {
        matches!(after.state, ClaimState::Bound { .. })
            && before.is_none_or(|before| before.state != after.state)
            && (after.handover != 0
                || self
                    .vswitch(after.vswitch)
                    .is_some_and(|row| row.outside.announce == Announce::Bgp))
    }

    fn next_handover(&self, claim: &Claim) -> u32 {
        let mut previous = claim.handover;
        let mut wall_ms = self.wall_time_ms;
        if let Some(recovery) = self.recovery() {
            let since_ms = self.ledger_time_ms.saturating_sub(recovery.began_ms);
            wall_ms = wall_ms.max(
                recovery
                    .began_wall_ms
                    .saturating_add(RESTORE_LEAD_MS)
                    .saturating_add(since_ms),
            );
            previous = previous.max(self.handover_floor() + STRAYS_MAX);
        }
        let announced = claim
            .addresses
            .iter()
            .map(|address| self.handover(*address));
        announced
            .fold(previous, u32::max)
            .saturating_add(1)
            .max(ticks(wall_ms))
            .min(HANDOVER_MAX)
    }
}

#[cfg(test)]
mod tests;
