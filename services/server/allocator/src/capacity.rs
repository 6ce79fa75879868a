//! Computes how many pods fit on a node. This depends on the node's instance type, and on whether
//! its node pool lets pods share ENIs. On a node without a pool, pods share ENIs.
//!
//! The limits of an instance type come from a built-in catalogue. If the type is not in the
//! catalogue and a cloud is configured, they come from the cloud API. See [`InstanceTypes`].

mod instance_types;

pub use instance_types::InstanceTypes;

use berth_domain::Ledger;
use berth_domain::capacity::{InstanceLimits, NodeMode, NodeSetup, Obstacle, Stack};
use berth_domain::id::{InstanceType, VSwitchId};
use berth_domain::outcome::Refusal;
use berth_domain::row::Node;

/// The numbers of ENIs and addresses that a node can provide for pods.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Capacity {
    /// The number of ENIs available for pods. This excludes the primary ENI, which the node itself
    /// uses. 0 means that the node uses no ENIs and has no limit.
    pub eni_slots: u32,
    /// The number of pod addresses per ENI. 0 means no limit.
    pub addresses_per_eni: u32,
}

/// Returns whether pods in these vSwitches are IPv4-only or dual-stack. Checking the first vSwitch
/// is enough, because all vSwitches of a pool have the same IP families and include IPv4.
pub fn stack(ledger: &Ledger, vswitches: &[VSwitchId]) -> Stack {
    let first = vswitches.first().and_then(|id| ledger.vswitch(*id));
    if first.is_some_and(|row| row.ipv6.is_some()) {
        Stack::Dual
    } else {
        Stack::Ipv4
    }
}

/// Returns a message that explains why the node has room for fewer pods than its instance type
/// allows. Returns `None` if the node has its full capacity.
pub(crate) fn why_reduced(node: &Node) -> Option<String> {
    node.usable.map(|_| {
        format!(
            "node {} has room for only {} pods, in {} of its {} ENI slots, because its instance has others' ENIs or was resized; \
             detach those ENIs, or run the pods on other nodes",
            node.name, node.pod_capacity(), node.usable_eni_slots(), node.eni_slots
        )
    })
}

// === impl InstanceTypes ===

impl InstanceTypes {
    /// Returns the capacity of an instance type in the given mode. An empty type name means no
    /// limit. For an unknown type, the error suggests similar names.
    pub fn capacity(
        &self,
        instance_type: &InstanceType,
        mode: NodeMode,
    ) -> Result<Capacity, Refusal> {
        if instance_type.as_str().is_empty() {
            return Ok(Capacity::default());
        }
        let limits = self.limits(instance_type)?;
        Ok(Capacity {
            eni_slots: limits.pod_enis(),
            addresses_per_eni: if mode.shares_enis() {
                limits.addresses_per_eni
            } else {
                1
            },
        })
    }

    /// Checks whether a node of this instance type may join the cluster. An empty type name always
    /// passes.
    ///
    /// The check fails if the type has room for too few pods, or has too few IPv6 addresses for
    /// them. The error gives both the actual and the required number. If `allow_few_pods` is set,
    /// the check fails only on limits that the cloud itself enforces.
    pub fn may_join(
        &self,
        instance_type: &InstanceType,
        mode: NodeMode,
        stack: Stack,
        allow_few_pods: bool,
    ) -> Result<(), Refusal> {
        if instance_type.as_str().is_empty() {
            return Ok(());
        }
        let setup = NodeSetup {
            mode,
            stack,
            ..NodeSetup::default()
        };
        let obstacles = self.limits(instance_type)?.capacity(&setup).obstacles;
        let is_blocking = |obstacle: &&Obstacle| !(allow_few_pods && can_be_allowed(obstacle));
        let Some(obstacle) = obstacles.iter().find(is_blocking) else {
            return Ok(());
        };
        let advice = if can_be_allowed(obstacle) {
            "; to register the node anyway, use `berthctl node register` with --allow-few-pods"
        } else {
            ""
        };
        Err(refused(format!("{instance_type} {obstacle}{advice}")))
    }

    /// Returns the ENI and address limits of an instance type. Fails if the type name is empty or
    /// unknown.
    pub fn limits(&self, instance_type: &InstanceType) -> Result<InstanceLimits, Refusal> {
        berth_planning::limits(instance_type, &|name| self.find(name))
    }
}

/// Returns true if an administrator can override this obstacle with `--allow-few-pods`. Having too
/// few addresses of an IP family cannot be overridden, because the cloud enforces that limit.
fn can_be_allowed(obstacle: &Obstacle) -> bool {
    matches!(
        obstacle,
        Obstacle::TooFewPods { .. } | Obstacle::Ipv6Unknown
    )
}

fn refused(reason: String) -> Refusal {
    Refusal::Invalid {
        field: "instance_type",
        reason,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(name: &str) -> InstanceType {
        InstanceType::new(name).expect("a name")
    }

    fn capacity(name: &str, mode: NodeMode) -> Result<Capacity, Refusal> {
        InstanceTypes::default().capacity(&named(name), mode)
    }

    fn may_join(
        name: &str,
        mode: NodeMode,
        stack: Stack,
        allow_few_pods: bool,
    ) -> Result<(), Refusal> {
        InstanceTypes::default().may_join(&named(name), mode, stack, allow_few_pods)
    }

    /// Promise: ecs.g7.4xlarge has 8 ENIs x 30 addresses, so 7 slots and 210 pods.
    #[test]
    fn the_primary_eni_is_the_nodes() {
        let known = capacity("ecs.g7.4xlarge", NodeMode::Shared).expect("known");
        assert_eq!((known.eni_slots, known.addresses_per_eni), (7, 30));
        assert_eq!(known.eni_slots * known.addresses_per_eni, 210);
        let exclusive = capacity("ecs.g7.4xlarge", NodeMode::Exclusive).expect("known");
        assert_eq!((exclusive.eni_slots, exclusive.addresses_per_eni), (7, 1));
        assert_eq!(
            capacity("", NodeMode::Shared).expect("no limit"),
            Capacity::default()
        );
    }

    /// Promise: an unknown type is refused and near ones are named.
    #[test]
    fn an_unknown_type_names_near_ones() {
        for refusal in [
            capacity("ecs.g7.4xlrage", NodeMode::Shared).map(|_| ()),
            may_join("ecs.g7.4xlrage", NodeMode::Shared, Stack::Ipv4, true),
        ] {
            let refusal = refusal.expect_err("unknown").to_string();
            assert!(refusal.starts_with("instance_type:"), "{refusal}");
            assert!(
                refusal.contains("ecs.g7.4xlrage") && refusal.contains("ecs.g7.4xlarge,"),
                "{refusal}"
            );
        }
    }

    /// Promise: a type with too few pods may not join, and both numbers are said; one with one pod more may, and so may none.
    #[test]
    fn too_few_pods_may_not_join() {
        let join = |name: &str, allow: bool| may_join(name, NodeMode::Shared, Stack::Ipv4, allow);
        let refusal = join("ecs.g6.large", false).expect_err("6 pods");
        assert_eq!(
            refusal.to_string(),
            "instance_type: ecs.g6.large supports only 6 pods in shared mode, but more than 11 are needed; to register the node \
             anyway, use `berthctl node register` with --allow-few-pods"
        );
        for name in ["ecs.g7.large", "ecs.g7.4xlarge", ""] {
            join(name, false).expect("enough");
        }
        join("ecs.g6.large", true).expect("as was said");
    }

    /// Promise: a type whose ENIs have fewer IPv6 than IPv4 addresses may not join where pods have both families and share ENIs, whatever is
    /// allowed, and both numbers are said. Of an ENI for one pod one is enough.
    #[test]
    fn too_few_ipv6_may_not_join() {
        let join =
            |name: &str, mode: NodeMode, allow: bool| may_join(name, mode, Stack::Dual, allow);
        for allow in [false, true] {
            let refusal = join("ecs.g6.4xlarge", NodeMode::Shared, allow).expect_err("1 of 20");
            assert_eq!(
                refusal.to_string(),
                "instance_type: ecs.g6.4xlarge supports 20 IPv4 but 1 IPv6 addresses per ENI; dual stack in shared mode needs \
                 the same number of both, so use another instance type or exclusive mode"
            );
            join("ecs.g6.4xlarge", NodeMode::Exclusive, allow).expect("one is enough");
            join("ecs.g7.4xlarge", NodeMode::Shared, allow).expect("30 of each");
        }
        // Nobody has said how many it has.
        join("ecs.gn6i-c4g1.xlarge", NodeMode::Shared, false).expect_err("not known");
        join("ecs.gn6i-c4g1.xlarge", NodeMode::Shared, true).expect("as was said");
    }
}
