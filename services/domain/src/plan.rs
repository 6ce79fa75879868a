//! Checks the network plan of a future cluster. It looks for CIDRs, IP families, modes and instance
//! types that do not work together.
//!
//! Most of these settings cannot be changed once the cluster exists. Mistakes also show up late, as
//! pods without an address or as unreachable Services.
//!
//! The check is a pure function, and always returns its findings in the same order.

mod addresses;
mod finding;
mod kubernetes;
mod pools;
mod stack;
mod zones;

pub use finding::{Finding, Severity, Side};
pub use kubernetes::KubernetesVersion;

use crate::capacity::{InstanceLimits, NodeMode, Stack, Thresholds};
use crate::id::{InstanceType, NodePoolName, VSwitchName, Zone};
use ipnet::IpNet;
use std::collections::BTreeMap;

/// The planned network settings of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The IP families that pods and Services have.
    pub stack: Stack,
    /// The Kubernetes version. If `None`, the checks that depend on it are skipped.
    pub kubernetes: Option<KubernetesVersion>,
    /// The vSwitches for the nodes' primary ENIs.
    pub node_vswitches: Vec<PlannedVSwitch>,
    /// The vSwitches for the pods' addresses. They may be the same as those of the nodes.
    pub pod_vswitches: Vec<PlannedVSwitch>,
    /// The Services' IPv4 CIDR.
    pub service_ipv4: Option<IpNet>,
    /// The Services' IPv6 CIDR.
    pub service_ipv6: Option<IpNet>,
    /// The cluster's node pools.
    pub pools: Vec<NodePool>,
    /// The pod counts that a node must exceed to join a pool.
    pub thresholds: Thresholds,
    /// The limits of instance types as reported by the cloud. Other types are looked up in the
    /// built-in catalogue.
    pub limits: BTreeMap<InstanceType, InstanceLimits>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedVSwitch {
    /// The vSwitch's name or cloud ID.
    pub name: VSwitchName,
    /// The zone of the vSwitch, and of the nodes that use it.
    pub zone: Zone,
    /// The IPv4 CIDR exactly as the user gave it, including any host bits.
    pub ipv4: Option<IpNet>,
    /// The IPv6 CIDR exactly as the user gave it, including any host bits.
    pub ipv6: Option<IpNet>,
}

/// A planned group of nodes with the same settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodePool {
    pub name: NodePoolName,
    /// How the pool's pods use ENIs.
    pub mode: NodeMode,
    /// Whether some ENIs are reserved for eRDMA.
    pub rdma: bool,
    /// Whether an accelerated data path (DataPath V2, or IPVLAN with eBPF) is turned on.
    pub acceleration: bool,
    /// The instance types that the pool's nodes may have.
    pub instance_types: Vec<InstanceType>,
}

// === impl Plan ===

impl Plan {
    /// Returns all problems in the plan. The plan is usable if none of them has the severity
    /// `Refused`.
    pub fn findings(&self) -> Vec<Finding> {
        let rules = [
            addresses::host_bits,
            addresses::families,
            addresses::missing,
            addresses::overlaps,
            stack::findings,
            zones::findings,
            pools::findings,
        ];
        rules.iter().flat_map(|rule| rule(self)).collect()
    }

    /// Iterates over all vSwitches of the plan, starting with those for nodes.
    fn vswitches(&self) -> impl Iterator<Item = (Side, &PlannedVSwitch)> {
        let nodes = self
            .node_vswitches
            .iter()
            .map(|vswitch| (Side::Node, vswitch));
        nodes.chain(
            self.pod_vswitches
                .iter()
                .map(|vswitch| (Side::Pod, vswitch)),
        )
    }
}

// === impl PlannedVSwitch ===

impl PlannedVSwitch {
    /// Returns the vSwitch's CIDRs, IPv4 first.
    fn cidrs(&self) -> impl Iterator<Item = IpNet> {
        self.ipv4.into_iter().chain(self.ipv6)
    }
}

#[cfg(test)]
mod tests;
