//! Tells pods' addresses from other hosts'. Most subnets hold only pods, but a range of a LAN is shared with that LAN's hosts. Pure.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;

use crate::host::networks::LinkKind;
use crate::kernel::nftables::{Field, Key, Set, SetKind, Step};
use crate::kernel::octets;
use crate::model::settings::overlap;
use crate::pods::plan::is_like;
use crate::{Announce, ClusterState, NodeNetworks, Settings};

/// The nftables sets of [`PodRanges::pods`], for IPv4 and for IPv6.
const PODS: [&str; 2] = ["lan_pods4", "lan_pods6"];

/// Where pods' addresses are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodRanges {
    /// The subnets that only pods use.
    pub exclusive: BTreeSet<IpNet>,
    /// The subnets in which other hosts may live too.
    pub shared: BTreeSet<IpNet>,
    /// The pods in `shared`.
    pub(crate) pods: BTreeSet<IpAddr>,
    /// The nodes, routers and servers in `shared`. They count as hosts even if the ledger gives their addresses away.
    pub(crate) hosts: BTreeSet<IpAddr>,
}

impl PodRanges {
    /// Of all subnets whose pods this node reaches.
    pub fn new(state: &ClusterState, settings: &Settings, own: &NodeNetworks) -> Self {
        let mut subnets = settings.pod_cidrs.clone();
        subnets.extend(match settings.overlay {
            Some(_) => overlay_subnets(state, settings),
            None => later_subnets(state, settings),
        });
        Self::of(&subnets, state, settings, own)
    }

    pub(crate) fn of(
        subnets: &[IpNet],
        state: &ClusterState,
        settings: &Settings,
        own: &NodeNetworks,
    ) -> Self {
        let is_shared = |subnet: &IpNet| {
            let mut others = subnets
                .iter()
                .filter(|other| *other != subnet && is_like(other.addr(), subnet.addr()));
            // Routed pods treat all of their only subnet alike, so nobody needs a list of them.
            if settings.overlay.is_none()
                && settings.beside_cidrs.is_empty()
                && state.outside.is_empty()
                && others.clone().next().is_none()
            {
                return false;
            }
            let is_largest = others.all(|other| other.prefix_len() > subnet.prefix_len());
            // An unreachable route over the API server's address would keep the operator from correcting the subnet.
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

    /// Both kinds.
    pub fn subnets(&self) -> impl Iterator<Item = IpNet> {
        self.exclusive.union(&self.shared).copied()
    }

    /// The shared subnets without a pod.
    pub fn unused(&self) -> impl Iterator<Item = &IpNet> {
        self.shared.iter().filter(|subnet| {
            self.pods
                .range(subnet.network()..=subnet.broadcast())
                .next()
                .is_none()
        })
    }

    /// Whether the address is in a subnet that has other hosts too.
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

    /// A pod of this node, which the servers' stream may not have yet.
    pub(crate) fn add_pod(&mut self, address: IpNet) {
        match self.is_shared(address.addr()) {
            true => self.pods.insert(address.addr()),
            false => self.exclusive.insert(address.trunc()),
        };
    }

    /// One of these matches holds if the field has a pod's address. The table needs [`Self::sets`].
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

    /// All of these hold if it has another host's.
    pub(crate) fn mismatches(&self, is_ipv6: bool, field: Field) -> Vec<Step> {
        self.matches(is_ipv6, field)
            .into_iter()
            .map(|step| !step)
            .collect()
    }

    /// All of these hold if the field has the address of a pod in this subnet.
    pub(crate) fn matches_in(&self, subnet: IpNet, field: Field) -> Vec<Step> {
        let is_ipv6 = subnet.addr().is_ipv6();
        let mut steps = vec![Step::family(is_ipv6), field.is_within(subnet)];
        if !self.exclusive.contains(&subnet) && self.is_shared(subnet.addr()) {
            steps.push(Self::is_listed(is_ipv6, field));
        }
        steps
    }

    /// Matches a pod in a shared subnet.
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

/// Those of the overlay's networks. Routers may send an announced subnet's packets before its first pod.
pub fn overlay_subnets(state: &ClusterState, settings: &Settings) -> Vec<IpNet> {
    let carried = state.subnets.iter().filter(|(subnet, networks)| {
        settings.carries(**subnet, networks)
            || networks.is_empty() && state.announce(**subnet) != Announce::None
    });
    carried.map(|(subnet, _)| *subnet).collect()
}

/// The subnets of routed pods that `--pod-cidr` does not name. They are known by their CNI network, or by their settings.
fn later_subnets(state: &ClusterState, settings: &Settings) -> Vec<IpNet> {
    let (named, mut later): (Vec<_>, Vec<_>) = state.subnets.iter().partition(|(subnet, _)| {
        settings
            .pod_cidrs
            .iter()
            .any(|cidr| overlap(*cidr, **subnet))
    });
    let own = BTreeSet::from_iter(named.into_iter().flat_map(|(_, networks)| networks));
    later.retain(
        |(subnet, networks)| match own.is_empty() || networks.is_empty() {
            true => state.outside.contains_key(*subnet),
            false => networks.iter().any(|name| own.contains(name)),
        },
    );
    later.into_iter().map(|(subnet, _)| *subnet).collect()
}

/// An address from DHCPv6 does not show its network, so this assumes a /64. The guess is not applied to the largest subnet, which is
/// the cluster's own pod network.
fn is_in_nodes_prefix(subnet: IpNet, state: &ClusterState) -> bool {
    let mut nodes = state.node_addresses().filter(IpAddr::is_ipv6);
    nodes.any(|node| IpNet::new_assert(node, 64).contains(&subnet))
}

fn has_other_hosts(subnet: IpNet, state: &ClusterState, own: &NodeNetworks) -> bool {
    let mut settings = state.outside.iter();
    let mut lans = state.nodes.values().flat_map(|node| &node.networks);
    own.link_of(subnet).is_some()
        || lans.any(|lan| lan.contains(&subnet))
        || settings.any(|(range, it)| it.announce == Announce::Link && overlap(*range, subnet))
        || state.outside.contains_key(&subnet)
            && own
                .all
                .iter()
                .any(|own| own.kind != LinkKind::Private && subnet.contains(&own.address.addr()))
        || state.node_addresses().any(|node| subnet.contains(&node))
}
