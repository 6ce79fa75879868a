//! The lent addresses that agents must return, because an administrator removes their node, or shrinks or deletes their vSwitch,
//! or because somebody names them. The request is repeated while they block the change.

use berth_domain::id::{NodeName, VSwitchId};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// An agent hears of it with its next renewal, and returns it at once.
const WANTED_MS: u64 = 60_000;

/// Of what lent addresses are.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lent {
    To(NodeName),
    Of(VSwitchId),
    /// One address, which somebody has asked for by name.
    Named(IpAddr),
}

/// See the module; monotonic times.
#[derive(Debug, Default)]
pub(super) struct Recalls(BTreeMap<Lent, u64>);

// === impl Recalls ===

impl Recalls {
    pub fn add(&mut self, lent: Lent, now_ms: u64) {
        self.0.retain(|_, until_ms| now_ms < *until_ms);
        self.0.insert(lent, now_ms + WANTED_MS);
    }

    pub fn has(&self, lent: &Lent, now_ms: u64) -> bool {
        self.0.get(lent).is_some_and(|until_ms| now_ms < *until_ms)
    }

    pub fn named(&mut self, now_ms: u64) -> Vec<IpAddr> {
        self.0.retain(|_, until_ms| now_ms < *until_ms);
        let named = self.0.keys().filter_map(|lent| match lent {
            Lent::Named(address) => Some(*address),
            _ => None,
        });
        named.collect()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
