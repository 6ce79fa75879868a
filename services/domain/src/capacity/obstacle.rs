//! The reasons why a node's instance type may be unsuitable for a pool.

use super::{ENIS_WITHOUT_RDMA, InstanceLimits, NodeMode, NodeSetup, Stack};

/// Why a node of some instance type may not join a pool. The `Display` text is meant to follow the
/// instance type's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum Obstacle {
    /// The instance type supports too few pods in this mode.
    #[error(
        "supports only {pods} {} in {} mode, but more than {threshold} are needed",
        if *pods == 1 { "pod" } else { "pods" },
        mode.as_str()
    )]
    TooFewPods {
        mode: NodeMode,
        /// The number of pods that the instance type supports.
        pods: u64,
        /// The number of pods that it would have to exceed.
        threshold: u64,
    },
    /// The IPv4 and IPv6 limits per ENI differ. In shared mode they must be equal, because each pod
    /// needs both addresses on the same ENI.
    #[error(
        "supports {ipv4} IPv4 but {ipv6} IPv6 addresses per ENI; dual stack in shared mode needs the same number of both, so use another \
         instance type or exclusive mode"
    )]
    Ipv6Differs {
        /// The limit for IPv4 addresses per ENI.
        ipv4: u32,
        /// The limit for IPv6 addresses per ENI.
        ipv6: u32,
    },
    /// The instance type has no IPv6 addresses on ENIs. Dual stack in exclusive mode needs one per
    /// ENI.
    #[error(
        "does not support IPv6 addresses on ENIs, which dual stack needs; use another instance type, or IPv4 only"
    )]
    Ipv6Missing,
    /// Dual stack is requested, but the instance type's IPv6 limit is unknown.
    #[error(
        "has an unknown IPv6 address limit per ENI, so Berth cannot verify that it supports dual stack; look up EniIpv6AddressQuantity in \
         the cloud's DescribeInstanceTypes"
    )]
    Ipv6Unknown,
    /// The cloud does not support eRDMA and dual stack together.
    #[error("cannot have eRDMA and dual stack at once: switch one of them off")]
    RdmaWithDualStack,
    /// The instance type does not support eRDMA.
    #[error("does not support eRDMA interfaces; use another instance type, or switch eRDMA off")]
    RdmaMissing,
    /// The instance type has too few ENIs to reserve one for eRDMA.
    #[error(
        "supports only {enis} ENIs, but more than {ENIS_WITHOUT_RDMA} are needed to reserve one for eRDMA; use a larger instance type, or \
         switch eRDMA off"
    )]
    RdmaWithoutRoom {
        /// The number of ENIs, including the primary one.
        enis: u32,
    },
    /// eRDMA is requested, but the instance type's eRDMA limit is unknown.
    #[error(
        "has an unknown eRDMA interface limit, so Berth cannot verify that it supports eRDMA; look up EriQuantity in the cloud's \
         DescribeInstanceTypes"
    )]
    RdmaUnknown,
}

// === impl Obstacle ===

impl Obstacle {
    /// Returns a stable, machine-readable code for this reason.
    pub fn code(&self) -> &'static str {
        match self {
            Self::TooFewPods { .. } => "too_few_pods",
            Self::Ipv6Differs { .. } => "ipv6_differs",
            Self::Ipv6Missing => "ipv6_missing",
            Self::Ipv6Unknown => "ipv6_unknown",
            Self::RdmaWithDualStack => "rdma_with_dual_stack",
            Self::RdmaMissing => "rdma_missing",
            Self::RdmaWithoutRoom { .. } => "rdma_without_room",
            Self::RdmaUnknown => "rdma_unknown",
        }
    }
}

/// Returns all reasons why a node with these limits and settings may not join a pool. `pods` is its
/// pod capacity.
pub(super) fn all(limits: &InstanceLimits, setup: &NodeSetup, pods: u64) -> Vec<Obstacle> {
    let mut obstacles = Vec::new();
    obstacles.extend(too_few_pods(setup, pods));
    if setup.stack == Stack::Dual {
        obstacles.extend(without_ipv6(limits, setup.mode));
    }
    match (setup.rdma, setup.stack) {
        (false, _) => {}
        (true, Stack::Dual) => obstacles.push(Obstacle::RdmaWithDualStack),
        (true, Stack::Ipv4) => obstacles.extend(without_rdma(limits)),
    }
    obstacles
}

fn too_few_pods(setup: &NodeSetup, pods: u64) -> Option<Obstacle> {
    let mode = setup.mode;
    let threshold = if mode.shares_enis() {
        setup.thresholds.shared
    } else {
        setup.thresholds.exclusive
    };
    (pods <= threshold).then_some(Obstacle::TooFewPods {
        mode,
        pods,
        threshold,
    })
}

fn without_ipv6(limits: &InstanceLimits, mode: NodeMode) -> Option<Obstacle> {
    let ipv4 = limits.addresses_per_eni;
    match limits.ipv6_per_eni {
        None => Some(Obstacle::Ipv6Unknown),
        Some(ipv6) if mode.shares_enis() => {
            (ipv6 != ipv4).then_some(Obstacle::Ipv6Differs { ipv4, ipv6 })
        }
        Some(ipv6) => (ipv6 == 0).then_some(Obstacle::Ipv6Missing),
    }
}

fn without_rdma(limits: &InstanceLimits) -> Option<Obstacle> {
    let enis = limits.enis;
    match limits.rdma_enis {
        None => Some(Obstacle::RdmaUnknown),
        Some(0) => Some(Obstacle::RdmaMissing),
        Some(_) => (enis <= ENIS_WITHOUT_RDMA).then_some(Obstacle::RdmaWithoutRoom { enis }),
    }
}
