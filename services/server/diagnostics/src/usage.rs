//! How the address space is used: maps, forecasts, search and warnings. Nothing here decides who gets an address.

pub(crate) mod forecast;
pub mod forecaster;
pub(crate) mod index;
pub mod map;
mod networks;
pub mod quotas;
pub mod search;
pub mod warnings;

use berth_domain::Ledger;
use berth_domain::address::{AddressRange, Subnet};
use berth_domain::id::NetworkName;
use berth_domain::row::VSwitch;
use std::collections::HashMap;
use std::sync::Arc;

/// The tag with a vSwitch's warning threshold, in per cent.
pub const WARN_AT: &str = "warn-at";
const WARNING_PERCENT: u32 = 80;

/// How full one subnet is, or the part of it that some networks may use.
#[derive(Clone, Debug)]
pub struct Fill {
    /// Whose subnet it is.
    pub vswitch: Arc<VSwitch>,
    /// The vSwitch's subnet of one address family.
    pub subnet: Subnet,
    /// The part that is counted; empty = the whole subnet.
    pub ranges: Vec<AddressRange>,
    /// The networks that are limited to that part.
    pub networks: Vec<NetworkName>,
    /// Addresses that are not excluded.
    pub usable: f64,
    /// Those of them that are not free.
    pub used: f64,
}

impl Fill {
    /// Of every subnet, and of every part to which a network is limited.
    pub fn all(ledger: &Ledger) -> Vec<Self> {
        let one = |row: &Arc<VSwitch>, subnet: &Subnet| {
            Some(networks::SubnetUse::of(ledger, row, subnet)?.fills(row))
        };
        ledger
            .vswitches()
            .flat_map(|row| row.subnets().filter_map(move |subnet| one(row, subnet)))
            .flatten()
            .collect()
    }

    /// A subnet without usable addresses is full.
    pub fn percent(&self) -> f64 {
        if self.usable > 0.0 {
            100.0 * self.used / self.usable
        } else {
            100.0
        }
    }

    /// From here on it needs attention.
    pub fn warning_percent(&self) -> u32 {
        let tag = self
            .vswitch
            .tags()
            .iter()
            .find(|tag| tag.key.as_str() == WARN_AT);
        tag.and_then(|tag| percent(tag.value.as_str()))
            .unwrap_or(WARNING_PERCENT)
    }
}

/// The free addresses that pods can get in a vSwitch. Each pod needs one of every family.
pub fn available(ledger: &Ledger, row: &VSwitch) -> u128 {
    let free = |subnet| Some(networks::SubnetUse::of(ledger, row, subnet)?.available());
    row.subnets().filter_map(free).min().unwrap_or(0)
}

/// Reads "90" or "90%".
pub fn percent(text: &str) -> Option<u32> {
    text.trim_end_matches('%')
        .parse()
        .ok()
        .filter(|percent| (1..=100).contains(percent))
}

/// A vSwitch's tags, as the API has them.
pub fn tags(row: &VSwitch) -> HashMap<String, String> {
    row.tags()
        .iter()
        .map(|tag| (tag.key.to_string(), tag.value.to_string()))
        .collect()
}
