//! Commands that change node pools and the security groups of nodes.

use crate::capacity::NodeMode;
use crate::id::*;
use crate::row::{IdleSettings, Tag, VSwitchChoice};
use crate::stored::stored;

stored! {
    /// Creates or updates a node pool. Refused if it would change the mode of a pool that has
    /// nodes, because a node's mode is permanent.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SetNodePool {
        /// The pool's name. If no pool has this name, a new one is created.
        pub name: NodePoolName = 1,
        /// Whether pods share ENIs or get their own.
        pub mode: NodeMode = 2,
        /// The vSwitches for the pods' ENIs, in order of preference. There must be at least one.
        /// All must be in a VPC and have the same IP families.
        pub vswitches: Vec<VSwitchId> = 3,
        /// The pool's vSwitches that are being phased out. No new ENIs or addresses come from them.
        pub draining: Vec<VSwitchId> = 4,
        /// How to choose among the vSwitches in a node's zone.
        pub choice: VSwitchChoice = 5,
        /// Up to 10 security groups for the ENIs. If the list is empty, each node uses the groups
        /// of its instance.
        pub security_groups: Vec<SecurityGroup> = 6,
        /// How many warm (pre-allocated) addresses each node keeps. The minimum must not exceed the
        /// maximum.
        pub idle: IdleSettings = (among 7),
        /// The ENIs to phase out. They are deleted once they are unused.
        pub blocked: Vec<EniId> = 9,
        /// The tags that the pool's ENIs must have. The keys must be unique.
        pub eni_tags: Vec<Tag> = 11,
        /// Turns on an accelerated data path (DataPath V2 or IPVLAN). Not allowed in exclusive
        /// mode.
        pub acceleration: bool = 12,
        /// Has no effect. The field remains because earlier releases stored it in the log.
        pub network_policy: bool = 13,
        /// True if the pool's nodes should not enforce NetworkPolicies.
        pub network_policy_exempt: bool = 14 => late,
    }
}

stored! {
    /// Deletes a node pool. Refused while the pool has nodes.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct DeleteNodePool {
        /// The pool to delete.
        pub name: NodePoolName = 1,
    }
}

stored! {
    /// Records the security groups of a node's instance. If they are unchanged, the command has no
    /// effect.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SetNodeGroups {
        /// The node whose instance has the groups.
        pub node: NodeId = 1,
        /// The instance's security groups, from 1 to 10.
        pub security_groups: Vec<SecurityGroup> = 2,
    }
}
