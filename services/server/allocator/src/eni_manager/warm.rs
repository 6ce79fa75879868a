//! Manages a node's warm addresses, which are allocated to the node before any pod needs them. ADDs
//! use them first, and the actor refills them in the background.

use crate::term::LedgerView;
use berth_domain::address::Family;
use berth_domain::apply::ADDRESSES_MAX;
use berth_domain::choose::{Barred, Families, NodeStock};
use berth_domain::id::{EniId, VSwitchId};
use berth_domain::row::{Change, VSwitch};
use berthd_facts::Facts;
use std::net::IpAddr;

/// How long a node waits before it asks an exhausted vSwitch for warm (pre-allocated) addresses
/// again. Pre-allocation is only an optimization, so waiting pods on other nodes come first.
const REST_MS: u64 = 5_000;

#[derive(Debug)]
pub(super) struct Warm {
    stock: NodeStock,
    /// The monotonic time before which no addresses are requested or freed.
    rest_until_ms: u64,
}

/// The warm (pre-allocated) addresses that a node lacks, and should request from a vSwitch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Shortfall {
    pub vswitch: VSwitchId,
    pub families: Families,
    pub count: u32,
}

// === impl Warm ===

impl Warm {
    pub fn new(stock: NodeStock) -> Self {
        Self {
            stock,
            rest_until_ms: 0,
        }
    }

    /// Takes one warm (pre-allocated) address of each IP family, or returns `None` if there is no
    /// complete set. The NetworkPolicy rules on some node may still treat an address as its
    /// previous pod's. Such addresses are used last.
    pub fn take(
        &mut self,
        vswitch: VSwitchId,
        families: Families,
        barred: Barred<'_>,
        facts: &Facts,
    ) -> Option<(Option<EniId>, Vec<IpAddr>)> {
        self.take_unless_stale(vswitch, families, barred, facts)
            .or_else(|| self.stock.take_except(vswitch, families, barred))
    }

    /// Works like `take`, but never returns an address that some node's NetworkPolicy rules still
    /// associate with a previous pod. See [`Facts::stale_peers`].
    pub(crate) fn take_unless_stale(
        &mut self,
        vswitch: VSwitchId,
        families: Families,
        barred: Barred<'_>,
        facts: &Facts,
    ) -> Option<(Option<EniId>, Vec<IpAddr>)> {
        let mut passed = Vec::new();
        let mut found = None;
        while let Some((eni, set)) = self.stock.take_except(vswitch, families, barred) {
            let stale_peers = facts.stale_peers();
            let is_stale = |address: &IpAddr| {
                stale_peers
                    .as_ref()
                    .is_some_and(|all| all.contains(address))
            };
            if !set.iter().any(is_stale) {
                found = Some((eni, set));
                break;
            }
            let (stale, others): (Vec<_>, Vec<_>) = set.into_iter().partition(is_stale);
            passed.extend(stale);
            self.stock.give_back(&others);
        }
        self.stock.give_back(&passed);
        found
    }

    /// Returns the node's stock of addresses that no pod is using.
    pub(crate) fn stock(&self) -> &NodeStock {
        &self.stock
    }

    /// Makes addresses that were taken but not used available again.
    pub(crate) fn give_back(&mut self, addresses: &[IpAddr]) {
        self.stock.give_back(addresses);
    }

    pub fn observe(&mut self, change: &Change) {
        self.stock.observe(change);
    }

    /// Takes the warm (pre-allocated) addresses that the node should not keep. These are the
    /// addresses above the node's target, and those from any vSwitch other than `home`. The caller
    /// must free them.
    pub(crate) fn surplus(
        &mut self,
        home: Option<VSwitchId>,
        now_ms: u64,
    ) -> Option<(VSwitchId, Vec<IpAddr>)> {
        if now_ms < self.rest_until_ms {
            None
        } else {
            self.stock.take_surplus(home)
        }
    }

    /// Returns the addresses that should be requested now to reach the node's target, and records
    /// them as requested.
    pub(crate) fn shortfall(&mut self, vswitch: &VSwitch, now_ms: u64) -> Option<Shortfall> {
        if self.stock.node().warm_target == 0 || now_ms < self.rest_until_ms {
            return None;
        }
        let families = Families::of(vswitch);
        // Request no more than fits into one ledger command. The cast is safe, because the quotient
        // is small.
        let fit = (ADDRESSES_MAX / families.iter().count().max(1)) as u32;
        let count = self.stock.sets_to_request(vswitch.id, families).min(fit);
        if count == 0 {
            return None;
        }
        self.stock.record_request(vswitch.id, count);
        Some(Shortfall {
            vswitch: vswitch.id,
            families,
            count,
        })
    }

    /// Records that a request for `count` address sets has ended, whether or not it succeeded.
    pub fn answered(&mut self, vswitch: VSwitchId, count: u32) {
        self.stock.record_response(vswitch, count);
    }

    /// Pauses requests after one has failed, and returns the time at which to try again.
    pub(crate) fn pause(&mut self, now_ms: u64) -> u64 {
        self.rest_until_ms = now_ms + REST_MS;
        self.rest_until_ms
    }

    /// Returns the total number of warm (pre-allocated) IPv4 and IPv6 addresses.
    pub fn len(&self, view: &LedgerView) -> usize {
        let of = |vswitch: VSwitchId| {
            Family::ALL
                .into_iter()
                .map(|family| self.stock.warm(vswitch, family))
                .sum::<usize>()
        };
        view.vswitches().map(|vswitch| of(vswitch.id)).sum()
    }
}
