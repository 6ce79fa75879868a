//! Describes the cloud resources that new pods must not use, according to the last audit. An audit
//! is the periodic comparison of the cloud with the ledger.

use berth_domain::id::{EniNumber, SecurityGroup, VSwitchId};
use berth_domain::row::Eni;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// A change that was made to an ENI outside Berth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    Deleted,
    Detached,
    /// The ENI is attached to another instance. It may be in use there, so Berth does not change
    /// it.
    Moved,
    /// Someone has changed the ENI's security groups. They match neither the groups that Berth last
    /// set, nor the pool's groups.
    Regrouped,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Drift {
    pub enis: BTreeMap<EniNumber, Flaw>,
    /// The addresses that have disappeared from their ENIs in the cloud, each with the ENI that
    /// should have it.
    pub missing: BTreeMap<IpAddr, EniNumber>,
    /// The addresses that may belong to claims which were lost in a recovery, grouped by the cloud
    /// ID of their ENI.
    pub unknown: BTreeMap<String, Vec<IpAddr>>,
    /// The vSwitches in which a pod would have no working network, each with the reason.
    pub vswitches: BTreeMap<VSwitchId, String>,
    /// The security groups that a PodNetworking rule or claim requires but that cannot be used,
    /// each with the reason.
    pub groups: BTreeMap<SecurityGroup, String>,
}

// === impl Flaw ===

impl Flaw {
    pub fn description(self) -> &'static str {
        match self {
            Self::Deleted => "was deleted in the cloud",
            Self::Detached => "was detached in the cloud",
            Self::Moved => "is on another instance, or on its way",
            Self::Regrouped => "got other security groups in the cloud",
        }
    }
}

// === impl Drift ===

impl Drift {
    pub fn missing_on(&self, eni: EniNumber) -> impl Iterator<Item = IpAddr> {
        self.missing
            .iter()
            .filter(move |(_, on)| **on == eni)
            .map(|(at, _)| *at)
    }

    /// Returns true if the ENI has an address that may belong to a claim lost in a recovery.
    /// Deleting the ENI would give up that address.
    pub fn has_unknown(&self, eni: &Eni) -> bool {
        eni.id
            .as_ref()
            .is_some_and(|id| self.unknown.contains_key(id.as_str()))
    }

    /// Returns how many pod slots on an ENI are taken by addresses that the ledger does not know.
    /// `eni` is the ENI's cloud ID. One slot holds an IPv4 and an IPv6 address. So three unknown
    /// IPv4 addresses and two unknown IPv6 addresses take up three slots.
    pub fn withheld_sets(&self, eni: &str) -> u32 {
        let unknown = self.unknown.get(eni).map_or(&[][..], Vec::as_slice);
        let ipv4 = unknown.iter().filter(|at| at.is_ipv4()).count();
        ipv4.max(unknown.len() - ipv4) as u32
    }

    /// Returns true if someone outside Berth has deleted or detached the ENI, or changed its
    /// security groups. Berth deletes such an ENI as soon as no pod uses it.
    pub fn is_broken(&self, eni: EniNumber) -> bool {
        self.enis.get(&eni).is_some_and(|flaw| *flaw != Flaw::Moved)
    }
}
