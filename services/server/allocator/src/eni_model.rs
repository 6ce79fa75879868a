//! A model of a node's ENIs, which decides on which ENI a pod fits. The ENI manager, the scheduler,
//! `explain` and the import all use it. This code does no I/O.
//!
//! Each ENI has a [`Class`]: its vSwitch and security groups. [`NodeSpec::need`] turns a pod's
//! settings into a [`Need`], or fails if the node can never satisfy them. [`NodeEnis::serve`] then
//! returns either the steps that give the pod an address, or the resource that has run out.
//!
//! The model counts an IPv4 address and its IPv6 partner as one address.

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

/// The settings that all pods on one ENI share: its vSwitch and security groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Class {
    pub vswitch: VSwitchId,
    /// The security groups, sorted. An empty list means the pool's groups, even if those change
    /// later.
    pub groups: Vec<SecurityGroup>,
}

/// A node's ENI limits and pool settings, which do not depend on the pods that run on it.
#[derive(Clone, Debug)]
pub struct NodeSpec {
    pub name: NodeName,
    pub zone: Zone,
    pub pool: Arc<NodePool>,
    /// The pool's security groups, or the instance's if the pool specifies none. Empty until the
    /// cloud has reported the instance's groups.
    pub pool_groups: Vec<SecurityGroup>,
    pub eni_slots: u32,
    /// The number of pod addresses per ENI. This is 1 on a node where each pod has its own ENI.
    pub addresses_per_eni: u32,
    /// The maximum number of member ENIs on the node's trunk ENI, or 0 if the pool uses no trunks.
    /// `None` if the cloud has not reported the limit yet.
    pub member_slots: Option<u32>,
    /// True if the node's ENIs can have an IPv6 address for each pod.
    pub supports_ipv6: bool,
}

/// The model of one node's ENIs, and of the ENIs and addresses that the node can still get.
#[derive(Clone, Debug)]
pub struct NodeEnis {
    pub spec: NodeSpec,
    /// The node's ENIs. A [`Step`] refers to an ENI by its index in this list, which never changes.
    pub enis: Vec<EniUsage>,
    /// The number of addresses that the node can still get from each vSwitch. A vSwitch without an
    /// entry has no limit.
    pub free: BTreeMap<VSwitchId, u64>,
    /// False while the cloud rejects new ENIs for this node.
    pub can_create: bool,
    /// True if an idle static address can be moved off this node and stored on a detached ENI.
    pub can_park: bool,
    /// The combinations of vSwitch and security groups for which the cloud currently rejects
    /// requests. They come from PodNetworking rules and claims. Unlike in [`Class`], an empty list
    /// never stands for the pool's groups here.
    pub refused_classes: Vec<(VSwitchId, Vec<SecurityGroup>)>,
    /// The security groups of PodNetworking rules and claims that cannot be used for any ENI.
    pub bad_groups: Vec<SecurityGroup>,
}

/// One ENI in the model, with its addresses counted by how they are used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EniUsage {
    /// The ENI's number in the ledger, or `None` if it is only planned so far.
    pub number: Option<EniNumber>,
    pub kind: EniKind,
    pub class: Class,
    pub status: Status,
    /// The number of addresses that pods use, or that are set aside for particular pods.
    pub pods: u32,
    /// The number of unused addresses that a pod could take, including those that a cloud job is
    /// still assigning.
    pub warm: u32,
    /// The number of unused addresses that no pod can take yet. Such an address is lent to the
    /// agent, is being unassigned, or is in the cooling period that follows a release.
    pub pending: u32,
    /// The number of static addresses on the ENI that no pod is currently using.
    pub parked: u32,
    pub primary: Primary,
    /// A reduced limit on the ENI's addresses. It is set while the cloud accepts fewer than the
    /// instance type allows, or while withheld addresses take up room.
    pub limit: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// The ENI accepts new pods, or will once it is attached.
    Open,
    /// The ENI accepts no new pods, and its slot is freed after its last pod is gone.
    Closed,
    /// The ENI accepts no new pods, and Berth cannot free its slot.
    Stuck,
    /// A planned step has removed the ENI, and freed its slot.
    Removed,
}

/// The state of an ENI's primary address. This address is tracked separately, because it cannot
/// leave its ENI. For the same reason, the primary address of a shared ENI is never used as a
/// static address.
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
                    .may_join(instance_type, pool.mode, Stack::Dual, true)
                    .is_ok(),
        }
    }

    /// Returns the spec of an imaginary node that holds detached ENIs. It has unlimited ENI slots,
    /// and its empty pool pre-allocates no addresses.
    pub(crate) fn detached(groups: Vec<SecurityGroup>) -> Self {
        let pool = NodePool {
            id: NodePoolId(0),
            // The name is a short constant, so it is always valid.
            name: NodePoolName::new("none").expect("plain"),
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
            // The name is a short constant, so it is always valid.
            name: NodeName::new("none").expect("plain"),
            // An empty zone is allowed, so creating it cannot fail.
            zone: Zone::new("").expect("may be empty"),
            pool: Arc::new(pool),
            pool_groups: groups,
            eni_slots: u32::MAX,
            addresses_per_eni: DETACHED_ADDRESSES_MAX,
            member_slots: Some(0),
            supports_ipv6: true,
        }
    }

    /// Returns true if a pod with this need may use an ENI of the given kind and class.
    pub fn fits(&self, need: &Need, kind: EniKind, class: &Class) -> bool {
        // An ENI that was created with a PodNetworking rule's own security groups never takes pods
        // that use the pool's groups. That holds even if the pool later gets the same groups.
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

    /// Returns true if an ENI of this class is ordinary: it has the pool's default settings, and so
    /// serves pods without a PodNetworking rule. Only ordinary ENIs hold the node's warm
    /// (pre-allocated) addresses.
    pub fn is_ordinary(&self, class: &Class) -> bool {
        class.groups.is_empty() && self.pool.takes_from(class.vswitch)
    }

    /// Returns true if a pod with this need can use an ENI with the pool's default settings. Such a
    /// pod can take one of the node's warm (pre-allocated) addresses.
    pub fn takes_warm(&self, need: &Need) -> bool {
        !need.is_member
            && need
                .vswitches
                .iter()
                .any(|id| self.is_ordinary(&self.class_for(need, *id)))
    }

    /// Returns true if a pod with this need gets an ENI to itself.
    pub fn is_dedicated(&self, need: &Need) -> bool {
        need.is_member || self.addresses_per_eni == 1
    }

    /// Returns the class (vSwitch and security groups) that a new ENI for this need would have. A
    /// PodNetworking rule may specify the same settings as the pool. Its pods then share the pool's
    /// default ENIs.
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

    /// Returns true if the ENI must get no new pods, because the pool blocks it or is draining its
    /// vSwitch.
    pub(crate) fn closes(&self, eni: &Eni) -> bool {
        self.pool.draining.contains(&eni.vswitch)
            || eni
                .id
                .as_ref()
                .is_some_and(|id| self.pool.blocked.contains(id))
    }
}

impl NodeEnis {
    /// Creates the model of a node that has no ENIs, and no restrictions from the cloud.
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
    /// Creates the model of an ENI that accepts pods, and has no addresses yet.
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

    /// Returns the total number of addresses on the ENI.
    pub fn load(&self) -> u32 {
        self.pods + self.warm + self.pending + self.parked
    }
}
