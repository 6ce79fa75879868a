//! The problems that checking a network plan can find. Each has a machine-readable code and a
//! message for users.

use super::KubernetesVersion;
use super::stack::DUAL_STACK_SINCE;
use super::zones::ZONES_MIN;
use crate::address::Family;
use crate::capacity::{Obstacle, catalogue};
use crate::id::{InstanceType, NodePoolName, VSwitchName, Zone};
use ipnet::IpNet;
use std::fmt;

/// How serious a problem in a network plan is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Severity {
    /// The cluster would not work, so the plan must be changed.
    Refused,
    /// The cluster would work, but perhaps not as intended.
    Warning,
}

/// Whether a vSwitch is for nodes or for pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Side {
    Node,
    Pod,
}

/// A problem in a network plan. Its `Display` text is a sentence without a full stop.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Finding {
    /// A CIDR's address is not the first address of its subnet.
    #[error("{cidr} of {of} has host bits set; did you mean {}?", cidr.trunc())]
    HostBits {
        /// The CIDR as the user gave it.
        cidr: IpNet,
        /// A description of what the CIDR belongs to.
        of: String,
    },
    /// An IPv4 CIDR is in an IPv6 field, or the other way round.
    #[error(
        "{cidr} of {of} is {}, but the field needs an {expected} CIDR",
        family(cidr)
    )]
    WrongFamily {
        /// The CIDR as the user gave it.
        cidr: IpNet,
        /// A description of what the CIDR belongs to.
        of: String,
        /// The IP family that the field expects.
        expected: Family,
    },
    /// The plan has no vSwitch for nodes, or none for pods.
    #[error("the plan has no {side} vSwitch; add at least one")]
    VSwitchMissing {
        /// Whether the vSwitch for nodes or for pods is missing.
        side: Side,
    },
    /// A vSwitch has no IPv4 CIDR, although every node and pod needs an IPv4 address.
    #[error("{side} vSwitch {vswitch} has no IPv4 CIDR, but every {side} needs an IPv4 address")]
    Ipv4Missing {
        /// Whether the vSwitch is for nodes or for pods.
        side: Side,
        vswitch: VSwitchName,
    },
    /// A pod vSwitch has no IPv6 CIDR, although the cluster is dual stack.
    #[error(
        "pod vSwitch {vswitch} has no IPv6 CIDR, but with dual stack every pod needs an IPv6 address"
    )]
    Ipv6Missing { vswitch: VSwitchName },
    /// A Service CIDR overlaps a vSwitch, so a Service could get the address of a node or pod.
    #[error("Service CIDR {service} overlaps {cidr} of {side} vSwitch {vswitch}")]
    ServiceOverlap {
        service: IpNet,
        /// The vSwitch's CIDR that it overlaps.
        cidr: IpNet,
        side: Side,
        vswitch: VSwitchName,
    },
    /// Two pod vSwitches overlap.
    #[error("{cidr} of pod vSwitch {vswitch} overlaps {other_cidr} of pod vSwitch {other}")]
    PodOverlap {
        /// The CIDR of the first vSwitch.
        cidr: IpNet,
        /// The name of the first vSwitch.
        vswitch: VSwitchName,
        /// The CIDR of the second vSwitch.
        other_cidr: IpNet,
        /// The name of the second vSwitch.
        other: VSwitchName,
    },
    /// The plan has no Service IPv4 CIDR, so overlaps with it cannot be checked.
    #[error(
        "the plan has no Service IPv4 CIDR, so overlaps with node and pod CIDRs were not checked"
    )]
    ServiceIpv4Missing,
    /// A dual-stack plan has no Service IPv6 CIDR, so Services would have only IPv4 addresses.
    #[error(
        "the plan is dual stack but has no Service IPv6 CIDR, so Services will only have IPv4 addresses"
    )]
    ServiceIpv6Missing,
    /// The plan has a Service IPv6 CIDR, but is not dual stack.
    #[error("Service IPv6 CIDR {service} needs dual stack, but the plan is IPv4 only")]
    ServiceIpv6WithoutDualStack { service: IpNet },
    /// The Kubernetes version is too old for dual stack.
    #[error("the plan has Kubernetes {version}, but dual stack needs {DUAL_STACK_SINCE} or later")]
    KubernetesTooOld {
        /// The Kubernetes version in the plan.
        version: KubernetesVersion,
    },
    /// A dual-stack plan has no Kubernetes version, so it may be too old.
    #[error("the plan has no Kubernetes version; dual stack needs {DUAL_STACK_SINCE} or later")]
    KubernetesUnknown,
    /// The nodes are in too few zones, so one zone's outage would affect much of the cluster.
    #[error("the node vSwitches cover {zones} {}; at least {ZONES_MIN} are recommended", if *zones == 1 { "zone" } else { "zones" })]
    FewZones {
        /// The number of distinct zones.
        zones: usize,
    },
    /// A zone has nodes but no pod vSwitch. Pods there cannot get an address, because an ENI's
    /// vSwitch must be in its node's zone.
    #[error(
        "zone {zone} has node vSwitch {vswitch} but no pod vSwitch, so pods there cannot get an address"
    )]
    ZoneWithoutPods {
        zone: Zone,
        /// The first node vSwitch in that zone.
        vswitch: VSwitchName,
    },
    /// The cloud does not support eRDMA and dual stack together.
    #[error("node pool {pool} has eRDMA on and the plan has dual stack: switch one of them off")]
    RdmaWithDualStack { pool: NodePoolName },
    /// A pool has both exclusive ENIs and acceleration. Traffic on a pod's own ENI bypasses the
    /// accelerated data path.
    #[error(
        "node pool {pool} uses exclusive ENIs, but acceleration (DataPath V2, IPVLAN) needs shared ones; turn it off, or use another mode"
    )]
    ExclusiveAcceleration { pool: NodePoolName },
    /// The instance type is neither in the plan's limits nor in the built-in catalogue.
    #[error("node pool {pool}: {}", catalogue::describe_unknown(instance_type.as_str()))]
    TypeUnknown {
        pool: NodePoolName,
        instance_type: InstanceType,
    },
    /// Nodes of this instance type may not join the pool.
    #[error("node pool {pool}: {instance_type} {obstacle}")]
    Type {
        pool: NodePoolName,
        instance_type: InstanceType,
        obstacle: Obstacle,
    },
    /// The pool uses trunks, but the instance type has no trunk members, so it would behave like a
    /// plain shared pool.
    #[error(
        "node pool {pool}: {instance_type} does not support trunk member ENIs, but the pool's mode is shared+trunk"
    )]
    TrunkMissing {
        pool: NodePoolName,
        instance_type: InstanceType,
    },
}

// === impl Finding ===

impl Finding {
    /// Returns a stable, machine-readable code for this problem.
    pub fn code(&self) -> &'static str {
        match self {
            Self::HostBits { .. } => "host_bits",
            Self::WrongFamily { .. } => "wrong_family",
            Self::VSwitchMissing { side: Side::Node } => "node_vswitch_missing",
            Self::VSwitchMissing { side: Side::Pod } => "pod_vswitch_missing",
            Self::Ipv4Missing { .. } => "ipv4_cidr_missing",
            Self::Ipv6Missing { .. } => "ipv6_cidr_missing",
            Self::ServiceOverlap { .. } => "service_overlap",
            Self::PodOverlap { .. } => "pod_overlap",
            Self::ServiceIpv4Missing => "service_ipv4_missing",
            Self::ServiceIpv6Missing => "service_ipv6_missing",
            Self::ServiceIpv6WithoutDualStack { .. } => "service_ipv6_without_dual_stack",
            Self::KubernetesTooOld { .. } => "kubernetes_too_old",
            Self::KubernetesUnknown => "kubernetes_unknown",
            Self::FewZones { .. } => "few_zones",
            Self::ZoneWithoutPods { .. } => "zone_without_pods",
            Self::RdmaWithDualStack { .. } => "rdma_with_dual_stack",
            Self::ExclusiveAcceleration { .. } => "exclusive_acceleration",
            Self::TypeUnknown { .. } => "type_unknown",
            Self::Type { obstacle, .. } => obstacle.code(),
            Self::TrunkMissing { .. } => "trunk_missing",
        }
    }

    /// Returns whether the problem makes the plan unusable, or is only a warning.
    pub fn severity(&self) -> Severity {
        match self {
            Self::ServiceIpv4Missing
            | Self::ServiceIpv6Missing
            | Self::KubernetesUnknown
            | Self::FewZones { .. }
            | Self::ZoneWithoutPods { .. }
            | Self::TrunkMissing { .. } => Severity::Warning,
            // The limit is unknown, but may well be high enough. So this is only a warning.
            Self::Type {
                obstacle: Obstacle::Ipv6Unknown | Obstacle::RdmaUnknown,
                ..
            } => Severity::Warning,
            _ => Severity::Refused,
        }
    }
}

// === impl Side ===

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Node => "node",
            Self::Pod => "pod",
        })
    }
}

fn family(cidr: &IpNet) -> Family {
    Family::of(cidr.addr())
}
