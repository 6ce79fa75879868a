//! Computes how many pods a node can run, and whether the node may join a pool. Both follow from
//! the limits of its instance type.
//!
//! This module only does arithmetic. The limits come from the [`catalogue`] or from the cloud.
//! Multiplications use 64 bits, so they cannot overflow.

pub mod catalogue;
pub mod near;
mod obstacle;

pub use obstacle::Obstacle;

/// The network limits of an instance type, as returned by the ECS call DescribeInstanceTypes.
/// `None` means that a limit is unknown. Berth never guesses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct InstanceLimits {
    /// The number of ENIs, including the primary one (`EniQuantity`).
    pub enis: u32,
    /// The number of ENIs including trunk members (`EniTotalQuantity`). If this is 0, or otherwise
    /// not greater than `enis`, the instance type supports no trunk members.
    pub total_enis: Option<u32>,
    /// The number of IPv4 addresses on each ENI, including its primary address
    /// (`EniPrivateIpAddressQuantity`).
    pub addresses_per_eni: u32,
    /// The number of IPv6 addresses on each ENI (`EniIpv6AddressQuantity`).
    pub ipv6_per_eni: Option<u32>,
    /// Whether an ENI can be a trunk (`EniTrunkSupported`).
    pub can_trunk: Option<bool>,
    /// The number of ENIs that can use eRDMA (`EriQuantity`).
    pub rdma_enis: Option<u32>,
}

/// How the pods of a node use ENIs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum NodeMode {
    /// Many pods share each ENI, and each pod has one of its addresses.
    #[default]
    Shared,
    /// Like `Shared`, but one of the ENIs is also a trunk, whose member ENIs each serve a single
    /// pod.
    SharedTrunk,
    /// Each pod has its own ENI.
    Exclusive,
}

/// The IP families that pods have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Stack {
    /// IPv4 only.
    #[default]
    Ipv4,
    /// Each pod has both an IPv4 and an IPv6 address.
    Dual,
}

/// A node may join a pool only if it supports *more* pods than these thresholds. Only pods on ENIs
/// count, not those on the host network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Thresholds {
    /// The threshold for shared mode, with or without a trunk.
    pub shared: u64,
    /// The threshold for exclusive mode.
    pub exclusive: u64,
}

/// The settings of a node that affect its capacity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct NodeSetup {
    /// How the node's pods use ENIs.
    pub mode: NodeMode,
    /// The IP families that the node's pods have.
    pub stack: Stack,
    /// Whether some of the node's ENIs are reserved for eRDMA.
    pub rdma: bool,
    /// The kubelet's `maxPods`. If `None`, the cloud's default applies (see
    /// [`Capacity::max_pods`]).
    pub max_pods: Option<u32>,
    /// The pod counts that the node must exceed to join a pool.
    pub thresholds: Thresholds,
}

/// How many pods of each kind a node can run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// The number of pods that can get an address on an ENI. It does not depend on `max_pods`.
    pub pods: u64,
    /// How many of `pods` can have a static address. The primary address of a shared ENI cannot be
    /// static, because it cannot leave that ENI.
    pub static_pods: u64,
    /// The number of pods that can have their own ENI. In trunk mode, these are in addition to
    /// `pods`. `None` if the instance type's trunk support is unknown.
    pub own_eni_pods: Option<u64>,
    /// How many combinations of vSwitch and security groups the node can use at once: one for each
    /// ENI and each trunk member. `None` if the instance type's trunk support is unknown.
    pub eni_classes: Option<u64>,
    /// The number of ENIs that are reserved for eRDMA. They do not count towards `pods`.
    pub rdma_enis: u32,
    /// The number of pods that can get an address on an eRDMA ENI.
    pub rdma_pods: u64,
    /// The total number of pods that the kubelet allows. Unless configured, it is the capacity in
    /// shared mode plus [`HOST_NETWORK_PODS`], which is the cloud's default in every mode.
    pub max_pods: u64,
    /// How many host-network pods still fit within `max_pods` when `pods` and `rdma_pods` are fully
    /// used. This number is only for information.
    ///
    /// Pods on trunk member ENIs must fit into this same allowance, because the cloud's default
    /// `maxPods` does not count them.
    pub host_network_pods: u64,
    /// The number of addresses that can never be used, because `max_pods` is too low.
    pub stranded_addresses: u64,
    /// The reasons why the node may not join a pool. Empty if it may.
    pub obstacles: Vec<Obstacle>,
}

/// The number of host-network pods that the cloud adds to the default `maxPods`. For example, an
/// ecs.g7.4xlarge gets 210 + 3.
pub const HOST_NETWORK_PODS: u64 = 3;
/// An instance type with at most this many ENIs reserves none for eRDMA, because ordinary pods
/// would have no ENI left.
const ENIS_WITHOUT_RDMA: u32 = 2;
/// An instance type with at least this many ENIs may have two network cards, each with an eRDMA
/// ENI.
const ENIS_WITH_TWO_CARDS: u32 = 8;

// === impl Thresholds ===

impl Default for Thresholds {
    /// Returns the thresholds from the cloud's documentation: more than 11 pods in shared mode, and
    /// more than 6 in exclusive mode.
    fn default() -> Self {
        Self {
            shared: 11,
            exclusive: 6,
        }
    }
}

// === impl NodeMode ===

impl NodeMode {
    /// All modes, in the order in which they are displayed.
    pub const ALL: [Self; 3] = [Self::Shared, Self::SharedTrunk, Self::Exclusive];

    /// Returns the name for display: "shared", "shared+trunk" or "exclusive".
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Shared => "shared",
            Self::SharedTrunk => "shared+trunk",
            Self::Exclusive => "exclusive",
        }
    }

    /// Returns true if several pods share each ENI in this mode.
    pub fn shares_enis(self) -> bool {
        self != Self::Exclusive
    }
}

// === impl InstanceLimits ===

impl InstanceLimits {
    /// Computes the capacity of a node with these limits, including any reasons why it may not join
    /// a pool.
    pub fn capacity(&self, setup: &NodeSetup) -> Capacity {
        let rdma_enis = if setup.rdma { self.kept_for_rdma() } else { 0 };
        let enis = self.pod_enis().saturating_sub(rdma_enis);
        let (pods, static_pods) = if setup.mode.shares_enis() {
            (
                product(enis, self.addresses_per_eni),
                product(enis, self.addresses_per_eni.saturating_sub(1)),
            )
        } else {
            (u64::from(enis), u64::from(enis))
        };
        let max_pods = setup
            .max_pods
            .map_or_else(|| self.usual_max_pods(), u64::from);
        let rdma_pods = product(rdma_enis, self.addresses_per_eni);
        let addressed = pods.saturating_add(rdma_pods);
        Capacity {
            pods,
            static_pods,
            own_eni_pods: self.own_eni_pods(setup.mode, enis),
            eni_classes: match setup.mode {
                NodeMode::SharedTrunk => self
                    .trunk_members()
                    .map(|members| u64::from(members) + u64::from(enis)),
                _ => Some(u64::from(enis)),
            },
            rdma_enis,
            rdma_pods,
            max_pods,
            host_network_pods: max_pods.saturating_sub(addressed),
            stranded_addresses: addressed.saturating_sub(max_pods),
            obstacles: obstacle::all(self, setup, pods),
        }
    }

    /// Returns the number of ENIs that are available for pods, which is all except the node's
    /// primary ENI.
    pub fn pod_enis(&self) -> u32 {
        self.enis.saturating_sub(1)
    }

    /// Returns how many trunk member ENIs the instance type supports (`EniTotalQuantity` minus
    /// `EniQuantity`), or `None` if that is unknown.
    pub fn trunk_members(&self) -> Option<u32> {
        match (self.can_trunk, self.total_enis) {
            (Some(false), _) => Some(0),
            // `EniTotalQuantity` leaves no room for member ENIs, so there are none, even if the
            // type claims to support trunks. This can happen: an example in the API documentation
            // has a total of 0.
            (_, Some(total)) if total <= self.enis => Some(0),
            // The trunk itself needs an ENI besides the node's primary one.
            (Some(true), Some(_)) if self.pod_enis() == 0 => Some(0),
            (Some(true), Some(total)) => Some(total - self.enis),
            _ => None,
        }
    }

    /// Returns how many ENIs are reserved if eRDMA is enabled. That is one, or two on a large
    /// instance type, but never more than the type supports.
    pub fn kept_for_rdma(&self) -> u32 {
        let most = match self.enis {
            0..=ENIS_WITHOUT_RDMA => 0,
            ENIS_WITH_TWO_CARDS.. => 2,
            _ => 1,
        };
        self.rdma_enis.unwrap_or(0).min(most)
    }

    fn own_eni_pods(&self, mode: NodeMode, enis: u32) -> Option<u64> {
        match mode {
            NodeMode::Shared => Some(0),
            NodeMode::SharedTrunk => self.trunk_members().map(u64::from),
            NodeMode::Exclusive => Some(u64::from(enis)),
        }
    }

    fn usual_max_pods(&self) -> u64 {
        product(self.pod_enis(), self.addresses_per_eni).saturating_add(HOST_NETWORK_PODS)
    }
}

// === impl Capacity ===

impl Capacity {
    /// Returns true if a node with this capacity may join a pool.
    pub fn may_join(&self) -> bool {
        self.obstacles.is_empty()
    }
}

/// Multiplies two 32-bit numbers in 64 bits, so that the result cannot overflow.
fn product(left: u32, right: u32) -> u64 {
    u64::from(left) * u64::from(right)
}

#[cfg(test)]
mod tests;
