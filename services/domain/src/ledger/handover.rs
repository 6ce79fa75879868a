//! Hand-over numbers, from which nodes derive the MED of a static address' route.
//!
//! A count of moves would fall back with a restore or a re-created claim, and a clock with a new leader. So each number is the greater of both.

use super::Ledger;
use crate::row::{Announce, Change, Claim, ClaimState};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// 2026-01-01, UTC. From then on, 32 bits of ticks last until 2059.
const EPOCH_WALL_MS: u64 = 1_767_225_600_000;
const TICK_MS: u64 = 250;
/// Leaves room to count on after a clock that was decades ahead.
const TICKS_MAX: u32 = u32::MAX - (1 << 24);
/// network.proto promises less than 2^32 - 2.
const HANDOVER_MAX: u32 = u32::MAX - 2;
/// A restored cluster's ticks run ahead by this, because the lost cluster's clocks may have been ahead of its own.
const RESTORE_LEAD_MS: u64 = 3_600_000;
/// The numbers above the floor that are kept for the strays of one address.
const STRAYS_MAX: u32 = 8;

fn ticks(wall_ms: u64) -> u32 {
    let ticks = wall_ms.saturating_sub(EPOCH_WALL_MS) / TICK_MS;
    ticks.min(TICKS_MAX.into()) as u32
}

impl Ledger {
    /// The number to announce for a static address' current holder; 0 unless its vSwitch uses BGP.
    pub fn handover(&self, address: IpAddr) -> u32 {
        if self
            .vswitch_containing(address)
            .is_none_or(|row| row.outside.announce != Announce::Bgp)
        {
            return 0;
        }
        let recorded = self.claim_with(address).map_or(0, |claim| claim.handover);
        if self.stray_holder(address).is_some() {
            // Another report may bring a later holder, which must win again.
            let strays = self.strays_at(address).take(STRAYS_MAX as usize).count() as u32;
            return recorded
                .max(self.handover_floor())
                .saturating_add(strays)
                .min(HANDOVER_MAX);
        }
        match recorded {
            // The backup may be older than the vSwitch's setting.
            0 => self.handover_floor(),
            recorded => recorded,
        }
    }

    /// The number of an egress claim's next announcer, after the one with `last`.
    pub(crate) fn next_announcer(&self, last: u32, wall_ms: u64) -> u32 {
        let lowest = ticks(wall_ms).max(self.handover_floor());
        lowest.max(last.saturating_add(1)).min(HANDOVER_MAX)
    }

    /// Above all numbers of the lost cluster; 0 if there was no restore.
    fn handover_floor(&self) -> u32 {
        self.recovery().map_or(0, |row| {
            ticks(row.began_wall_ms.saturating_add(RESTORE_LEAD_MS))
        })
    }

    /// Numbers the claims that get a new holder. It sees the changes of every decision, so a new command cannot forget it.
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

    /// A claim that has a number goes on counting while BGP is off: a router may still have its old route when BGP is back.
    fn needs_number(&self, before: Option<&Claim>, after: &Claim) -> bool {
        matches!(after.state, ClaimState::Bound { .. })
            && before.is_none_or(|before| before.state != after.state)
            && (after.handover != 0
                || self
                    .vswitch(after.vswitch)
                    .is_some_and(|row| row.outside.announce == Announce::Bgp))
    }

    fn next_handover(&self, claim: &Claim) -> u32 {
        let (mut previous, mut wall_ms) = (claim.handover, self.wall_time_ms);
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
