//! Deletes the ledger rows of free addresses that are not being reused. Such rows pile up after a
//! peak in the number of pods, or come from an earlier release.

use super::{Effect, IpAllocatorState, Pool, Tag};
use berth_domain::apply::ADDRESSES_MAX;
use berth_domain::command::{Command, Forget};
use std::net::IpAddr;

/// How long the ledger must have had surplus rows for free addresses before they are deleted. The
/// delay gives a new leader time to learn which of these addresses are still in some node's
/// NetworkPolicy rules. The rows of those addresses must be kept.
const SURPLUS_MS: u64 = 30_000;
/// The number of surplus rows for free addresses that the ledger may keep. Deleting so few rows is
/// not worth an event in the history.
const SURPLUS_MIN: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Forgetting {
    /// The time at which the surplus rows are deleted, or `None` if there is no surplus.
    due_ms: Option<u64>,
    /// The addresses whose rows the pending proposal deletes. They are reserved, so that no pod
    /// gets one meanwhile.
    pub addresses: Vec<IpAddr>,
}

impl IpAllocatorState {
    pub(super) fn forget_surplus(&mut self, now_ms: u64, out: &mut Vec<Effect>) {
        let Pool::Ready(pool, _) = &mut self.pool else {
            return;
        };
        if !self.forgetting.addresses.is_empty() {
            return;
        }
        if pool.surplus().nth(SURPLUS_MIN).is_none() {
            self.forgetting.due_ms = None;
            return;
        }
        let due_ms = *self.forgetting.due_ms.get_or_insert(now_ms + SURPLUS_MS);
        if now_ms < due_ms {
            return out.push(Effect::WakeAt(due_ms));
        }
        // The NetworkPolicy rules on an unresponsive node may still treat a free address as
        // belonging to its previous pod. Keep the rows of such addresses, because the next leader
        // needs the rows to find them.
        let known = pool.surplus().filter(|free| !self.deferred.is_stale(free));
        let mut addresses = Vec::from_iter(known.take(ADDRESSES_MAX));
        addresses.retain(|address| pool.set_aside(*address));
        if addresses.is_empty() {
            return self.on_forgotten(false, now_ms, out);
        }
        self.forgetting.addresses.clone_from(&addresses);
        let vswitch = self.row.id;
        self.propose(
            Command::Forget(Forget { vswitch, addresses }),
            Tag::Forget,
            out,
        );
    }

    /// Handles the result of a proposal to delete rows. The ledger rejects that command below
    /// cluster version 11, and during a recovery.
    pub(super) fn on_forgotten(&mut self, has_helped: bool, now_ms: u64, out: &mut Vec<Effect>) {
        let addresses = std::mem::take(&mut self.forgetting.addresses);
        // Cancel the reservations only after a failure. After a success, the resulting ledger
        // changes end them.
        if !has_helped && let Pool::Ready(pool, _) = &mut self.pool {
            pool.give_back(&addresses);
            self.forgetting.due_ms = None;
        }
        self.forget_surplus(now_ms, out);
    }
}
