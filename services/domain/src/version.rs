//! Cluster versions, which determine what the Raft log may contain.
//!
//! Each release supports a range of versions, and each server reports its range to the others. The
//! cluster has one current version, which every server supports and at which the log is written.
//!
//! Once all servers support a higher version, a command raises the cluster version. It is never
//! lowered, because the log may by then contain entries that an older release cannot apply.
//!
//! A cluster serves only from version 12 on. The earlier versions remain for replaying old logs.

use crate::planted::{Planted, has};
use std::fmt;

/// A version of the log's format and features. It is not the program's version, because several
/// releases can share one cluster version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterVersion(pub u32);

/// The inclusive range of cluster versions that a release supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct VersionRange {
    /// The oldest supported version.
    pub lowest: ClusterVersion,
    /// The newest supported version.
    pub highest: ClusterVersion,
}

/// Cluster version 1 has the basic features: vSwitches, nodes, claims for pods, and ADD and DEL.
/// Every cluster starts at this version, because a log that records no version has version 1.
pub const V1: ClusterVersion = ClusterVersion(1);
/// Cluster version 2 added recovery from a backup or a lost quorum (`recover`, `confirm-node`),
/// repairs (`repair`), and members that stay non-voting learners. It also introduced the stored
/// cluster version (`set-cluster-version`).
pub const V2: ClusterVersion = ClusterVersion(2);
/// Cluster version 3 added cloud support:
/// - ENIs and cloud jobs (`begin-job`, `advance-job`),
/// - node pools (`set-node-pool`, `delete-node-pool`), and nodes in pools,
/// - vSwitches with a cloud ID, and changes to existing vSwitches (`set-vswitch`), and
/// - addresses that are used outside Berth (`note-foreign`).
pub const V3: ClusterVersion = ClusterVersion(3);
/// Cluster version 4 added:
/// - agents' sessions, the fencing mode `lease`, and addresses that are lent to agents,
/// - static addresses on ENIs, ENIs that move between nodes, and trunk member ENIs,
/// - claim templates, claims with a key, and claims for secondary interfaces,
/// - extending, transferring and moving claims,
/// - PodNetworking rules, and
/// - ADDs for several interfaces at once.
pub const V4: ClusterVersion = ClusterVersion(4);
/// Cluster version 5 added:
/// - nodes that join automatically from Kubernetes, or get their machine identity later,
/// - tags and reservations of vSwitches (`note-vswitch`),
/// - claims for the addresses that a running pod already has,
/// - freeing pre-allocated addresses when a vSwitch shrinks or is deleted,
/// - nonces for cloud jobs, and compact snapshots, and
/// - the repair of IPv4-mapped addresses.
pub const V5: ClusterVersion = ClusterVersion(5);
/// Cluster version 6 added:
/// - nodes' endpoints for the overlay (`set-node-endpoint`), and their Kubernetes UIDs,
/// - revocation of identities (`set-revoked`, `set-node-certificate`),
/// - node pools that are exempt from NetworkPolicies,
/// - claims for virtual machines, and live migration (`switch-sandbox`),
/// - quotas, and vSwitches that are restricted to namespaces, and
/// - imports, descriptions, and up to 4,096 reservations in a vSwitch.
pub const V6: ClusterVersion = ClusterVersion(6);
/// Cluster version 7 added:
/// - restores whose result does not depend on the order in which nodes report,
/// - withholding addresses that an unknown host or pod uses (`withhold`),
/// - masquerading and announcements for each vSwitch, and BGP peers (`set-bgp-peer`,
///   `delete-bgp-peer`),
/// - the stored address ranges of CNI networks, and
/// - imported ENIs, pools without security groups, and the ledger's UID in ENI tags.
pub const V7: ClusterVersion = ClusterVersion(7);
/// Cluster version 8 added:
/// - in-place recoveries, which begin when nodes have seen changes that the ledger lacks,
/// - the stored life cycle of claims,
/// - acknowledgements of problems that `berthctl check` reports,
/// - routers for vSwitches, BGP peers that are limited to some vSwitches, and nodes' MAC addresses,
/// - changing a node's machine ID, and
/// - shared ENIs with their own security groups.
pub const V8: ClusterVersion = ClusterVersion(8);
/// Cluster version 9 added:
/// - label selectors and address ranges for claim templates,
/// - turning running pods' addresses into slots of a claim template,
/// - replacing a claim that an ADD created with one that a Kubernetes object declares,
/// - recording each pod's owners in its allocation,
/// - the fencing mode `overlay`, and telling an agent to block an old pod (`set-fence`),
/// - moving an unused vSwitch to another CIDR,
/// - detached ENIs that keep unused static addresses, and
/// - updating the ledger from an ENI in the cloud (`recover-eni`).
pub const V9: ClusterVersion = ClusterVersion(9);
/// Cluster version 10 added:
/// - checks and repairs for the references between rows,
/// - an explicit take-over, without which a recovered cluster changes only the ENIs of nodes that
///   have reported,
/// - keeping ENIs when their node is removed,
/// - cloud jobs that assign the addresses of several claims,
/// - the machine ID in allocations, and
/// - the name of the last pod in claims of a template or with a key.
pub const V10: ClusterVersion = ClusterVersion(10);
/// Cluster version 11 added:
/// - recoveries that record an earlier loss of claims,
/// - moving a claim to another zone while a cloud job still has its old addresses,
/// - extended leases for restarting agents, refused boot IDs, and tunnel epochs,
/// - the stored `auto_assign` setting of vSwitches,
/// - dropping the rows of free addresses (`forget`),
/// - recorded clock jumps, and compressed backups, and
/// - egress claims.
pub const V11: ClusterVersion = ClusterVersion(11);
/// Cluster version 12 added:
/// - several blocks of source ports for each node of an egress claim,
/// - an egress claim's list of excluded destinations (`except`),
/// - history events that leave out a vSwitch's unchanged reservations,
/// - adding a second IP family to an existing vSwitch, and
/// - adding an address of that family to the vSwitch's existing claims (`move-claim`).
pub const V12: ClusterVersion = ClusterVersion(12);
/// Cluster version 13 added:
/// - a claim's next address, the UID of its last pod, and the request to end it,
/// - earmarks, which keep an address for a deleted claim or for one that waits,
/// - provisional claims, and the note that a workload names a claim's address,
/// - the record of each Kubernetes cluster's operator (`set-reporter`, `delete-reporter`),
/// - merging Kubernetes' copy into a recovered ledger (`merge-copy`),
/// - the IP address of each boot of a node (`note-boot`),
/// - suspending an egress claim whose namespace was deleted, and
/// - keeping a stray address that a tombstone covers.
pub const V13: ClusterVersion = ClusterVersion(13);
/// The lowest cluster version at which this release serves, which is that of release 0.9.0.
///
/// The ledger still applies entries of every earlier version. But a leader raises such a ledger to
/// this version before it does anything else, so no other code has to know the earlier rules.
pub const LOWEST_SERVED: ClusterVersion = V12;
/// A cluster version that no release has yet. Test builds support it in order to rehearse an
/// upgrade.
pub const REHEARSAL: ClusterVersion = ClusterVersion(14);

/// Returns the cluster versions that this release supports. The lower bound stays at 1, because
/// the logs of every release must remain readable.
pub fn supported_versions() -> VersionRange {
    VersionRange {
        lowest: V1,
        highest: if has(Planted::NextVersion) {
            REHEARSAL
        } else {
            V13
        },
    }
}

// === impl ClusterVersion ===

impl Default for ClusterVersion {
    fn default() -> Self {
        V1
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

// === impl VersionRange ===

impl VersionRange {
    /// Returns true if the version is within this range.
    pub fn contains(&self, version: ClusterVersion) -> bool {
        (self.lowest..=self.highest).contains(&version)
    }
}

impl fmt::Display for VersionRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.lowest == self.highest {
            write!(f, "{}", self.lowest)
        } else {
            write!(f, "{} to {}", self.lowest, self.highest)
        }
    }
}
