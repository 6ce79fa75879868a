//! What the cloud does not give at the moment, so that the scheduler can avoid the nodes that would need it.

use berth_domain::id::{EniNumber, NodeId, SecurityGroup, VSwitchId};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default)]
pub struct CloudLimits {
    /// Why no call gets through.
    pub outage: Option<String>,
    /// They give no addresses, whatever the ledger counts.
    pub vswitches: BTreeSet<VSwitchId>,
    /// A pod in one of these would have no network, even with a warm address.
    pub broken: BTreeSet<VSwitchId>,
    /// Why a node gets no addresses.
    pub nodes: BTreeMap<NodeId, String>,
    /// Why a node gets no further ENI.
    pub enis: BTreeMap<NodeId, String>,
    /// Whether the cloud refuses ENIs for idle static addresses.
    pub is_parking_refused: bool,
    /// ENIs that get no new pods, and are replaced after their last one.
    pub closed: BTreeSet<EniNumber>,
    /// ENIs that get no new pods, and keep their slot even when they are empty.
    pub left_alone: BTreeSet<EniNumber>,
    /// Why no ENI can have a rule's or a claim's security group.
    pub groups: BTreeMap<SecurityGroup, String>,
    /// Why the cloud has refused a rule's or a claim's vSwitch with these groups.
    pub classes: BTreeMap<(VSwitchId, Vec<SecurityGroup>), String>,
}

impl CloudLimits {
    /// Why no node gets an ENI or an address of this class.
    pub fn bad_class(&self, vswitch: VSwitchId, groups: &[SecurityGroup]) -> Option<&str> {
        let audited = groups.iter().find_map(|id| self.groups.get(id));
        audited
            .or_else(|| self.classes.get(&(vswitch, groups.to_vec())))
            .map(String::as_str)
    }
}
