//! What a node lacks for a pod, and what to do about it.

use std::fmt;

/// Why a node cannot serve a need now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage {
    /// It has as many pods as its instance type allows.
    Full,
    /// No ENI of the class can get another address, and no slot can be freed.
    Slots,
    /// Pods use all members of its trunk.
    Members,
    /// It has no usable trunk, and cannot get one.
    Trunk,
    /// The cloud has not said whether the instance type supports trunks.
    TrunkUnknown,
    /// None of the need's vSwitches gives an address.
    Addresses,
    /// The cloud refuses new ENIs: all, or those of this class.
    Quota,
}

/// Follows "node NAME cannot serve the pod: ".
impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Full => "its ENIs are full; run the pod on another node",
            Self::Slots => {
                "no ENI slot is free, and no ENI with the pod's vSwitch and security groups can get another address; run the pod on \
                 another node, or move all pods and static addresses off one ENI (see `berthctl eni list`)"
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
