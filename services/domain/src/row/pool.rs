//! Node pools. A pool determines how its nodes use ENIs, and which vSwitches and security groups
//! those ENIs get.

use super::{Node, Tag};
use crate::capacity::NodeMode;
use crate::event::Writer;
use crate::id::*;
use crate::stored::{Error, Field, Input, Output, stored};

stored! {
    /// A group of nodes that share their ENI mode, and the vSwitches and security groups of their
    /// ENIs.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct NodePool {
        /// The id by which nodes refer to the pool.
        pub id: NodePoolId = 1,
        /// The pool's unique name.
        pub name: NodePoolName = 2,
        /// Whether pods share ENIs or get their own. It cannot be changed while the pool has nodes.
        pub mode: NodeMode = 3,
        /// The vSwitches in which ENIs for pods are created. All are in a VPC and have the same IP
        /// families. [`VSwitchChoice::Ordered`] tries them in this order.
        pub vswitches: Vec<VSwitchId> = 4,
        /// The pool's vSwitches that are being phased out. No new ENIs or addresses come from them.
        pub draining: Vec<VSwitchId> = 5,
        /// How to choose among the pool's vSwitches in the node's zone.
        pub choice: VSwitchChoice = 6,
        /// The security groups of the pool's ENIs, sorted, and at most 10. If empty, each node uses
        /// the groups of its instance.
        pub security_groups: Vec<SecurityGroup> = 7,
        /// How many warm (pre-allocated) addresses each node keeps.
        pub idle: IdleSettings = (among 8),
        /// The ENIs that are being phased out, sorted. They get no new pods or addresses, and are
        /// deleted once they are unused.
        pub blocked: Vec<EniId> = 10,
        /// The tags that the pool's ENIs must have, sorted, with unique keys. New ENIs get these
        /// tags. Berth leaves existing ENIs alone if they lack the tags.
        pub eni_tags: Vec<Tag> = 12,
        /// True if the nodes use an accelerated data path (DataPath V2 or IPVLAN). Not allowed in
        /// exclusive mode.
        pub acceleration: bool = 13,
        /// Has no effect. The field remains because earlier releases store it.
        pub network_policy: bool = 14,
        /// True if the pool's nodes do not enforce NetworkPolicies.
        pub network_policy_exempt: bool = 15 => late,
    }
}

/// How many warm (pre-allocated) addresses each node keeps, and when it returns the surplus. With
/// dual stack, an IPv4 and an IPv6 address count as one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IdleSettings {
    /// The minimum number of warm addresses.
    pub min: u32,
    /// The maximum number of warm addresses.
    pub max: u32,
    /// How many addresses a new node gets at first, including those in use. This may exceed `max`,
    /// because `min` and `max` apply only after this warm-up. A new leader skips the warm-up for
    /// nodes that already have ENIs.
    pub warm_up: u32,
    /// How long a warm address may stay unused before it is returned, as long as the node has more
    /// than `min`. If 0, addresses are returned only when the node has more than `max`.
    pub reclaim_after_ms: u64,
    /// How many addresses are returned in one batch, or 0 for all at once.
    pub reclaim_batch: u32,
    /// The interval between two batches of returned addresses.
    pub reclaim_every_ms: u64,
}

/// How to choose the vSwitch for a new ENI among those in a zone. A vSwitch is skipped if it is
/// full or the cloud rejects it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum VSwitchChoice {
    /// Use the first listed vSwitch that has free addresses.
    #[default]
    Ordered,
    /// Use a random vSwitch that has free addresses.
    Random,
    /// Use the vSwitch with the most free addresses. Addresses that are being added to an ENI do
    /// not count as free.
    MostFree,
}

// === impl IdleSettings ===

/// Stored as three fields of the enclosing message: `min` at `number`, `max` at `number + 1`, and a
/// nested message with the newer settings at `number + 3`. The enclosing message uses `number + 2`
/// for another field.
impl Field for IdleSettings {
    fn write(&self, number: u32, to: &mut Output) {
        to.field(number, &self.min);
        to.field(number + 1, &self.max);
        to.message(number + 3, |to| {
            to.field(1, &self.warm_up);
            to.field(2, &self.reclaim_after_ms);
            to.field(3, &self.reclaim_batch);
            to.field(4, &self.reclaim_every_ms);
        });
    }

    fn read(number: u32, from: &mut Input<'_>) -> Result<Self, Error> {
        let bounds = Self {
            min: from.field(number)?,
            max: from.field(number + 1)?,
            ..Self::default()
        };
        let Some(more) = from.take(number + 3)? else {
            return Ok(bounds);
        };
        more.message("idle settings", |from| {
            Ok(Self {
                warm_up: from.field(1)?,
                reclaim_after_ms: from.field(2)?,
                reclaim_batch: from.field(3)?,
                reclaim_every_ms: from.field(4)?,
                ..bounds
            })
        })
    }

    fn hash(&self, to: &mut Writer<'_>) {
        to.u32(self.min);
        to.u32(self.max);
        to.u32(self.warm_up);
        to.u64(self.reclaim_after_ms);
        to.u32(self.reclaim_batch);
        to.u64(self.reclaim_every_ms);
    }

    fn is_set(&self) -> bool {
        *self != Self::default()
    }
}

// === impl NodePool ===

impl NodePool {
    /// Returns the security groups that this node's ENIs should have, sorted. If the pool specifies
    /// no groups, the node's cloud instance provides them. In that case, the list is empty until
    /// the cloud has reported the instance's groups.
    pub fn groups_of<'a>(&'a self, node: &'a Node) -> &'a [SecurityGroup] {
        if self.security_groups.is_empty() {
            &node.security_groups
        } else {
            &self.security_groups
        }
    }

    /// Returns true if new ENIs and addresses may come from this vSwitch.
    pub fn takes_from(&self, vswitch: VSwitchId) -> bool {
        self.vswitches.contains(&vswitch) && !self.draining.contains(&vswitch)
    }
}

// === impl VSwitchChoice ===

impl VSwitchChoice {
    /// All variants. The log stores a variant by its position here, so add new variants at the end.
    pub const ALL: [Self; 3] = [Self::Ordered, Self::Random, Self::MostFree];

    /// Returns the name that users see and type, such as "most-free".
    pub fn name(self) -> &'static str {
        match self {
            Self::Ordered => "ordered",
            Self::Random => "random",
            Self::MostFree => "most-free",
        }
    }
}
