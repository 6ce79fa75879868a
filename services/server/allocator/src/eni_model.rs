//! The one model of a node's ENIs. The ENI manager, the scheduler, `explain` and the import all ask it. Pure.
//!
//! An ENI has a [`Class`]. [`NodeSpec::need`] turns what is said about a pod into its [`Need`], or refuses what the node can never give.
//! [`NodeEnis::serve`] then says by which steps the node serves that need now, or what it is short of.
//!
//! An IPv4 address and its IPv6 partner count as one address.

mod ledger;
mod need;
mod serve;
mod shortage;

pub(crate) use ledger::named_groups;
pub use need::{AddressKind, ClaimRequirements, Need, Requirements, Settings};
pub use serve::Step;
pub use shortage::Shortage;

use crate::capacity::InstanceTypes;
use berth_domain::apply::DETACHED_ADDRESSES_MAX;
use berth_domain::capacity::{NodeMode, Stack};
use berth_domain::id::{
    EniNumber, NodeName, NodePoolId, NodePoolName, SecurityGroup, VSwitchId, Zone,
};
use berth_domain::row::{Eni, EniKind, Node, NodePool};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What all pods on one ENI have in common.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Class {
    pub vswitch: VSwitchId,
    /// Sorted. Empty = the pool's, whatever those become.
    pub groups: Vec<SecurityGroup>,
}

/// What a node can have, whichever pods run on it.
#[derive(Clone, Debug)]
pub struct NodeSpec {
    pub name: NodeName,
    pub zone: Zone,
    pub pool: Arc<NodePool>,
    /// The pool's security groups, or else the instance's. Empty until the cloud has reported those.
    pub pool_groups: Vec<SecurityGroup>,
    pub eni_slots: u32,
    /// 1 on an exclusive node.
    pub addresses_per_eni: u32,
    /// How many members its trunk can have; 0 in other modes. None = the cloud has not said yet.
    pub member_slots: Option<u32>,
    /// Whether its ENIs take an IPv6 address for each pod.
    pub supports_ipv6: bool,
}

/// A node's ENIs, and what it can still get.
#[derive(Clone, Debug)]
pub struct NodeEnis {
    pub spec: NodeSpec,
    /// Steps name an ENI by its index here, which never changes.
    pub enis: Vec<EniUsage>,
    /// How many more addresses the node can get from a vSwitch. One that is absent has no limit.
    pub free: BTreeMap<VSwitchId, u64>,
    /// False while the cloud refuses this node new ENIs.
    pub can_create: bool,
    /// Whether an idle static address that leaves this node can wait on a detached ENI.
    pub can_park: bool,
    /// The classes of rules and claims that the cloud refuses for now, with their groups spelt out.
    pub refused_classes: Vec<(VSwitchId, Vec<SecurityGroup>)>,
    /// Their security groups that no ENI can have.
    pub bad_groups: Vec<SecurityGroup>,
}

/// One ENI, with its addresses by use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EniUsage {
    /// None = it is not in the ledger yet.
    pub number: Option<EniNumber>,
    pub kind: EniKind,
    pub class: Class,
    pub status: Status,
    /// Addresses that pods have, or that are set aside for them.
    pub pods: u32,
    /// Unused addresses, also those that a job is bringing.
    pub warm: u32,
    /// Addresses that no pod uses, and none can have yet: they cool, are lent to the agent, or are being unassigned.
    pub pending: u32,
    /// Static addresses whose pods are away.
    pub parked: u32,
    pub primary: Primary,
    /// Set while the cloud takes fewer addresses on it than the instance type allows.
    pub limit: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// It takes new pods, at the latest once it is attached.
    Open,
    /// It takes no new pods, and gives its slot up after the last one.
    Closed,
    /// It takes no new pods, and Berth cannot free its slot.
    Stuck,
    /// A step has freed its slot.
    Removed,
}

/// Where an ENI's primary address is counted. It cannot leave its ENI, so on a shared one it never becomes static.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Primary {
    Taken,
    Warm,
    Pending,
}

impl Class {
    pub fn of(eni: &Eni) -> Self {
        let groups = if eni.follows_pool() {
            Vec::new()
        } else {
            eni.security_groups.clone()
        };
        Self {
            vswitch: eni.vswitch,
            groups,
        }
    }
}

impl NodeSpec {
    pub fn of(node: &Node, pool: &Arc<NodePool>, types: &InstanceTypes) -> Self {
        let instance_type = &node.instance_type;
        Self {
            name: node.name.clone(),
            zone: node.zone.clone(),
            pool: Arc::clone(pool),
            pool_groups: pool.groups_of(node).to_vec(),
            eni_slots: node.usable_eni_slots(),
            addresses_per_eni: node.usable_addresses_per_eni(),
            member_slots: match pool.mode {
                NodeMode::SharedTrunk => types.trunk_members(instance_type),
                _ => Some(0),
            },
            supports_ipv6: types.find(instance_type).is_none()
                || types
                    .may_join(instance_type, (pool.mode, Stack::Dual), true)
                    .is_ok(),
        }
    }

    /// A stand-in for the node that detached ENIs lack. It has any number of slots, and its empty pool keeps nothing warm.
    pub(crate) fn detached(groups: Vec<SecurityGroup>) -> Self {
        let pool = NodePool {
            id: NodePoolId(0),
            name: NodePoolName::new("none").expect("plain"), // fixed text
            mode: NodeMode::Shared,
            vswitches: Vec::new(),
            draining: Vec::new(),
            choice: Default::default(),
            security_groups: Vec::new(),
            idle: Default::default(),
            blocked: Vec::new(),
            eni_tags: Vec::new(),
            acceleration: false,
            network_policy: false,
            network_policy_exempt: false,
        };
        Self {
            name: NodeName::new("none").expect("plain"), // fixed text
            zone: Zone::new("").expect("may be empty"),  // fixed text
            pool: Arc::new(pool),
            pool_groups: groups,
            eni_slots: u32::MAX,
            addresses_per_eni: DETACHED_ADDRESSES_MAX,
            member_slots: Some(0),
            supports_ipv6: true,
        }
    }

    /// Whether a pod with this need may be on such an ENI.
    pub fn fits(&self, need: &Need, kind: EniKind, class: &Class) -> bool {
        // A rule's ENI stays closed to other pods even if the pool gets the same groups.
        let is_for_others = !need.is_member && need.groups.is_empty() && !class.groups.is_empty();
        need.is_member == (kind == EniKind::Member)
            && need.vswitches.contains(&class.vswitch)
            && !is_for_others
            && self.groups_or_pools(&need.groups) == self.groups_or_pools(&class.groups)
    }

    pub fn groups_or_pools<'a>(&'a self, groups: &'a [SecurityGroup]) -> &'a [SecurityGroup] {
        if groups.is_empty() {
            &self.pool_groups
        } else {
            groups
        }
    }

    /// Whether such an ENI serves pods without a rule, and so keeps the node's warm addresses.
    pub fn is_ordinary(&self, class: &Class) -> bool {
        class.groups.is_empty() && self.pool.takes_from(class.vswitch)
    }

    /// Whether ordinary ENIs can serve this need.
    pub fn takes_warm(&self, need: &Need) -> bool {
        !need.is_member
            && need
                .vswitches
                .iter()
                .any(|id| self.is_ordinary(&self.class_for(need, *id)))
    }

    /// Whether a pod with this need has an ENI to itself.
    pub fn is_dedicated(&self, need: &Need) -> bool {
        need.is_member || self.addresses_per_eni == 1
    }

    /// The class of a new ENI for this need. A rule that only repeats what the pool has shares the pool's ENIs.
    pub fn class_for(&self, need: &Need, vswitch: VSwitchId) -> Class {
        let groups = if need.is_member {
            self.groups_or_pools(&need.groups).to_vec()
        } else if need.groups == self.pool_groups && self.pool.takes_from(vswitch) {
            Vec::new()
        } else {
            need.groups.clone()
        };
        Class { vswitch, groups }
    }

    /// Whether the pool blocks the ENI, or drains its vSwitch.
    pub(crate) fn closes(&self, eni: &Eni) -> bool {
        self.pool.draining.contains(&eni.vswitch)
            || eni
                .id
                .as_ref()
                .is_some_and(|id| self.pool.blocked.contains(id))
    }
}

impl NodeEnis {
    /// A node without ENIs, which the cloud refuses nothing.
    pub fn new(spec: NodeSpec) -> Self {
        Self {
            spec,
            enis: Vec::new(),
            free: BTreeMap::new(),
            can_create: true,
            can_park: true,
            refused_classes: Vec::new(),
            bad_groups: Vec::new(),
        }
    }
}

impl EniUsage {
    /// Open, and without addresses.
    pub fn new(kind: EniKind, class: Class) -> Self {
        Self {
            number: None,
            kind,
            class,
            status: Status::Open,
            pods: 0,
            warm: 0,
            pending: 0,
            parked: 0,
            primary: Primary::Taken,
            limit: None,
        }
    }

    /// All its addresses.
    pub fn load(&self) -> u32 {
        self.pods + self.warm + self.pending + self.parked
    }
}
