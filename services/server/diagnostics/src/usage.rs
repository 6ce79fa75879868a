//! Reports how the address space is used: address maps, forecasts, search and warnings. Nothing
//! here affects which address a pod gets.

pub(crate) mod forecast;
pub mod forecaster;
pub(crate) mod index;
pub mod map;
mod networks;
pub mod quotas;
pub mod search;
mod silence;
pub mod warnings;

use berth_domain::Ledger;
use berth_domain::address::{AddressRange, Subnet};
use berth_domain::id::NetworkName;
use berth_domain::row::VSwitch;
use std::collections::HashMap;
use std::sync::Arc;

/// The key of the vSwitch tag that sets the usage, in percent, at which the vSwitch is reported as
/// nearly full.
pub const WARN_AT: &str = "warn-at";
/// The usage, in percent, at which a subnet or a quota is reported as nearly full, unless a
/// `warn-at` tag sets another value.
const WARNING_PERCENT: u32 = 80;

/// The usage of one subnet, or of a range within it to which some networks are limited.
#[derive(Clone, Debug)]
pub struct SubnetUsage {
    /// The vSwitch that the subnet belongs to.
    pub vswitch: Arc<VSwitch>,
    /// The vSwitch's subnet for one IP family.
    pub subnet: Subnet,
    /// The address ranges that are counted. Empty if the whole subnet is counted.
    pub ranges: Vec<AddressRange>,
    /// The networks whose CNI configuration limits them to `ranges`.
    pub networks: Vec<NetworkName>,
    /// The number of addresses that are not excluded.
    pub usable: f64,
    /// The number of usable addresses that are not free.
    pub used: f64,
}

impl SubnetUsage {
    /// Returns the usage of every subnet, and of every range within a subnet to which some network
    /// is limited.
    pub fn all(ledger: &Ledger) -> Vec<Self> {
        let fills_of = |row: &Arc<VSwitch>, subnet: &Subnet| {
            Some(networks::SubnetUse::of(ledger, row, subnet)?.fills(row))
        };
        ledger
            .vswitches()
            .flat_map(|row| {
                row.subnets()
                    .filter_map(move |subnet| fills_of(row, subnet))
            })
            .flatten()
            .collect()
    }

    /// Returns the percentage of usable addresses that are in use. A subnet without usable
    /// addresses counts as 100 % full.
    pub fn percent(&self) -> f64 {
        if self.usable > 0.0 {
            100.0 * self.used / self.usable
        } else {
            100.0
        }
    }

    /// Returns the usage, in percent, at which this subnet is reported as nearly full.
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

/// Returns how many more pods can get an address in this vSwitch. Each pod needs one of every IP
/// family, so this is the smallest number of free addresses among the families.
pub fn available(ledger: &Ledger, row: &VSwitch) -> u128 {
    let free = |subnet| Some(networks::SubnetUse::of(ledger, row, subnet)?.available());
    row.subnets().filter_map(free).min().unwrap_or(0)
}

/// Parses a percentage from 1 to 100, written as "90" or "90%".
pub fn percent(text: &str) -> Option<u32> {
    text.trim_end_matches('%')
        .parse()
        .ok()
        .filter(|percent| (1..=100).contains(percent))
}

/// Returns a vSwitch's tags as the map that the API uses.
pub fn tags(row: &VSwitch) -> HashMap<String, String> {
    row.tags()
        .iter()
        .map(|tag| (tag.key.to_string(), tag.value.to_string()))
        .collect()
}
