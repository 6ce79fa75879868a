//! Drops the rows of free addresses that new pods have not taken, as after a peak, or in a ledger of an earlier release.

use super::{Effect, IpAllocatorState, Pool, Tag};
use berth_domain::apply::ADDRESSES_MAX;
use berth_domain::command::{Command, Forget};
use std::net::IpAddr;

/// A surplus must last this long. A new leader has learnt by then which addresses a node may still admit.
const SURPLUS_MS: u64 = 30_000;
/// Fewer rows are not worth an event.
const SURPLUS_MIN: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Forgetting {
    /// When the surplus goes; none = there is none.
    due_ms: Option<u64>,
    /// The addresses of the command in the journal. They are promised, so that no pod gets one meanwhile.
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
        // The next leader finds the addresses that a silent node still admits by their rows.
        let known = pool.surplus().filter(|free| !self.deferred.is_stale(free));
        let mut addresses = Vec::from_iter(known.take(ADDRESSES_MAX));
        addresses.retain(|address| pool.promise(*address));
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

    /// The command is refused below cluster version 11, and during a recovery.
    pub(super) fn on_forgotten(&mut self, has_helped: bool, now_ms: u64, out: &mut Vec<Effect>) {
        let addresses = std::mem::take(&mut self.forgetting.addresses);
        // After a success the change ends the promises.
        if !has_helped && let Pool::Ready(pool, _) = &mut self.pool {
            pool.give_back(&addresses);
            self.forgetting.due_ms = None;
        }
        self.forget_surplus(now_ms, out);
    }
}
