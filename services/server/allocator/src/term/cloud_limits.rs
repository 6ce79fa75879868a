//! A summary of what the cloud currently cannot provide, so that the scheduler can avoid nodes that
//! would need it.

use berth_domain::id::{EniNumber, NodeId, SecurityGroup, VSwitchId};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default)]
pub struct CloudLimits {
    /// The reason why no cloud API call succeeds, if there is an outage.
    pub outage: Option<String>,
    /// The vSwitches from which the cloud currently assigns no addresses, even if the ledger shows
    /// free ones.
    pub vswitches: BTreeSet<VSwitchId>,
    /// The misconfigured vSwitches, in which a pod would have no working network even with a
    /// pre-allocated address.
    pub broken: BTreeSet<VSwitchId>,
    /// The nodes that currently get no new addresses, each with the reason.
    pub nodes: BTreeMap<NodeId, String>,
    /// The nodes that currently get no new ENIs, each with the reason.
    pub enis: BTreeMap<NodeId, String>,
    /// True if the cloud currently refuses the requests that store unused static addresses on
    /// detached ENIs.
    pub is_parking_refused: bool,
    /// The ENIs that get no new pods, and are replaced once their last pod is gone.
    pub closed: BTreeSet<EniNumber>,
    /// The ENIs that get no new pods, and that keep their slot even when they are empty.
    pub left_alone: BTreeSet<EniNumber>,
    /// Maps an ENI's cloud ID to the number of its pod slots that hold withheld addresses. Berth
    /// withholds an address from pods if it might belong to a claim that was lost in a recovery.
    pub withheld: BTreeMap<String, u32>,
    /// The security groups that a PodNetworking rule or claim requires but that cannot be used,
    /// each with the reason.
    pub groups: BTreeMap<SecurityGroup, String>,
    /// The combinations of vSwitch and security groups that the cloud has rejected, each with the
    /// reason. They come from PodNetworking rules and claims.
    pub classes: BTreeMap<(VSwitchId, Vec<SecurityGroup>), String>,
}

impl CloudLimits {
    /// Returns the reason why no node can get an ENI or address with this vSwitch and these
    /// security groups, if there is one.
    pub fn bad_class(&self, vswitch: VSwitchId, groups: &[SecurityGroup]) -> Option<&str> {
        let audited = groups.iter().find_map(|id| self.groups.get(id));
        audited
            .or_else(|| self.classes.get(&(vswitch, groups.to_vec())))
            .map(String::as_str)
    }
}
