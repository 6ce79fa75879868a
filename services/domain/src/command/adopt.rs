//! Commands that import ENIs and running pods' addresses from another IPAM system.

use crate::id::*;
use crate::row::EniKind;
use crate::stored::stored;
use std::net::IpAddr;
use std::sync::Arc;

stored! {
    /// Records the addresses that a running pod got from another IPAM system. Repeating it changes
    /// nothing.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Adopt {
        /// The pod's interface.
        pub key: Arc<AttachmentKey> = 1,
        /// The node that the pod runs on.
        pub node: NodeName = 2,
        /// The pod. Its UID is later used to detect that Kubernetes has deleted the pod.
        pub pod: PodIdentity = 3,
        /// The pod's addresses, one for each IP family of their vSwitch, with IPv4 first.
        pub addresses: Vec<IpAddr> = 4,
        /// The node's boot ID, as reported by its agent. If it is set, the addresses must already
        /// be pre-allocated on one of the node's ENIs.
        pub boot: Option<BootId> = 5 => late,
    }
}

stored! {
    /// Describes an existing ENI to record in the ledger. It is used by
    /// [`super::Command::AdoptEni`] and [`super::Command::RecoverEni`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct AdoptEni {
        /// The cloud's ID of the ENI.
        pub id: EniId = 1,
        pub mac: MacAddress = 2,
        /// The node that the ENI is attached to. If `None`, the ENI is detached, and is kept for
        /// the claim that owns its addresses.
        pub node: Option<NodeName> = 3,
        pub vswitch: VSwitchId = 4,
        pub kind: EniKind = 5,
        pub security_groups: Vec<SecurityGroup> = 6,
        /// The ENI's addresses, with the primary address first.
        pub addresses: Vec<IpAddr> = 7,
        /// The VLAN ID, if the ENI is a trunk member.
        pub vlan: Option<u16> = 8,
        /// True if the ENI's security groups come from a PodNetworking rule or a claim, rather than
        /// from the node pool.
        pub has_own_groups: bool = 9 => late,
    }
}
