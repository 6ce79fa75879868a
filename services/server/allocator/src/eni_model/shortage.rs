//! The reasons why a node cannot give a pod an address, with advice for each.

use std::fmt;

/// The reason why a node cannot give a pod an address at present.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage {
    /// The node already has as many pods as its instance type allows.
    Full,
    /// No suitable ENI has room for another address, and no ENI slot can be freed.
    Slots,
    /// All member ENIs of the node's trunk are in use by pods.
    Members,
    /// The node has no usable trunk ENI, and cannot create one.
    Trunk,
    /// The cloud has not yet reported whether the instance type supports trunk ENIs.
    TrunkUnknown,
    /// None of the pod's vSwitches has an address available.
    Addresses,
    /// The cloud rejects new ENIs, either in general or with the pod's vSwitch and security groups.
    Quota,
}

/// Formats the shortage as the end of a message that begins with "node NAME cannot serve the pod:
/// ".
impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Full => "its ENIs are full; run the pod on another node",
            Self::Slots => {
                "no ENI slot is free, and no ENI with the pod's vSwitch and security groups can get another address; run the pod on \
                 another node, or move all pods and static addresses off one ENI (see `berthctl eni list`). After a restore, \
                 free the withheld addresses that `berthctl check --cloud` lists"
            }
            Self::Members => "all member ENIs of its trunk are in use; run the pod on another node",
            Self::Trunk => "it has no trunk ENI, and lacks a free slot or an address of its pool for one; run the pod on another node",
            Self::TrunkUnknown => {
                "it is waiting for the cloud to report whether its instance type supports trunk ENIs; see `berthctl cloud status`"
            }
            Self::Addresses => "it can get no more addresses from the pod's vSwitches; add a vSwitch to the pool or PodNetworking",
            Self::Quota => "the cloud refuses it an ENI for the pod; see `berthctl cloud status`",
        })
    }
}
