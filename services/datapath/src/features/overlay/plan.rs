//! The routes, rules and neighbours that lead to other nodes' pods. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};

use ipnet::IpNet;

use super::transit::Transit;
use crate::host::networks::LinkKind;
use crate::host::other_plugin::OtherPlugin;
use crate::kernel::foreign::ForeignRule;
use crate::kernel::{Item, Link, Selector, set};
use crate::model::cluster::{ClusterState, Location, NodeId, Peer, tunnel_mac};
use crate::pods::plan::{
    Items, METRIC, POD_TABLE, enable_ipv6, forwarding, is_like, rule, unmarked_from,
};
use crate::pods::ranges;
use crate::{
    DEVICE, GATEWAY_IPV4, Mac, NodeNetworks, OverlaySettings, PodRanges, Settings, Uplink,
};

/// One route for each address of another node. Only pods use it.
pub const NODE_TABLE: u32 = 97_001;
/// Priorities of rules.
pub const TO_PODS: u32 = 970;
const FROM_PODS: u32 = 972;
/// Behind any other route to the subnet, such as that of a bridge whose pods still run.
const UNREACHABLE_METRIC: u32 = 9_900;

/// How packets reach another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Path {
    /// In VXLAN, to the device that has this MAC.
    Tunnel(Mac),
    /// As they are, on the uplink.
    Direct,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hop {
    pub path: Path,
    pub link: u32,
    /// Where its packets are sent on the uplink.
    pub node: IpAddr,
    gateway: IpAddr,
}

/// For IPv4 and for IPv6.
pub type Hops = [Option<Hop>; 2];

/// The node as the plan needs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Underlay {
    pub uplink: Uplink,
    pub networks: NodeNetworks,
    /// The other plugin is looked for only while a subnet has no pods.
    pub other_plugin: OtherPlugin,
    /// None = the kernel cannot make it.
    pub device: Option<Link>,
    /// See [`early_priorities`].
    pub early_priorities: [Option<u32>; 2],
}

/// NetBird and wg-quick look up the main table before the overlay's rules, and would find only its `unreachable` route. So the rules are
/// repeated just before theirs. For IPv4 and for IPv6.
pub fn early_priorities(rules: &[ForeignRule]) -> [Option<u32>; 2] {
    [false, true].map(|is_ipv6| {
        let first = rules
            .iter()
            .find(|rule| rule.is_ipv6() == is_ipv6 && rule.sends_all_to_main())?;
        first
            .priority
            .checked_sub(1)
            .filter(|early| *early < FROM_PODS)
    })
}

/// Everything but the routes to single pods, which [`Plan::route`] gives one by one.
#[derive(Debug)]
pub struct Plan {
    pub subnets: Vec<IpNet>,
    pub ranges: PodRanges,
    pub transit: Transit,
    pub hops: BTreeMap<NodeId, Hops>,
    /// No route leads to these addresses on these nodes.
    pub fenced: BTreeSet<(IpAddr, NodeId)>,
    pub items: Items,
}

/// The subnets that the overlay carries. One that has the node's own address is a mistake, unless its settings show that it is meant.
fn subnets(state: &ClusterState, settings: &Settings, underlay: &Underlay) -> Vec<IpNet> {
    let uplink = &underlay.uplink;
    let mut subnets = ranges::overlay_subnets(state, settings);
    // The rules and the routes to warm addresses would divert the other plugin's packets.
    subnets.retain(|subnet| {
        !is_unused(state, *subnet) || underlay.other_plugin.overlap(*subnet).is_none()
    });
    subnets.retain(|subnet| {
        state.outside.contains_key(subnet)
            || !uplink.addresses.iter().any(|own| subnet.contains(own))
    });
    subnets
}

/// Whether Berth has no pod in the subnet, on any node.
pub fn is_unused(state: &ClusterState, subnet: IpNet) -> bool {
    state.subnets.get(&subnet).is_none_or(Vec::is_empty)
}

impl Plan {
    pub fn new(state: &ClusterState, settings: &Settings, underlay: &Underlay) -> Self {
        let subnets = subnets(state, settings, underlay);
        let ranges = PodRanges::of(&subnets, state, settings, &underlay.networks);
        let mut plan = Self {
            transit: Transit::new(state, &ranges, underlay),
            subnets,
            ranges,
            hops: BTreeMap::new(),
            fenced: BTreeSet::new(),
            items: Items::new(),
        };
        for (id, peer) in state.fenced_peers() {
            let addresses = peer.fenced.values().flatten();
            plan.fenced.extend(addresses.map(|address| (*address, id)));
        }
        plan.add_subnets(state, underlay);
        plan.loosen_cards(state, underlay);
        if let Some(device) = &underlay.device {
            plan.add_device(device, &underlay.uplink);
        }
        // The kernel has one neighbour for each address, so only its latest heir is reached.
        let mut epochs = BTreeMap::new();
        for peer in state
            .nodes
            .values()
            .filter(|peer| peer.tunnel_epoch.is_some())
        {
            let latest = epochs.entry(peer.addresses.first()).or_default();
            *latest = peer.tunnel_epoch.max(*latest);
        }
        for (id, peer) in &state.nodes {
            if let Some(overlay) = &settings.overlay
                && epochs
                    .get(&peer.addresses.first())
                    .is_none_or(|latest| *latest == peer.tunnel_epoch)
                && peer.name != state.own_name
                && peer.vxlan_port == overlay.port
            {
                plan.add_peer((*id, peer), overlay, underlay);
            }
        }
        plan
    }

    /// None if the address is on this node, on none, fenced, or not the overlay's.
    pub fn hop(&self, address: IpAddr, node: NodeId) -> Option<Hop> {
        let hop = self.hops.get(&node)?[usize::from(address.is_ipv6())];
        hop.filter(|_| self.ranges.is_pod(address) && !self.fenced.contains(&(address, node)))
    }

    /// To the node that has the address now.
    pub fn hop_of(&self, state: &ClusterState, address: IpAddr) -> Option<Hop> {
        self.hop(address, state.location(address)?.node)
    }

    pub fn route(&self, address: IpAddr, node: NodeId) -> Option<Item> {
        Some(self.hop(address, node)?.route(address, POD_TABLE, METRIC))
    }

    /// The routes to these addresses, one node's after another's.
    ///
    /// For each new IPv4 route, the kernel searches a list of all gateways on its link, the newest first. In this order, only a node's first route
    /// makes it search far.
    pub fn routes_by_node(
        &self,
        locations: impl Iterator<Item = (IpAddr, Location)>,
    ) -> impl Iterator<Item = Item> {
        let mut addresses = Vec::from_iter(locations.map(|(address, at)| (at.node, address)));
        addresses.sort_unstable();
        addresses
            .into_iter()
            .filter_map(|(node, address)| self.route(address, node))
    }

    fn has_family(&self, is_ipv6: bool) -> bool {
        let mut subnets = self.subnets.iter();
        subnets.any(|subnet| subnet.addr().is_ipv6() == is_ipv6)
    }

    fn add_subnets(&mut self, state: &ClusterState, underlay: &Underlay) {
        let uplink = &underlay.uplink;
        for &subnet in &self.subnets {
            let is_ipv6 = subnet.addr().is_ipv6();
            let early = underlay.early_priorities[usize::from(is_ipv6)].map(|early| [early; 2]);
            let sources = self.sources(subnet, state, underlay);
            for [to, from] in early.into_iter().chain([[TO_PODS, FROM_PODS]]) {
                self.items.insert(rule(to, Selector::To(subnet), POD_TABLE));
                self.items.extend(
                    sources
                        .iter()
                        .map(|pods| rule(from, unmarked_from(*pods), NODE_TABLE)),
                );
            }
            if self.ranges.exclusive.contains(&subnet) {
                self.items.insert(Item::Unreachable {
                    to: subnet,
                    metric: UNREACHABLE_METRIC,
                });
            }
            forwarding(&mut self.items, is_ipv6, &uplink.link);
        }
        if uplink.is_strict {
            // Another node reaches a node port by the uplink, while the way back from the pod seems to be the tunnel.
            self.items
                .insert(set("ipv4/conf", uplink.name(), "rp_filter", "2"));
        }
    }

    /// A pod that is not masqueraded calls a node's second card directly, while the way back to it is the overlay.
    fn loosen_cards(&mut self, state: &ClusterState, underlay: &Underlay) {
        let mut settings = self
            .subnets
            .iter()
            .filter_map(|subnet| state.outside.get(subnet));
        if settings.any(|outside| outside.is_routable()) {
            let strict = underlay
                .networks
                .all
                .iter()
                .filter(|own| own.is_strict && own.kind != LinkKind::Private);
            self.items
                .extend(strict.map(|own| set("ipv4/conf", &own.link, "rp_filter", "2")));
        }
    }

    /// What selects the packets of the subnet's pods. It must miss the node's own, or the tunnel's packets would enter the tunnel.
    fn sources(&self, subnet: IpNet, state: &ClusterState, underlay: &Underlay) -> Vec<IpNet> {
        let has_node = underlay
            .networks
            .addresses()
            .any(|own| subnet.contains(&own));
        if !has_node || self.ranges.exclusive.contains(&subnet) {
            return vec![subnet];
        }
        let pods = self.ranges.pods.iter().copied();
        let local = pods.filter(|pod| subnet.contains(pod) && state.is_local(*pod) == Some(true));
        local.map(IpNet::from).collect()
    }

    fn add_device(&mut self, device: &Link, uplink: &Uplink) {
        let link = device.index;
        let is_ipv6_outside = uplink.addresses.first().is_some_and(IpAddr::is_ipv6);
        if is_ipv6_outside || self.has_family(true) {
            enable_ipv6(&mut self.items, device);
        }
        // The node's own packets enter the tunnel with its address, and other nodes' probes ask for the gateway's.
        let own = uplink.addresses.iter().copied();
        let own: Vec<IpAddr> = own.filter(|ip| self.has_family(ip.is_ipv6())).collect();
        for address in own.into_iter().chain([GATEWAY_IPV4.into()]) {
            self.items.insert(Item::Address { link, address });
        }
        self.items.insert(Item::Up { link });
        self.items
            .insert(set("ipv4/conf", DEVICE, "forwarding", "1"));
    }

    fn add_peer(
        &mut self,
        (id, peer): (NodeId, &Peer),
        overlay: &OverlaySettings,
        underlay: &Underlay,
    ) {
        let Some(&own) = underlay.uplink.addresses.first() else {
            return;
        };
        // A replaced machine may have left its address to this one.
        if peer
            .addresses
            .iter()
            .any(|ip| underlay.uplink.addresses.contains(ip))
        {
            return;
        }
        let outer = peer
            .addresses
            .first()
            .copied()
            .filter(|ip| is_like(*ip, own));
        let may_be_direct = overlay.direct_routes && !underlay.uplink.link.lacks_arp;
        let hops = [false, true].map(|is_ipv6| {
            let inner = peer
                .addresses
                .iter()
                .copied()
                .find(|ip| ip.is_ipv6() == is_ipv6);
            let near = inner.filter(|ip| may_be_direct && underlay.uplink.is_on_link(*ip));
            // Probes need a way to the peer before the overlay has its first subnet.
            let is_for_probes = self.subnets.is_empty() && is_ipv6 == own.is_ipv6();
            match near {
                _ if !self.has_family(is_ipv6) && !is_for_probes => None,
                Some(gateway) => Some(Hop {
                    path: Path::Direct,
                    link: underlay.uplink.link.index,
                    node: gateway,
                    gateway,
                }),
                None => {
                    let mac = tunnel_mac(outer?, peer.tunnel_epoch);
                    Some(self.add_tunnel(
                        underlay.device.as_ref()?.index,
                        outer?,
                        mac,
                        is_ipv6,
                        inner,
                    ))
                }
            }
        });
        self.hops.insert(id, hops);
    }

    /// `inner`: the node's address in the pods' family.
    fn add_tunnel(
        &mut self,
        link: u32,
        node: IpAddr,
        mac: Mac,
        is_ipv6: bool,
        inner: Option<IpAddr>,
    ) -> Hop {
        // Only a key for the neighbour entry. IPv4 routes can have an IPv6 gateway.
        let gateway = match node.is_ipv4() && !is_ipv6 {
            true => node,
            false => link_local(mac),
        };
        let (path, address) = (Path::Tunnel(mac), gateway);
        let hop = Hop {
            path,
            link,
            node,
            gateway,
        };
        self.items.insert(Item::Fdb { link, mac, node });
        self.items.insert(Item::Neighbour { link, address, mac });
        // The nodes' network may drop a pod's address, so pods answer other nodes through the tunnel.
        self.items
            .extend(inner.map(|inner| hop.route(inner, NODE_TABLE, node_metric(inner))));
        hop
    }
}

impl Hop {
    pub fn route(self, to: IpAddr, table: u32, metric: u32) -> Item {
        Item::Route {
            via: Some(self.gateway),
            to: to.into(),
            link: self.link,
            table,
            metric,
        }
    }
}

/// The kernel hashes IPv4 next hops by link and metric, but not by gateway, so varied metrics keep its lists short. Pods' routes
/// cannot have them: a move must replace a route of the same metric, and a node's pods share one next hop.
fn node_metric(node: IpAddr) -> u32 {
    match node {
        IpAddr::V4(address) => METRIC + 1 + address.to_bits() % 256,
        IpAddr::V6(_) => METRIC,
    }
}

fn link_local(Mac([a, b, c, d, e, f]): Mac) -> IpAddr {
    Ipv6Addr::from([0xfe, 0x80, 0, 0, 0, 0, 0, 0, 0, 0, a, b, c, d, e, f]).into()
}

#[cfg(test)]
mod tests;
