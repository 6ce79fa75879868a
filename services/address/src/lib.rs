//! Types for IP addresses, subnets and ranges, with overflow-safe arithmetic and the parser that
//! all programs use for user input.
//!
//! This crate knows nothing of the ledger, of files or of wire formats, so every program can use
//! it, including the small CNI plugin.

pub mod egress;
mod number;
pub mod parse;
mod range;
mod subnet;

pub use number::{MAPPED_LAST, address, from_octets, number, octets};
pub use range::{merge, without};

use ipnet::IpNet;
use std::fmt;
use std::net::IpAddr;

/// An IP address family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Family {
    /// IPv4.
    V4,
    /// IPv6.
    V6,
}

/// An inclusive range of IP addresses. Both ends belong to the same family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AddressRange {
    /// The lowest address in the range.
    pub first: IpAddr,
    /// The highest address in the range. It is never less than `first`.
    pub last: IpAddr,
}

/// The IPv4 or IPv6 subnet of a vSwitch. A dual-stack vSwitch has one of each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Subnet {
    /// The CIDR, without host bits.
    pub cidr: IpNet,
    /// The gateway that is configured for pods. If this is `None`, the default for the
    /// [`NetworkKind`] applies.
    pub gateway: Option<IpAddr>,
}

/// The type of network that a subnet belongs to. It determines which addresses can never be
/// assigned to pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum NetworkKind {
    /// An ordinary routed network. The network address, the broadcast address and the configured
    /// gateway cannot be assigned.
    Routed,
    /// A cloud VPC. The first address and the last three cannot be assigned. The gateway is the
    /// third address from the end.
    Vpc,
}

// === impl NetworkKind ===

impl NetworkKind {
    /// All network kinds. Stored data identifies a kind by its index in this array, so new kinds
    /// must be added at the end.
    pub const ALL: [Self; 2] = [Self::Routed, Self::Vpc];
}

// === impl Family ===

impl Family {
    /// Both address families, with IPv4 first.
    pub const ALL: [Self; 2] = [Self::V4, Self::V6];

    /// Returns the family of `address`.
    pub fn of(address: IpAddr) -> Self {
        match address {
            IpAddr::V4(_) => Self::V4,
            IpAddr::V6(_) => Self::V6,
        }
    }

    /// Returns the family of `address`, treating an IPv4-mapped IPv6 address such as
    /// `::ffff:10.0.3.7` as IPv4. Cluster versions 1 to 4 accepted such addresses, so the data that
    /// they stored may still contain some.
    pub fn of_canonical(address: IpAddr) -> Self {
        Self::of(address.to_canonical())
    }
}

/// Returns true if `addresses` contains `address`. An IPv4 address and its IPv4-mapped IPv6 form
/// count as equal.
pub fn contains_address(addresses: &[IpAddr], address: IpAddr) -> bool {
    let same = |own: &IpAddr| own.to_canonical() == address.to_canonical();
    addresses.iter().any(same)
}

impl fmt::Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::V4 => "ipv4",
            Self::V6 => "ipv6",
        })
    }
}
