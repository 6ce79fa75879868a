//! Distinguishes pod addresses from those of other hosts. Most subnets contain only pods, but a
//! subnet that is part of a LAN is shared with that LAN's hosts. This module does no I/O.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;

use crate::host::networks::LinkKind;
use crate::kernel::nftables::{Field, Key, Set, SetKind, Step};
use crate::kernel::octets;
use crate::model::settings::overlap;
use crate::pods::plan::is_same_family;
use crate::{Announce, ClusterState, NodeNetworks, Settings};

/// The names of the IPv4 and IPv6 nftables sets that hold the addresses in [`PodRanges::pods`].
const PODS: [&str; 2] = ["lan_pods4", "lan_pods6"];

/// Describes which addresses belong to pods.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodRanges {
    /// The subnets that contain only pods.
    pub exclusive: BTreeSet<IpNet>,
    /// The subnets that may contain other hosts as well as pods.
    pub shared: BTreeSet<IpNet>,
    /// The addresses of the pods in the `shared` subnets.
    pub(crate) pods: BTreeSet<IpAddr>,
    /// The addresses of the nodes, routers and servers in the `shared` subnets. They never count as
    /// pods, even if the ledger assigns one of them to a pod.
    pub(crate) hosts: BTreeSet<IpAddr>,
}

impl PodRanges {
    /// Computes the ranges for all subnets whose pods this node can reach.
    pub fn new(state: &ClusterState, settings: &Settings, own: &NodeNetworks) -> Self {
        let mut subnets = settings.pod_cidrs.clone();
        subnets.extend(match settings.overlay {
            Some(_) => overlay_subnets(state, settings),
            None => unlisted_subnets(state, settings),
        });
        Self::for_subnets(&subnets, state, settings, own)
    }

    pub(crate) fn for_subnets(
        subnets: &[IpNet],
        state: &ClusterState,
        settings: &Settings,
        own: &NodeNetworks,
    ) -> Self {
        let is_shared = |subnet: &IpNet| {
            let mut others = subnets
                .iter()
                .filter(|other| *other != subnet && is_same_family(other.addr(), subnet.addr()));
            // In the simplest setup, pods are routed, this is their only subnet in its IP family,
            // and no special settings apply. All addresses in the subnet are then treated the same,
            // so there is no need to list its pods.
            if settings.overlay.is_none()
                && settings.beside_cidrs.is_empty()
                && state.outside.is_empty()
                && others.clone().next().is_none()
            {
                return false;
            }
            let is_largest = others.all(|other| other.prefix_len() > subnet.prefix_len());
            // A subnet that contains the API server's cluster IP is misconfigured. Treat it as
            // shared, so that it gets no `unreachable` route. That route would cut Berth's operator
            // off from Kubernetes, and the operator could then not correct the subnet.
            settings
                .api_service_ip
                .is_some_and(|ip| subnet.contains(&ip))
                || has_other_hosts(*subnet, state, own)
                || !is_largest && is_in_nodes_prefix(*subnet, state)
        };
        let mut ranges = Self::default();
        (ranges.shared, ranges.exclusive) = subnets.iter().copied().partition(is_shared);
        let others = own
            .routers
            .iter()
            .chain(&settings.servers)
            .chain(&settings.api_service_ip)
            .copied();
        let hosts = state.node_addresses().chain(own.addresses()).chain(others);
        ranges.hosts = hosts.filter(|host| ranges.is_shared(*host)).collect();
        let located = ranges
            .shared
            .iter()
            .flat_map(|subnet| state.addresses_in(*subnet));
        ranges.pods = located.filter(|pod| !ranges.hosts.contains(pod)).collect();
        ranges
    }

    /// Returns all subnets, both exclusive and shared.
    pub fn subnets(&self) -> impl Iterator<Item = IpNet> {
        self.exclusive.union(&self.shared).copied()
    }

    /// Returns the shared subnets that contain no pod.
    pub fn unused(&self) -> impl Iterator<Item = &IpNet> {
        self.shared.iter().filter(|subnet| {
            self.pods
                .range(subnet.network()..=subnet.broadcast())
                .next()
                .is_none()
        })
    }

    /// Returns true if `address` is in a subnet that contains other hosts as well as pods.
    pub fn is_shared(&self, address: IpAddr) -> bool {
        self.shared.iter().any(|subnet| subnet.contains(&address))
    }

    pub(crate) fn is_pod(&self, address: IpAddr) -> bool {
        self.pods.contains(&address)
            || self
                .exclusive
                .iter()
                .any(|subnet| subnet.contains(&address))
    }

    /// Adds the address of a local pod, which the updates from the servers may not include yet.
    pub(crate) fn add_pod(&mut self, address: IpNet) {
        if self.is_shared(address.addr()) {
            self.pods.insert(address.addr())
        } else {
            self.exclusive.insert(address.trunc())
        };
    }

    /// Returns nftables matches that test whether `field` contains a pod's address. The matches are
    /// alternatives, so each one belongs in a separate rule. The table must also contain
    /// [`Self::sets`].
    pub(crate) fn matches(&self, is_ipv6: bool, field: Field) -> Vec<Step> {
        let subnets = self
            .exclusive
            .iter()
            .filter(|subnet| subnet.addr().is_ipv6() == is_ipv6);
        let listed = self
            .has_set(is_ipv6)
            .then(|| Self::is_listed(is_ipv6, field));
        subnets
            .map(|subnet| field.is_within(*subnet))
            .chain(listed)
            .collect()
    }

    /// Returns nftables matches that all hold if `field` does not contain a pod's address.
    pub(crate) fn mismatches(&self, is_ipv6: bool, field: Field) -> Vec<Step> {
        self.matches(is_ipv6, field)
            .into_iter()
            .map(|step| !step)
            .collect()
    }

    /// Returns nftables matches that all hold if `field` contains the address of a pod in `subnet`.
    pub(crate) fn matches_in(&self, subnet: IpNet, field: Field) -> Vec<Step> {
        let is_ipv6 = subnet.addr().is_ipv6();
        let mut steps = vec![Step::family(is_ipv6), field.is_within(subnet)];
        if !self.exclusive.contains(&subnet) && self.is_shared(subnet.addr()) {
            steps.push(Self::is_listed(is_ipv6, field));
        }
        steps
    }

    /// Returns the nftables match for an address that is listed as a pod in a shared subnet.
    pub(crate) fn is_listed(is_ipv6: bool, field: Field) -> Step {
        field.is_in(PODS[usize::from(is_ipv6)])
    }

    pub(crate) fn sets(&self) -> impl Iterator<Item = Set> {
        let families = [false, true]
            .into_iter()
            .filter(|is_ipv6| self.has_set(*is_ipv6));
        families.map(|is_ipv6| {
            let pods = self.pods.iter().filter(|pod| pod.is_ipv6() == is_ipv6);
            Set {
                name: PODS[usize::from(is_ipv6)].into(),
                key: Key::Address { is_ipv6 },
                kind: SetKind::Plain,
                elements: Arc::new(pods.map(|pod| octets(*pod).into()).collect()),
            }
        })
    }

    fn has_set(&self, is_ipv6: bool) -> bool {
        self.shared
            .iter()
            .any(|subnet| subnet.addr().is_ipv6() == is_ipv6)
    }
}

/// Returns the subnets that the overlay carries. An announced subnet is included even before it has
/// any pods, because routers may already send its packets.
pub fn overlay_subnets(state: &ClusterState, settings: &Settings) -> Vec<IpNet> {
    let carried = state.subnets.iter().filter(|(subnet, networks)| {
        settings.carries(**subnet, networks)
            || networks.is_empty() && state.announce(**subnet) != Announce::None
    });
    carried.map(|(subnet, _)| *subnet).collect()
}

/// Returns the subnets of routed pods that `--pod-cidr` does not list. A subnet qualifies if it is
/// in the same CNI network as a listed subnet. If that cannot be determined, it qualifies if it has
/// settings for outside hosts.
fn unlisted_subnets(state: &ClusterState, settings: &Settings) -> Vec<IpNet> {
    let (named, mut later): (Vec<_>, Vec<_>) = state.subnets.iter().partition(|(subnet, _)| {
        settings
            .pod_cidrs
            .iter()
            .any(|cidr| overlap(*cidr, **subnet))
    });
    let own = BTreeSet::from_iter(named.into_iter().flat_map(|(_, networks)| networks));
    later.retain(|(subnet, networks)| {
        if own.is_empty() || networks.is_empty() {
            state.outside.contains_key(*subnet)
        } else {
            networks.iter().any(|name| own.contains(name))
        }
    });
    later.into_iter().map(|(subnet, _)| *subnet).collect()
}

/// Returns true if `subnet` lies in the same /64 as the IPv6 address of any node. The size /64 is a
/// guess, because an address from DHCPv6 does not show how large its network is.
///
/// The caller skips this test for the largest subnet, which is the cluster's own pod network.
fn is_in_nodes_prefix(subnet: IpNet, state: &ClusterState) -> bool {
    let mut nodes = state.node_addresses().filter(IpAddr::is_ipv6);
    nodes.any(|node| IpNet::new_assert(node, 64).contains(&subnet))
}

fn has_other_hosts(subnet: IpNet, state: &ClusterState, own: &NodeNetworks) -> bool {
    let mut settings = state.outside.iter();
    let mut lans = state.nodes.values().flat_map(|node| &node.networks);
    own.link_of(subnet).is_some()
        || lans.any(|lan| lan.contains(&subnet))
        || settings
            .any(|(range, outside)| outside.announce == Announce::Link && overlap(*range, subnet))
        || state.outside.contains_key(&subnet)
            && own
                .all
                .iter()
                .any(|own| own.kind != LinkKind::Private && subnet.contains(&own.address.addr()))
        || state.node_addresses().any(|node| subnet.contains(&node))
}
