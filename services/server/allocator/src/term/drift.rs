//! The cloud resources that the last audit (the periodic comparison of the cloud with the ledger)
//! found unusable for new pods.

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
    /// The ENI's security groups are neither the ones that Berth last set, nor the pool's.
    Regrouped,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Drift {
    pub enis: BTreeMap<EniNumber, Flaw>,
    /// Maps each address that is no longer on its ENI in the cloud to that ENI.
    pub missing: BTreeMap<IpAddr, EniNumber>,
    /// The addresses that may belong to claims which a recovery has lost, keyed by the cloud ID of
    /// their ENI.
    pub unknown: BTreeMap<String, Vec<IpAddr>>,
    /// Maps each vSwitch in which a pod would have no working network to the reason.
    pub vswitches: BTreeMap<VSwitchId, String>,
    /// Maps each unusable security group of a PodNetworking rule or claim to the reason.
    pub groups: BTreeMap<SecurityGroup, String>,
}

// === impl Flaw ===

impl Flaw {
    pub fn words(self) -> &'static str {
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

    /// Returns true if the ENI was changed outside Berth in such a way that Berth deletes it as
    /// soon as no pod uses it.
    pub fn is_broken(&self, eni: EniNumber) -> bool {
        self.enis.get(&eni).is_some_and(|flaw| *flaw != Flaw::Moved)
    }
}
