//! Avoids handing out "stale peers". These are free addresses that the NetworkPolicy rules on some
//! node still treat as belonging to their previous pod. A new pod would inherit that pod's access,
//! so they are handed out last.
//!
//! When the pool offers such an address, it is reserved and set aside here. It therefore has to be
//! skipped only once, no matter how many ADDs follow.

use super::Waiting;
use berth_domain::address::{AddressRange, Family};
use berth_domain::choose::{Families, VSwitchPool};
use berth_domain::row::Change;
use std::collections::{BTreeMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

#[derive(Debug, Default)]
pub(super) struct Deferred {
    stale_peers: Option<Arc<HashSet<IpAddr>>>,
    /// The deferred addresses of each IP family, keyed by a sequence number. The address that has
    /// been free the longest comes first.
    queues: [BTreeMap<u64, IpAddr>; 2],
    places: BTreeMap<IpAddr, u64>,
    last_place: u64,
}

impl Deferred {
    /// Replaces the set of addresses that must be deferred. Deferred addresses that are no longer
    /// in the set are returned to the pool.
    pub fn set_stale_peers(
        &mut self,
        stale_peers: Option<Arc<HashSet<IpAddr>>>,
        pool: Option<&mut VSwitchPool>,
    ) {
        if stale_peers.as_ref().map(Arc::as_ptr) == self.stale_peers.as_ref().map(Arc::as_ptr) {
            return;
        }
        self.stale_peers = stale_peers;
        let cleared = Vec::from_iter(
            self.places
                .keys()
                .copied()
                .filter(|address| !self.is_stale(address)),
        );
        cleared.iter().for_each(|address| self.forget(*address));
        if let Some(pool) = pool {
            pool.give_back(&cleared);
        }
    }

    /// Applies a ledger change to the pool. If the change affects an address that was set aside,
    /// that address is forgotten. This happens, for example, when a pod requests the address
    /// explicitly.
    pub fn observe(&mut self, pool: &mut VSwitchPool, change: &Change) {
        pool.observe(change);
        if let Change::Address { address, .. } = change {
            self.forget(*address);
        }
    }

    fn forget(&mut self, address: IpAddr) {
        if let Some(place) = self.places.remove(&address) {
            self.queues[Family::of_canonical(address) as usize].remove(&place);
        }
    }

    /// Forgets all deferred addresses. Call this when the pool is discarded, which also drops their
    /// reservations.
    pub fn clear(&mut self) {
        (self.queues, self.places) = Default::default();
    }

    /// Returns the number of complete address sets that are free, counting both the pool's
    /// addresses and the deferred ones.
    pub fn free_sets(&self, pool: &VSwitchPool, families: Families) -> u128 {
        let free = |family| {
            let deferred = self.queues[family as usize].len() as u128;
            pool.available(family) + pool.remembered(family) + deferred
        };
        families.iter().map(free).min().unwrap_or(0)
    }

    /// Takes address sets for a request from the pool. It skips and sets aside any address that
    /// NetworkPolicy rules still associate with a previous pod.
    pub(crate) fn take_others(
        &mut self,
        pool: &mut VSwitchPool,
        waiting: &Waiting,
        ranges: Option<&[AddressRange]>,
    ) -> Vec<Vec<IpAddr>> {
        if self.stale_peers.is_none() {
            return pool.take_within(waiting.count, waiting.families, ranges);
        }
        let mut take = |pool: &mut VSwitchPool| loop {
            let set = pool.take_within(1, waiting.families, ranges).pop()?;
            if !set.iter().any(|address| self.is_stale(address)) {
                return Some(set);
            }
            for address in set {
                if self.is_stale(&address) {
                    self.set_aside(address)
                } else {
                    pool.give_back(&[address])
                }
            }
        };
        (0..waiting.count).map_while(|_| take(pool)).collect()
    }

    /// Takes address sets for a request. If an IP family has no other free addresses, this uses the
    /// addresses that were set aside because NetworkPolicy rules still refer to them.
    pub(crate) fn take_any(
        &mut self,
        pool: &mut VSwitchPool,
        waiting: &Waiting,
    ) -> Vec<Vec<IpAddr>> {
        let ranges = waiting.ranges.as_deref();
        let fits = |address: &IpAddr| {
            ranges.is_none_or(|all| all.iter().any(|range| range.contains(*address)))
        };
        for family in waiting.families.iter() {
            if ranges.is_some() || pool.available(family) == 0 {
                let fitting = self.queues[family as usize].values().copied().filter(fits);
                let oldest = Vec::from_iter(fitting.take(waiting.count as usize));
                oldest.iter().for_each(|address| self.forget(*address));
                pool.give_back(&oldest);
            }
        }
        pool.take_within(waiting.count, waiting.families, ranges)
    }

    pub fn is_stale(&self, address: &IpAddr) -> bool {
        self.stale_peers
            .as_ref()
            .is_some_and(|all| all.contains(address))
    }

    fn set_aside(&mut self, address: IpAddr) {
        self.last_place += 1;
        self.places.insert(address, self.last_place);
        self.queues[Family::of_canonical(address) as usize].insert(self.last_place, address);
    }
}
