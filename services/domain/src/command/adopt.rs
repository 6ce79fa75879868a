//! Takes over the ENIs of another IPAM, and the addresses that it has given to running pods.

use crate::id::*;
use crate::row::EniKind;
use crate::stored::stored;
use std::net::IpAddr;
use std::sync::Arc;

stored! {
    /// See [`super::Command::Adopt`]. A repeat changes nothing.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Adopt {
        /// The pod's interface.
        pub key: Arc<AttachmentKey> = 1,
        /// Where the pod runs.
        pub node: NodeName = 2,
        /// With its uid, by which the facts later say that it is gone.
        pub pod: PodIdentity = 3,
        /// One for each family of their vSwitch, IPv4 first.
        pub addresses: Vec<IpAddr> = 4,
        /// The node's boot, by its agent's word. With it, the addresses are warm on one of the node's ENIs.
        pub boot: Option<BootId> = 5 => late,
    }
}

stored! {
    /// See [`super::Command::AdoptEni`] and [`super::Command::RecoverEni`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct AdoptEni {
        /// As the cloud names it.
        pub id: EniId = 1,
        pub mac: MacAddress = 2,
        /// None = it is detached, and kept for the claim that has its addresses.
        pub node: Option<NodeName> = 3,
        pub vswitch: VSwitchId = 4,
        pub kind: EniKind = 5,
        pub security_groups: Vec<SecurityGroup> = 6,
        /// The primary one first.
        pub addresses: Vec<IpAddr> = 7,
        /// Of a trunk member.
        pub vlan: Option<u16> = 8,
        /// See [`crate::row::Eni::has_own_groups`].
        pub has_own_groups: bool = 9 => late,
    }
}
