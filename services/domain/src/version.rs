//! The cluster version: what every member of the cluster can apply, and so what the log may hold.
//!
//! A release applies a range of versions, and states it to the others. The log is written at the cluster version, which
//! lies in the range of every member. It is raised by one command, once every member can apply the next one, and never
//! goes back: the log may hold by then what an older release cannot apply.

use crate::planted::{Planted, has};
use std::fmt;

/// A version of what the log may hold. Not the program's version: many releases may share one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterVersion(pub u32);

/// What one program can apply, both ends included.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct VersionRange {
    /// The oldest.
    pub lowest: ClusterVersion,
    /// The newest.
    pub highest: ClusterVersion,
}

/// The first release. Every cluster begins with it, because a log without a word about its version is of it.
pub const BASE: ClusterVersion = ClusterVersion(1);
/// Clusters that grow, recover and mend themselves: `recover`, `confirm-node`, `set-cluster-version`, `repair`.
pub const CARE: ClusterVersion = ClusterVersion(2);
/// ENIs and the cloud calls that are made for them: `begin-job`, `advance-job`, `note-foreign`, `set-node-pool`,
/// `delete-node-pool`; vSwitches with a cloud's name, nodes in pools.
pub const CLOUD: ClusterVersion = ClusterVersion(3);
/// Static addresses that move in every mode, and node agents that vouch for what lives on their nodes.
pub const STATIC: ClusterVersion = ClusterVersion(4);
/// Nodes that are tied to their machines, and what everyday use needs of commands that were there before.
pub const MACHINES: ClusterVersion = ClusterVersion(5);
/// Nodes that say where their pods' packets are sent: `set-node-endpoint`. Revoked identities: `set-revoked`, `set-node-certificate`.
/// Pools that are exempt from NetworkPolicies. Claims of virtual machines, and their live migration: `switch-sandbox`.
/// Quotas, vSwitches that are limited to namespaces, and imported addresses.
pub const OVERLAY: ClusterVersion = ClusterVersion(6);
/// Restores whose result does not depend on the order in which nodes report. Addresses that are in use outside the ledger.
/// Masquerading and announcements per vSwitch: `set-bgp-peer`, `delete-bgp-peer`.
pub const AUDIT: ClusterVersion = ClusterVersion(7);
/// Recoveries that begin on the nodes' word. Claims that store their life cycle. Acknowledged findings.
/// Routers of vSwitches, BGP peers that are limited to vSwitches, and the nodes' MACs.
pub const LIFE_CYCLE: ClusterVersion = ClusterVersion(8);
/// Claims and templates that follow their owners' declarations. Binds that name the pod's workload. Fencing by the overlay.
/// Unused vSwitches that move to another CIDR.
pub const OWNERS: ClusterVersion = ClusterVersion(9);
/// Guards and repairs for rows' references. A recovered ledger's right to change the cloud. ENIs that outlive their node, and
/// jobs that assign several claims' addresses. Binds that name their machine. Slots and keys that remember their pod.
pub const INTEGRITY: ClusterVersion = ClusterVersion(10);
/// Recoveries that remember an earlier loss of claims. Binds in another zone while a cloud job has the claim's old addresses.
/// Long leases, refused boots and tunnel epochs. vSwitches that store whether they serve pods that name none.
/// Free addresses without rows, steps of the clock, compressed backups, and egress claims.
pub const LOSSES: ClusterVersion = ClusterVersion(11);
/// A version that no release has. A program applies it when an upgrade is rehearsed.
pub const REHEARSAL: ClusterVersion = ClusterVersion(12);

/// What this program applies. Its lower end rises when a release stops reading an old log.
pub fn applies() -> VersionRange {
    VersionRange {
        lowest: BASE,
        highest: if has(Planted::NextVersion) {
            REHEARSAL
        } else {
            LOSSES
        },
    }
}

// === impl ClusterVersion ===

impl Default for ClusterVersion {
    fn default() -> Self {
        BASE
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

// === impl VersionRange ===

impl VersionRange {
    /// What a program of the first release applies, which did not state it.
    pub const UNSTATED: Self = Self {
        lowest: BASE,
        highest: BASE,
    };

    /// Whether this version can be applied.
    pub fn contains(&self, version: ClusterVersion) -> bool {
        (self.lowest..=self.highest).contains(&version)
    }
}

impl fmt::Display for VersionRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.lowest == self.highest {
            true => write!(f, "{}", self.lowest),
            false => write!(f, "{} to {}", self.lowest, self.highest),
        }
    }
}
