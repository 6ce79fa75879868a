//! Builds the calls that assign and unassign addresses, for both IPv4 and IPv6.

use crate::call::Call;
use crate::eni::Eni;
use crate::id::EniId;
use crate::token::ClientToken;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Family {
    V4,
    V6,
}

pub(super) fn token() -> ClientToken {
    let (job, nonce) = uuid::Uuid::new_v4().as_u64_pair();
    ClientToken::of_step("verify", job, nonce, 0, 0)
}

pub(super) fn ipv4(addresses: &[IpAddr]) -> Vec<Ipv4Addr> {
    addresses
        .iter()
        .filter_map(|address| match address {
            IpAddr::V4(address) => Some(*address),
            IpAddr::V6(_) => None,
        })
        .collect()
}

pub(super) fn ipv6(addresses: &[IpAddr]) -> Vec<Ipv6Addr> {
    addresses
        .iter()
        .filter_map(|address| match address {
            IpAddr::V4(_) => None,
            IpAddr::V6(address) => Some(*address),
        })
        .collect()
}

/// Builds the call that assigns these addresses to the ENI. They must all be of the same IP family.
pub(super) fn assign(eni: &EniId, addresses: &[IpAddr]) -> Call {
    let eni = eni.clone();
    let token = token();
    match addresses {
        [IpAddr::V6(_), ..] => Call::AssignIpv6Addresses {
            eni,
            addresses: ipv6(addresses),
            token,
        },
        _ => Call::AssignPrivateIpAddresses {
            eni,
            addresses: ipv4(addresses),
            token,
        },
    }
}

/// Builds the call that unassigns these addresses from the ENI. They must all be of the same IP
/// family.
pub(super) fn unassign(eni: &EniId, addresses: &[IpAddr]) -> Call {
    let eni = eni.clone();
    match addresses {
        [IpAddr::V6(_), ..] => Call::UnassignIpv6Addresses {
            eni,
            addresses: ipv6(addresses),
        },
        _ => Call::UnassignPrivateIpAddresses {
            eni,
            addresses: ipv4(addresses),
        },
    }
}

/// Returns true if the ENI has exactly these addresses in addition to its primary address.
pub(super) fn has_only(eni: &Eni, addresses: &[IpAddr]) -> bool {
    BTreeSet::from_iter(eni.addresses().skip(1)) == addresses.iter().copied().collect()
}

// === impl Family ===

impl Family {
    pub fn address(self, number: u128) -> IpAddr {
        match self {
            Self::V4 => Ipv4Addr::from(number as u32).into(),
            Self::V6 => Ipv6Addr::from(number).into(),
        }
    }

    /// Returns how many addresses the cloud reserves at the end of a vSwitch's CIDR.
    pub fn reserved(self) -> u128 {
        if self == Self::V4 { 3 } else { 9 }
    }
}
