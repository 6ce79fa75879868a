//! Computes how many more pods a node can accept, such that all of them can start in whatever order
//! they arrive. This module does no I/O.
//!
//! A pod's class is its vSwitch and security groups. Pods of different classes need separate ENIs,
//! so they compete for the node's ENI slots. For each class, we compute how many slots it would
//! take if its pods arrived first. The sum must not exceed the node's spare slots.

use berth_domain::id::VSwitchId;
use berth_domain::row::EniKind;
use berthd_allocator::eni_model::{Need, NodeEnis, Primary};

/// What one kind of pod needs from a node, together with the vSwitches that its addresses would
/// come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Order {
    pub need: Need,
    /// The vSwitch in which addresses are set aside for these pods. `None` if the node cannot get
    /// new addresses for them.
    pub source: Option<VSwitchId>,
    /// Other vSwitches that these pods may use, but that are nearly out of addresses. Such a
    /// vSwitch can run out at any moment, even just after the node has spent an ENI slot on it.
    pub nearly_full: Vec<VSwitchId>,
}

/// A node's ENIs, together with the expected pods for which room on the node is reserved.
#[derive(Clone, Debug)]
pub(super) struct Burst {
    pub node: NodeEnis,
    promised: Vec<(Order, u32)>,
}

impl Burst {
    pub fn new(node: NodeEnis) -> Self {
        Self {
            node,
            promised: Vec::new(),
        }
    }

    pub fn promise(&mut self, order: &Order, pods: u32) {
        match self.promised.iter_mut().find(|(known, _)| known == order) {
            Some((_, count)) => *count += pods,
            None if pods > 0 => self.promised.push((order.clone(), pods)),
            None => {}
        }
    }

    /// Counts the expected pods whose need satisfies `matches`.
    pub fn count(&self, matches: impl Fn(&Need) -> bool) -> u32 {
        let matching = self
            .promised
            .iter()
            .filter(|(order, _)| matches(&order.need));
        matching.map(|(_, pods)| pods).sum()
    }

    /// Returns the number of expected pods that compete with `need` for room on the same ENIs. This
    /// includes the pods with exactly this need.
    pub fn competing_pods(&self, need: &Need) -> u32 {
        let spec = &self.node.spec;
        self.count(|other| {
            other.is_member == need.is_member
                && spec.groups_or_pools(&other.groups) == spec.groups_or_pools(&need.groups)
                && other.vswitches.iter().any(|id| need.vswitches.contains(id))
        })
    }

    /// Returns how many more pods of this kind are sure to fit on the node, up to `limit`.
    pub fn room(&self, order: &Order, limit: u32) -> u32 {
        let fits = |pods| {
            let mut burst = self.clone();
            burst.promise(order, pods);
            burst.is_safe()
        };
        if limit == 0 || fits(limit) {
            return limit;
        }
        if !fits(1) {
            return 0;
        }
        let counts = Vec::from_iter(2..limit);
        // The cast is lossless, because the index is less than `limit`.
        1 + counts.partition_point(|pods| fits(*pods)) as u32
    }

    /// Returns a model of the node in which the order's nearly exhausted (`nearly_full`) vSwitches
    /// have run out of addresses.
    pub fn worst_case(&self, order: &Order) -> NodeEnis {
        let mut node = self.node.clone();
        node.free
            .extend(order.nearly_full.iter().map(|id| (*id, 0)));
        for eni in &mut node.enis {
            // Assume that other nodes take this ENI's unused addresses. Only its primary address
            // cannot be taken.
            if order.nearly_full.contains(&eni.class.vswitch) {
                eni.warm = u32::from(eni.primary == Primary::Warm);
                eni.pending = u32::from(eni.primary == Primary::Pending);
            }
        }
        node
    }

    fn is_safe(&self) -> bool {
        let spec = &self.node.spec;
        let pods: u32 = self.node.enis.iter().map(|eni| eni.pods).sum();
        if pods + self.count(|_| true) > spec.eni_slots * spec.addresses_per_eni {
            return false;
        }
        let members: u32 = self
            .node
            .enis
            .iter()
            .filter(|eni| eni.kind == EniKind::Member)
            .map(|eni| eni.pods)
            .sum();
        if self.count(|need| need.is_member)
            > spec.member_slots.unwrap_or(0).saturating_sub(members)
        {
            return false;
        }
        // Compute how many ENI slots each class of pods needs. A class is a combination of
        // vSwitches and security groups. Its static and dynamic pods share ENIs, so only the larger
        // of their two slot counts is used.
        let mut classes: Vec<(&Need, u32)> = Vec::new();
        let mut creates_trunk = false;
        for (order, _) in &self.promised {
            let mut node = self.worst_case(order);
            let Some(slots) = self.slots_taken(order, &mut node) else {
                return false;
            };
            creates_trunk |= trunks(&node) > trunks(&self.node);
            match classes
                .iter_mut()
                .find(|(need, _)| share_slots(need, &order.need))
            {
                Some((_, most)) => *most = slots.max(*most),
                None => classes.push((&order.need, slots)),
            }
        }
        let slots: u32 = classes.iter().map(|(_, slots)| slots).sum();
        slots <= self.node.spare_slots() + u32::from(creates_trunk)
    }

    /// Returns the largest number of ENI slots that the order's pods could take. Assumes the worst
    /// case, in which competing pods first fill as much of the shared room as they can. Returns
    /// `None` if one of the pods might not fit.
    fn slots_taken(&self, order: &Order, node: &mut NodeEnis) -> Option<u32> {
        let spare = self.node.spare_slots();
        let used = |node: &NodeEnis| {
            (spare + trunks(node)).saturating_sub(node.spare_slots() + trunks(&self.node))
        };
        let mut late_pods = 0;
        for _ in 0..self.competing_pods(&order.need) {
            node.admit(&order.need).ok()?;
            late_pods += u32::from(late_pods > 0 || used(node) > 0);
        }
        // The pods cannot take more slots than there are pods, because each takes at most one. Pods
        // that fit on the existing ENIs take none.
        let own_pods = self.count(|need| share_slots(need, &order.need));
        let wasted = if node.spec.is_dedicated(&order.need) {
            0
        } else {
            order.nearly_full.len() as u32
        };
        Some((used(node) + wasted).min(late_pods).min(own_pods))
    }
}

/// Returns true if pods with these two needs use the same ENI slots. All trunk member ENIs share
/// the slot of the trunk.
fn share_slots(need: &Need, other: &Need) -> bool {
    need.is_member == other.is_member
        && (need.is_member || need.vswitches == other.vswitches && need.groups == other.groups)
}

fn trunks(node: &NodeEnis) -> u32 {
    u32::from(node.enis.iter().any(|eni| eni.kind == EniKind::Trunk))
}

#[cfg(test)]
mod tests {
    use super::*;
    use berth_domain::capacity::{NodeMode, NodeSetup, catalogue};
    use berth_domain::id::{NodeName, NodePoolId, NodePoolName, Zone};
    use berth_domain::row::NodePool;
    use berthd_allocator::eni_model::{AddressKind, NodeSpec};

    /// An ecs.g7.xlarge: three slots, for 15 addresses each.
    fn node(mode: NodeMode) -> NodeEnis {
        let limits = catalogue::find("ecs.g7.xlarge").expect("known");
        let pool = NodePool {
            id: NodePoolId(1),
            name: NodePoolName::new("web").expect("a name"),
            mode,
            vswitches: vec![VSwitchId(0)],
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
        NodeEnis::new(NodeSpec {
            name: NodeName::parse_lenient("one").expect("a name"),
            zone: Zone::new("a").expect("a name"),
            pool: pool.into(),
            pool_groups: Vec::new(),
            eni_slots: limits.pod_enis(),
            addresses_per_eni: if mode.shares_enis() {
                limits.addresses_per_eni
            } else {
                1
            },
            member_slots: if mode == NodeMode::SharedTrunk {
                limits.trunk_members()
            } else {
                Some(0)
            },
            supports_ipv6: true,
        })
    }

    fn order(vswitch: u64) -> Order {
        Order {
            need: Need {
                vswitches: vec![VSwitchId(vswitch)],
                ..Need::default()
            },
            source: Some(VSwitchId(vswitch)),
            nearly_full: Vec::new(),
        }
    }

    /// Promise: one pod of another class costs a whole ENI, and the last slot is promised once.
    #[test]
    fn classes_divide_the_slots() {
        let mut burst = Burst::new(node(NodeMode::Shared));
        assert_eq!(burst.room(&order(0), 99), 45);
        burst.promise(&order(1), 1);
        assert_eq!(burst.room(&order(0), 99), 30);
        burst.promise(&order(0), 16);
        assert_eq!([0, 1, 2].map(|id| burst.room(&order(id), 99)), [14, 14, 0]);
    }

    /// Promise: `berthctl capacity`, which works without a server, prints what the model gives an empty node.
    #[test]
    fn capacity_agrees_with_the_model() {
        let limits = catalogue::find("ecs.g7.xlarge").expect("known");
        for mode in NodeMode::ALL {
            let printed = limits.capacity(&NodeSetup {
                mode,
                ..NodeSetup::default()
            });
            let mut node = node(mode);
            let room = |address| {
                u64::from(node.room(&Need {
                    address,
                    ..order(0).need
                }))
            };
            assert_eq!(printed.pods, room(AddressKind::Dynamic));
            assert_eq!(printed.static_pods, room(AddressKind::Static));
            let classes = (0..99).map(|id| Need {
                is_member: id % 2 == 1,
                ..order(id).need
            });
            let served = classes.filter(|need| {
                (!need.is_member || mode == NodeMode::SharedTrunk) && node.admit(need).is_ok()
            });
            assert_eq!(printed.eni_classes, Some(served.count() as u64));
        }
    }
}
