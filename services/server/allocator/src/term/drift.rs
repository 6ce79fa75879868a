//! What the last audit found unfit for new pods.

use berth_domain::id::{EniNumber, SecurityGroup, VSwitchId};
use berth_domain::row::Eni;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// What somebody did to an ENI.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    Deleted,
    Detached,
    /// It may be in use on the other instance, so Berth does not change it.
    Moved,
    /// Its security groups are neither those that Berth set, nor the pool's.
    Regrouped,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Drift {
    pub enis: BTreeMap<EniNumber, Flaw>,
    /// Addresses that are no longer on their ENI.
    pub missing: BTreeMap<IpAddr, EniNumber>,
    /// The addresses that may belong to claims which a recovery has lost, by their ENI's id.
    pub unknown: BTreeMap<String, Vec<IpAddr>>,
    /// vSwitches in which a pod would have no network, and why.
    pub vswitches: BTreeMap<VSwitchId, String>,
    /// The security groups of rules and claims that no ENI can have, and why.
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

    /// Whether deleting the ENI would give up an address that may be a lost claim's.
    pub fn has_unknown(&self, eni: &Eni) -> bool {
        eni.id
            .as_ref()
            .is_some_and(|id| self.unknown.contains_key(id.as_str()))
    }

    /// Whether Berth deletes the ENI as soon as no pod uses it.
    pub fn is_broken(&self, eni: EniNumber) -> bool {
        self.enis.get(&eni).is_some_and(|flaw| *flaw != Flaw::Moved)
    }
}
