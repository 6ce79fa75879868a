//! Addresses, subnets and ranges: their arithmetic, checked and never wrapping, and the one parser of what people write.
//!
//! Knows nothing of the ledger, of files or of the wire, so that every program can use it, down to the CNI shim.

mod number;
pub mod parse;
mod range;
mod subnet;

pub use number::{MAPPED_LAST, address, from_octets, number, octets};
pub use range::{merge, without};

use ipnet::IpNet;
use std::fmt;
use std::net::IpAddr;

/// IPv4 or IPv6.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Family {
    /// IPv4.
    V4,
    /// IPv6.
    V6,
}

/// The addresses from `first` to `last`, both included, of one family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AddressRange {
    /// The lowest.
    pub first: IpAddr,
    /// The highest; never below `first`.
    pub last: IpAddr,
}

/// One family of a vSwitch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Subnet {
    /// The CIDR, without host bits.
    pub cidr: IpNet,
    /// The gateway told to pods; none = by the network's rule.
    pub gateway: Option<IpAddr>,
}

/// Which addresses a network excludes by rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum NetworkKind {
    /// Network, broadcast and the configured gateway.
    Routed,
    /// The first and the last three; the gateway is the third from the end.
    Vpc,
}

// === impl NetworkKind ===

impl NetworkKind {
    /// Every one. Stores number them as they stand here: new ones come last.
    pub const ALL: [Self; 2] = [Self::Routed, Self::Vpc];
}

// === impl Family ===

impl Family {
    /// Both, IPv4 first.
    pub const ALL: [Self; 2] = [Self::V4, Self::V6];

    /// The family of an address.
    pub fn of(address: IpAddr) -> Self {
        match address {
            IpAddr::V4(_) => Self::V4,
            IpAddr::V6(_) => Self::V6,
        }
    }

    /// The family that an address counts in. Cluster versions 1 to 4 took an IPv4 address that was written as IPv6 for one,
    /// so rows and changes of then may have it.
    pub fn counted(address: IpAddr) -> Self {
        Self::of(address.to_canonical())
    }
}

/// Whether an address is among these, in whichever of its spellings.
pub fn lists(addresses: &[IpAddr], address: IpAddr) -> bool {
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
