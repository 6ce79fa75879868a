//! The part of the cluster's state that source-based routing depends on. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use crate::model::settings::overlap;
use crate::{Announce, ClusterState, Mac, Outside, PodRanges, Settings};

/// The cluster state from which source-based routes are computed. It is empty if no subnet is
/// announced by ARP, ND or BGP.
#[derive(Clone, Debug, Default)]
pub struct Input {
    /// The subnets that are announced by ARP, ND or BGP, with their settings.
    pub(super) subnets: BTreeMap<IpNet, Outside>,
    pub(super) peers: Vec<BgpRouter>,
    /// The addresses and ranges of the cluster's nodes and pods.
    pub(super) cluster: BTreeSet<IpNet>,
    pub(super) node_macs: BTreeSet<Mac>,
    /// Maps each subnet to the address of one pod on another node, if there is such a pod. The
    /// route to that pod is checked as a sample for the whole subnet.
    pub(super) samples: BTreeMap<IpNet, Option<IpAddr>>,
    /// The addresses of egress claims (fixed source addresses for outgoing traffic). Their subnets
    /// need a routing table even if this node has no pod in them.
    pub egress_addresses: BTreeSet<IpAddr>,
}

/// A BGP peer of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BgpRouter {
    pub address: IpAddr,
    /// True if the peer is a directly connected eBGP peer. Any other peer may be a route reflector,
    /// which does not forward packets.
    pub is_single_hop_ebgp: bool,
    /// The vSwitches whose routes are advertised to this peer. An empty list means all vSwitches.
    pub vswitches: Vec<String>,
    pub session: SessionState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionState {
    /// The agent has just started or the BGP session has just ended, so the router may still have
    /// this node's routes.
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
                // In overlay mode, the pods' addresses need not be added to `cluster`. The
                // overlay's own routing rule is evaluated first, and its table has a route for each
                // pod.
                if !is_carried {
                    continue;
                }
            } else if has_hosts {
                cluster.extend(state.addresses_in(subnet).map(IpNet::from));
            } else {
                cluster.insert(subnet);
            }
            // Use an address on another node as the sample. A local address may be pre-allocated
            // but not yet used by a pod, and the node has no route to such an address.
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

    /// Returns true if `self` and `other` result in the same routes.
    pub fn gives_same_routes(&self, other: &Self) -> bool {
        self.subnets == other.subnets
            && self.peers == other.peers
            && self.cluster == other.cluster
            && self.egress_addresses == other.egress_addresses
    }
}
