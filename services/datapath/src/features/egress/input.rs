//! What the routes by source need to know of the cluster. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use crate::model::settings::overlap;
use crate::{Announce, ClusterState, Mac, Outside, PodRanges, Settings};

/// Empty while no subnet is announced.
#[derive(Clone, Debug, Default)]
pub struct Input {
    /// The announced ones.
    pub(super) subnets: BTreeMap<IpNet, Outside>,
    pub(super) peers: Vec<BgpRouter>,
    /// The nodes and the pods.
    pub(super) cluster: BTreeSet<IpNet>,
    pub(super) node_macs: BTreeSet<Mac>,
    /// For each subnet, a pod on another node, whose route stands for all.
    pub(super) samples: BTreeMap<IpNet, Option<IpAddr>>,
    /// The addresses of egress claims. Their subnets need a table even without a pod.
    pub egress_addresses: BTreeSet<IpAddr>,
}

/// A BGP peer of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BgpRouter {
    pub address: IpAddr,
    /// Others may be route reflectors, which forward nothing.
    pub is_single_hop_ebgp: bool,
    /// Those whose routes it gets. Empty = all.
    pub vswitches: Vec<String>,
    pub session: SessionState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionState {
    /// The agent has just started or the session has just ended, so the router may still have the routes.
    Restarting,
    Established,
    Down,
}

impl BgpRouter {
    pub(super) fn carries(&self, outside: &Outside) -> bool {
        outside.announce == Announce::Bgp
            && (self.vswitches.is_empty() || self.vswitches.contains(&outside.vswitch))
    }
}

impl Input {
    pub fn new(
        state: &ClusterState,
        settings: &Settings,
        ranges: &PodRanges,
        peers: Vec<BgpRouter>,
    ) -> Self {
        let mut subnets = state.outside.clone();
        subnets.retain(|_, outside| outside.announce != Announce::None);
        if subnets.is_empty() {
            return Self::default();
        }
        let mut cluster = ranges.exclusive.clone();
        cluster.extend(&settings.beside_cidrs);
        cluster.extend(state.node_addresses().map(IpNet::from));
        let mut samples = BTreeMap::new();
        for &subnet in state.subnets.keys() {
            let is_carried = ranges.subnets().any(|range| overlap(range, subnet));
            let has_hosts = ranges.is_shared(subnet.addr())
                || state.node_addresses().any(|node| subnet.contains(&node));
            if settings.overlay.is_some() {
                // The overlay's own rule comes first, and finds single pods.
                if !is_carried {
                    continue;
                }
            } else if has_hosts {
                cluster.extend(state.addresses_in(subnet).map(IpNet::from));
            } else {
                cluster.insert(subnet);
            }
            // This node has no route to its own warm addresses.
            let remote = state
                .addresses_in(subnet)
                .find(|pod| state.is_local(*pod) == Some(false));
            samples.insert(subnet, remote);
        }
        Self {
            subnets,
            peers,
            cluster,
            node_macs: state
                .nodes
                .values()
                .flat_map(|node| &node.macs)
                .copied()
                .collect(),
            samples,
            egress_addresses: BTreeSet::new(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.subnets.is_empty()
    }

    /// Whether both lead to the same routes.
    pub fn routes_like(&self, other: &Self) -> bool {
        self.subnets == other.subnets
            && self.peers == other.peers
            && self.cluster == other.cluster
            && self.egress_addresses == other.egress_addresses
    }
}
