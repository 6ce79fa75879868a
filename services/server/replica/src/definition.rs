//! The subnets and address ranges that a network's CNI configuration defines. This module also
//! checks whether a vSwitch (Berth's record of a subnet) matches them.

use berth_domain::address::{AddressRange, Family, Subnet, number};
use berth_domain::row::VSwitch;
use std::net::IpAddr;
use std::sync::Arc;

/// The field name that errors report when a network's address configuration is invalid.
pub const FIELD: &str = "ipam";
/// Names the missing object in the error for a configured subnet that has no vSwitch yet. It is the
/// `what` field of that `Refusal::NotFound`.
pub const SUBNET: &str = "the vSwitch of subnet";
/// The most address ranges that an error message lists. Any further ranges are only counted.
const RANGES_NAMED_MAX: usize = 4;

/// The address ranges within a vSwitch that a network may use.
pub type Ranges = Arc<[AddressRange]>;

/// The address settings from a network's CNI configuration. See `NetworkDefinition` in
/// `allocator.proto`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Definition {
    /// The configured subnets: at most one per address family, IPv4 first.
    pub subnets: Vec<DefinedSubnet>,
    /// The address ranges that the network may use, across all its subnets.
    pub ranges: Ranges,
    /// A message for each configuration key that Berth cannot honour.
    pub refused: Vec<String>,
    /// A message for each configuration key that Berth does not recognize.
    pub unknown: Vec<String>,
    /// The `network_name` setting, with which the Whereabouts IPAM plugin selects a separate
    /// address space.
    pub network_name: String,
    /// Whether to honour the static-address annotations of Calico, kube-ovn, Spiderpool and Terway.
    pub peer_annotations: bool,
    /// True if the configuration names neither server endpoints nor an agent socket.
    ///
    /// Earlier releases ignored the subnets in a configuration, so their pods may have addresses
    /// outside those subnets. But those releases refused a minimal configuration, so such a network
    /// cannot have any of their pods.
    pub is_minimal: bool,
}

/// The IPv4 or IPv6 subnet that a network's CNI configuration defines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DefinedSubnet {
    /// The configuration key that defines the subnet, for example "ipam.range". Used in error
    /// messages.
    pub key: String,
    /// The subnet. It has a gateway only if the configuration sets one.
    pub subnet: Subnet,
    /// True if a vSwitch may be created for this subnet when none exists.
    pub may_create: bool,
}

/// Formats address ranges for a message, for example "10.0.0.5-10.0.0.9, 10.0.0.20". Lists at most
/// `RANGES_NAMED_MAX` of them.
pub fn describe_ranges(ranges: &[AddressRange]) -> String {
    let mut named: Vec<String> = ranges
        .iter()
        .take(RANGES_NAMED_MAX)
        .map(ToString::to_string)
        .collect();
    if ranges.len() > RANGES_NAMED_MAX {
        named.push(format!("{} more ranges", ranges.len() - RANGES_NAMED_MAX));
    }
    named.join(", ")
}

// === impl Definition ===

impl Definition {
    /// Returns true if the network may use the address. If the configuration defines no subnet,
    /// every address is allowed.
    pub fn allows(&self, address: IpAddr) -> bool {
        self.subnets.is_empty() || self.ranges.iter().any(|range| range.contains(address))
    }

    /// Returns the ranges that the network is restricted to, or `None` if it may use all addresses
    /// of its subnets.
    pub fn limits(&self) -> Option<&Ranges> {
        let is_whole = |defined: &DefinedSubnet| {
            let span = |range: &AddressRange| (number(range.first), number(range.last));
            self.ranges
                .iter()
                .map(span)
                .any(|span| span == defined.subnet.span())
        };
        (!self.subnets.iter().all(is_whole)).then_some(&self.ranges)
    }

    /// Returns a copy without subnets and ranges. This is how earlier releases, which ignored those
    /// settings, read the configuration.
    pub fn without_subnets(&self) -> Self {
        Self {
            subnets: Vec::new(),
            ranges: Ranges::default(),
            ..self.clone()
        }
    }

    /// Returns true if some address may be used by both networks.
    pub fn overlaps(&self, other: &Self) -> bool {
        let mut own = self.ranges.iter();
        own.any(|own| other.ranges.iter().any(|range| range.overlaps(own)))
    }

    /// Returns the first of the given vSwitches that overlaps one of the configured subnets.
    pub fn vswitch<'a>(
        &self,
        mut rows: impl Iterator<Item = &'a Arc<VSwitch>>,
    ) -> Option<&'a Arc<VSwitch>> {
        let overlaps = |defined: &DefinedSubnet, other: &Subnet| {
            defined.subnet.cidr.contains(&other.cidr) || other.cidr.contains(&defined.subnet.cidr)
        };
        rows.find(|row| {
            let mut subnets = row.subnets();
            subnets.any(|other| self.subnets.iter().any(|defined| overlaps(defined, other)))
        })
    }

    /// Returns true if the vSwitch has the same address families as the configuration, and contains
    /// each configured subnet.
    pub fn is_within(&self, row: &VSwitch) -> bool {
        self.matches(row, |own, its| its.cidr.contains(&own.cidr))
    }

    /// Returns true if the vSwitch could be resized to contain the configured subnets. Berth must
    /// manage the vSwitch. Also, for each address family, the configured subnet must contain the
    /// vSwitch's subnet or lie within it.
    pub fn may_grow(&self, row: &VSwitch) -> bool {
        row.is_managed()
            && self.matches(row, |own, its| {
                its.cidr.contains(&own.cidr) || own.cidr.contains(&its.cidr)
            })
    }

    fn matches(&self, row: &VSwitch, fits: impl Fn(&Subnet, &Subnet) -> bool) -> bool {
        let mut pairs = self.subnets.iter().zip(row.subnets());
        self.subnets.len() == row.subnets().count()
            && pairs.all(|(own, its)| fits(&own.subnet, its))
    }

    /// Returns an error message if the vSwitch's subnets differ from the configured ones, or `None`
    /// if they are the same.
    pub fn subnet_mismatch(&self, row: &VSwitch) -> Option<String> {
        let name = &row.name;
        Family::ALL.into_iter().find_map(|family| {
            let own = self.subnets.iter().find(|defined| defined.subnet.family() == family);
            match (own, row.subnet(family)) {
                (Some(own), Some(its)) if own.subnet.cidr != its.cidr => Some(format!(
                    "{} is {}, which does not match the subnet of vSwitch {name} ({}); set it to {} and narrow it with \
                     range_start and range_end, choose a subnet outside it, or resize the vSwitch with `berthctl vswitch set {name}`",
                    own.key, own.subnet.cidr, its.cidr, its.cidr
                )),
                (Some(own), None) => Some(format!(
                    "{} is {}, but vSwitch {name} has no {family} subnet; remove the range, or use a vSwitch with both families",
                    own.key, own.subnet.cidr
                )),
                (None, Some(its)) => Some(format!(
                    "vSwitch {name} also assigns each pod an address from {}; add that subnet to ipam.ipRanges",
                    its.cidr
                )),
                _ => None,
            }
        })
    }

    /// Returns an error message if a configured gateway differs from the vSwitch's gateway, or
    /// `None` if they all match.
    pub fn gateway_mismatch(&self, row: &VSwitch) -> Option<String> {
        self.subnets.iter().find_map(|own| {
            let wanted = own.subnet.gateway?;
            let name = &row.name;
            let its = row.subnet(own.subnet.family())?.gateway(row.kind);
            let flag = if wanted.is_ipv4() { "gateway" } else { "ipv6-gateway" };
            let has = its.map_or("none".to_owned(), |at| at.to_string());
            (its != Some(wanted)).then(|| format!(
                "the gateway of {} is {wanted}, but vSwitch {name} has {has}; correct `gateway` in the network's configuration, or change \
                 the vSwitch's gateway in the Helm value `subnets` or VSwitch object that sets it, or else with `berthctl vswitch set {name} \
                 --{flag} {wanted}`",
                own.key
            ))
        })
    }
}
