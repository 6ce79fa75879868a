//! What a network's configuration says about its addresses, and whether a vSwitch agrees with it.

use berth_domain::address::{AddressRange, Family, Subnet, number};
use berth_domain::row::VSwitch;
use std::net::IpAddr;
use std::sync::Arc;

/// The field that refusals name.
pub const FIELD: &str = "ipam";
/// What `Refusal::NotFound` names if a definition's vSwitch is still to be created.
pub const SUBNET: &str = "the vSwitch of subnet";
/// A message names no more ranges.
const RANGES_NAMED_MAX: usize = 4;

/// The parts of a vSwitch that a network may use.
pub type Ranges = Arc<[AddressRange]>;

/// See `NetworkDefinition` in allocator.proto.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Definition {
    /// At most one of each family, IPv4 first.
    pub subnets: Vec<DefinedSubnet>,
    /// Of all subnets.
    pub ranges: Ranges,
    /// Sentences about keys that cannot be honoured.
    pub refused: Vec<String>,
    /// Sentences about keys that nobody knows.
    pub unknown: Vec<String>,
    /// Whereabouts' name for a separate address space.
    pub network_name: String,
    /// Other address managers' annotations count.
    pub peer_annotations: bool,
    /// No release that ignored these keys has accepted this configuration.
    pub is_minimal: bool,
}

/// One family of a definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DefinedSubnet {
    /// The key that names it: "ipam.range".
    pub key: String,
    /// With a gateway only if the configuration names one.
    pub subnet: Subnet,
    /// Its vSwitch is created if there is none.
    pub may_create: bool,
}

/// "10.0.0.5-10.0.0.9, 10.0.0.20"
pub fn described(ranges: &[AddressRange]) -> String {
    let named = ranges.iter().take(RANGES_NAMED_MAX);
    let mut named: Vec<String> = named.map(ToString::to_string).collect();
    if ranges.len() > RANGES_NAMED_MAX {
        named.push(format!("{} more ranges", ranges.len() - RANGES_NAMED_MAX));
    }
    named.join(", ")
}

// === impl Definition ===

impl Definition {
    /// True for every address if it names no subnet.
    pub fn allows(&self, address: IpAddr) -> bool {
        self.subnets.is_empty() || self.ranges.iter().any(|range| range.contains(address))
    }

    /// Its ranges; none = it may use its whole subnets.
    pub fn limits(&self) -> Option<&Ranges> {
        let is_whole = |one: &DefinedSubnet| {
            let span = |range: &AddressRange| (number(range.first), number(range.last));
            self.ranges
                .iter()
                .map(span)
                .any(|span| span == one.subnet.span())
        };
        (!self.subnets.iter().all(is_whole)).then_some(&self.ranges)
    }

    /// As releases read it that ignored its subnets.
    pub fn without_subnets(&self) -> Self {
        Self {
            subnets: Vec::new(),
            ranges: Ranges::default(),
            ..self.clone()
        }
    }

    /// Whether both may use one address.
    pub fn overlaps(&self, other: &Self) -> bool {
        let mut own = self.ranges.iter();
        own.any(|own| other.ranges.iter().any(|range| range.overlaps(own)))
    }

    /// The first of these that has an address of its subnets.
    pub fn vswitch<'a>(
        &self,
        mut rows: impl Iterator<Item = &'a Arc<VSwitch>>,
    ) -> Option<&'a Arc<VSwitch>> {
        let overlaps = |one: &DefinedSubnet, other: &Subnet| {
            one.subnet.cidr.contains(&other.cidr) || other.cidr.contains(&one.subnet.cidr)
        };
        rows.find(|row| {
            let mut subnets = row.subnets();
            subnets.any(|other| self.subnets.iter().any(|one| overlaps(one, other)))
        })
    }

    /// Whether the vSwitch has the same families, and all addresses of its subnets.
    pub fn is_within(&self, row: &VSwitch) -> bool {
        self.matches(row, |own, its| its.cidr.contains(&own.cidr))
    }

    /// Whether the vSwitch may be resized so that the definition is within it.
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

    /// Why the vSwitch does not have exactly its subnets; none = it has.
    pub fn other_subnet(&self, row: &VSwitch) -> Option<String> {
        let name = &row.name;
        Family::ALL.into_iter().find_map(|family| {
            let own = self.subnets.iter().find(|one| one.subnet.family() == family);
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

    /// Why the vSwitch does not have its gateways; none = it has.
    pub fn other_gateway(&self, row: &VSwitch) -> Option<String> {
        self.subnets.iter().find_map(|own| {
            let (wanted, name) = (own.subnet.gateway?, &row.name);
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
