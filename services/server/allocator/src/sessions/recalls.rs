//! Tracks which lent addresses the agents must return. An address is recalled in these cases:
//! - An administrator removes its node.
//! - An administrator shrinks or deletes its vSwitch.
//! - Someone requests exactly this address.
//!
//! The recall is repeated for as long as the addresses block that change.

use berth_domain::id::{NodeName, VSwitchId};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// How long a recall stays in effect. An agent receives it with its next session renewal, and then
/// returns the addresses immediately.
const WANTED_MS: u64 = 60_000;

/// Selects lent addresses to recall: those lent to a node, those of a vSwitch, or a single one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lent {
    To(NodeName),
    Of(VSwitchId),
    /// A single address that was explicitly requested.
    Named(IpAddr),
}

/// The current recalls of lent addresses, each with the monotonic time at which it expires.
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
