//! Helpers with which the leader chooses addresses for pods and claims.
//!
//! A choice is based on a view of the ledger that may be stale, so the ledger validates it. If the
//! ledger answers [`crate::outcome::Refusal::Taken`], the leader chooses again.

mod free;
pub mod node;
pub mod vswitch;

pub use free::{
    Shortage, addresses_in_ranges, all_free, are_within, complete_sets, former_set, free, free_sets,
};
pub use node::{Barred, NodeStock};
pub use vswitch::VSwitchPool;

use crate::address::Family;
use crate::row::VSwitch;
use std::net::IpAddr;

/// The addresses for one pod interface: one for each IP family, with IPv4 first.
pub type AddressSet = Vec<IpAddr>;

/// The IP families that an [`AddressSet`] contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Families {
    /// True if the set has an IPv4 address.
    pub v4: bool,
    /// True if the set has an IPv6 address.
    pub v6: bool,
}

// === impl Families ===

impl Families {
    /// Returns the vSwitch's IP families. A pod interface needs an address of each.
    pub fn of(vswitch: &VSwitch) -> Self {
        Self {
            v4: vswitch.ipv4.is_some(),
            v6: vswitch.ipv6.is_some(),
        }
    }

    pub fn only(family: Family) -> Self {
        Self {
            v4: family == Family::V4,
            v6: family == Family::V6,
        }
    }

    /// Iterates over the included families, IPv4 first.
    pub fn iter(self) -> impl Iterator<Item = Family> {
        Family::ALL.into_iter().filter(move |family| match family {
            Family::V4 => self.v4,
            Family::V6 => self.v6,
        })
    }
}
