//! Computes the routes, routing rules and neighbour entries that lead to pods on other nodes. This
//! module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};

use ipnet::IpNet;

use super::transit::Transit;
use crate::host::networks::LinkKind;
use crate::host::other_plugin::OtherPlugin;
use crate::kernel::foreign::ForeignRule;
use crate::kernel::{Item, Link, Selector, link_sysctl};
use crate::model::cluster::{ClusterState, Location, NodeId, Peer, tunnel_mac};
use crate::pods::plan::{
    Items, METRIC, POD_TABLE, enable_ipv6, forwarding, is_same_family, rule, unmarked_from,
};
use crate::pods::ranges;
use crate::{
    DEVICE, GATEWAY_IPV4, Mac, NodeNetworks, OverlaySettings, PodRanges, Settings, Uplink,
};

/// The routing table that has one route for each address of every other node. Only packets from
/// pods use it.
pub const NODE_TABLE: u32 = 97_001;
/// The priority of the routing rules that match packets to the overlay's subnets.
pub const TO_PODS: u32 = 970;
/// The priority of the routing rules that match packets from the overlay's subnets.
const FROM_PODS: u32 = 972;
/// The metric of a subnet's `unreachable` route. It is high, so that any other route to the subnet
/// takes precedence, such as that of a bridge whose pods are still running.
const UNREACHABLE_METRIC: u32 = 9_900;

/// How packets reach another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Path {
    /// Encapsulated in VXLAN, and addressed to the remote VXLAN device with this MAC address.
    Tunnel(Mac),
    /// Sent through the uplink without encapsulation.
    Direct,
}

/// The next hop for packets to another node's pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hop {
    pub path: Path,
    pub link: u32,
    /// The other node's address on the underlying network, to which the packets are sent.
    pub node: IpAddr,
    pub gateway: IpAddr,
}

/// The next hops to one node: IPv4 at index 0 and IPv6 at index 1.
pub type Hops = [Option<Hop>; 2];

/// The state of this node's own network that the overlay's plan depends on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Underlay {
    pub uplink: Uplink,
    pub networks: NodeNetworks,
    /// What is known about another CNI plugin on this node. Berth only looks for such a plugin
    /// while at least one of its own subnets has no pods.
    pub other_plugin: OtherPlugin,
    /// The VXLAN device, or `None` if the kernel cannot create it.
    pub device: Option<Link>,
    /// The additional rule priorities for IPv4 and IPv6 that put the overlay's rules ahead of a
    /// VPN's. See [`early_priorities`].
    pub early_priorities: [Option<u32>; 2],
}

/// Returns the priorities, for IPv4 and IPv6, at which the overlay needs a second copy of its
/// routing rules.
///
/// VPNs such as NetBird and wg-quick add a rule that looks up the main table before the overlay's
/// rules. For a pod's address, that lookup would find only the overlay's `unreachable` route. So
/// copies of the overlay's rules are inserted just before the VPN's rule.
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

/// The desired kernel state of the overlay. It leaves out the routes to individual pods, which
/// [`Plan::route`] builds on demand.
#[derive(Debug)]
pub struct Plan {
    pub subnets: Vec<IpNet>,
    pub ranges: PodRanges,
    pub transit: Transit,
    pub hops: BTreeMap<NodeId, Hops>,
    /// Pairs of an address and a node that must no longer use it. The overlay never routes the
    /// address to that node.
    pub fenced: BTreeSet<(IpAddr, NodeId)>,
    pub items: Items,
}

/// Returns the subnets that the overlay carries.
///
/// A subnet that contains the node's own address is assumed to be a mistake, and is left out. It is
/// kept if it has explicit settings for traffic with outside hosts.
fn subnets(state: &ClusterState, settings: &Settings, underlay: &Underlay) -> Vec<IpNet> {
    let uplink = &underlay.uplink;
    let mut subnets = ranges::overlay_subnets(state, settings);
    // Skip a subnet that has no Berth pods yet and overlaps another CNI plugin's range. Berth's
    // rules, and its routes to pre-allocated addresses, would divert that plugin's packets.
    subnets.retain(|subnet| {
        !is_unused(state, *subnet) || underlay.other_plugin.overlap(*subnet).is_none()
    });
    subnets.retain(|subnet| {
        state.outside.contains_key(subnet)
            || !uplink.addresses.iter().any(|own| subnet.contains(own))
    });
    subnets
}

/// Returns true if Berth has no pod in the subnet on any node.
pub fn is_unused(state: &ClusterState, subnet: IpNet) -> bool {
    state.subnets.get(&subnet).is_none_or(Vec::is_empty)
}

impl Plan {
    pub fn new(state: &ClusterState, settings: &Settings, underlay: &Underlay) -> Self {
        let subnets = subnets(state, settings, underlay);
        let ranges = PodRanges::for_subnets(&subnets, state, settings, &underlay.networks);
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
        plan.loosen_reverse_path_filters(state, underlay);
        if let Some(device) = &underlay.device {
            plan.add_device(device, &underlay.uplink);
        }
        // If several nodes have the same address, keep only the one with the highest tunnel epoch,
        // which is the node that took the address over last. The kernel can store only one
        // neighbour entry per address.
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
                plan.add_peer(*id, peer, overlay, underlay);
            }
        }
        plan
    }

    /// Returns the next hop to `address`, which is on `node`.
    ///
    /// Returns `None` in these cases:
    /// - `node` is the local node, or is unreachable.
    /// - The address does not belong to the overlay.
    /// - The address is fenced, so `node` must no longer use it.
    pub fn hop(&self, address: IpAddr, node: NodeId) -> Option<Hop> {
        let hop = self.hops.get(&node)?[usize::from(address.is_ipv6())];
        hop.filter(|_| self.ranges.is_pod(address) && !self.fenced.contains(&(address, node)))
    }

    /// Returns the next hop to the node that currently has `address`.
    pub fn hop_of(&self, state: &ClusterState, address: IpAddr) -> Option<Hop> {
        self.hop(address, state.location(address)?.node)
    }

    pub fn route(&self, address: IpAddr, node: NodeId) -> Option<Item> {
        Some(self.hop(address, node)?.route(address, POD_TABLE, METRIC))
    }

    /// Returns the routes to the given addresses, grouped by node.
    ///
    /// The order matters for speed. For each new IPv4 route, the kernel searches a list of all
    /// gateways on the interface, newest first. With the routes grouped by node, only each node's
    /// first route needs a long search.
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
            // Use loose reverse-path filtering on the uplink. Another node's request to a NodePort
            // arrives on the uplink, while the route back from the pod points to the tunnel.
            self.items
                .insert(link_sysctl("ipv4/conf", uplink.name(), "rp_filter", "2"));
        }
    }

    /// Switches the node's other network cards to loose reverse-path filtering if pod addresses are
    /// routable from outside.
    ///
    /// Such pods are not masqueraded, so their packets can arrive directly on another node's second
    /// card. The route back to the pod uses the overlay, so strict filtering would drop those
    /// packets.
    fn loosen_reverse_path_filters(&mut self, state: &ClusterState, underlay: &Underlay) {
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
                .extend(strict.map(|own| link_sysctl("ipv4/conf", &own.link, "rp_filter", "2")));
        }
    }

    /// Returns the source prefixes that match packets from the subnet's pods. They must not match
    /// the node's own address, or the outer VXLAN packets would be routed into the tunnel again.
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
        // Give the VXLAN device the node's addresses, which the node's own packets use as their
        // source in the tunnel. Also add the pods' gateway address, because other nodes'
        // connectivity probes ask for it.
        let own: Vec<IpAddr> = uplink
            .addresses
            .iter()
            .copied()
            .filter(|ip| self.has_family(ip.is_ipv6()))
            .collect();
        for address in own.into_iter().chain([GATEWAY_IPV4.into()]) {
            self.items.insert(Item::Address { link, address });
        }
        self.items.insert(Item::Up { link });
        self.items
            .insert(link_sysctl("ipv4/conf", DEVICE, "forwarding", "1"));
    }

    fn add_peer(
        &mut self,
        id: NodeId,
        peer: &Peer,
        overlay: &OverlaySettings,
        underlay: &Underlay,
    ) {
        let Some(&own) = underlay.uplink.addresses.first() else {
            return;
        };
        // Skip a peer that has one of this node's addresses. It may be the machine that this node
        // replaced.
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
            .filter(|ip| is_same_family(*ip, own));
        let may_be_direct = overlay.direct_routes && !underlay.uplink.link.lacks_arp;
        let hops = [false, true].map(|is_ipv6| {
            let inner = peer
                .addresses
                .iter()
                .copied()
                .find(|ip| ip.is_ipv6() == is_ipv6);
            let near = inner.filter(|ip| may_be_direct && underlay.uplink.is_on_link(*ip));
            // Create a hop even if the overlay has no subnet yet, because connectivity probes
            // already need a path to the peer.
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

    /// Adds the FDB entry, neighbour entry and route for reaching `node` through the tunnel, and
    /// returns the hop. `inner` is that node's address in the pods' IP family.
    fn add_tunnel(
        &mut self,
        link: u32,
        node: IpAddr,
        mac: Mac,
        is_ipv6: bool,
        inner: Option<IpAddr>,
    ) -> Hop {
        // The gateway address only serves as the key of the neighbour entry. An IPv6 link-local
        // address also works for IPv4 pods, because IPv4 routes can have an IPv6 gateway.
        let gateway = if node.is_ipv4() && !is_ipv6 {
            node
        } else {
            link_local(mac)
        };
        let path = Path::Tunnel(mac);
        let address = gateway;
        let hop = Hop {
            path,
            link,
            node,
            gateway,
        };
        self.items.insert(Item::Fdb { link, mac, node });
        self.items.insert(Item::Neighbour { link, address, mac });
        // Route the pods' replies to the other node through the tunnel, because the underlying
        // network may drop packets with a pod's source address.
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

/// Returns the metric for the route to a node. For IPv4, the metric varies with the node's address.
/// The kernel hashes IPv4 next hops by interface and metric, but not by gateway. So varying the
/// metric keeps the kernel's hash chains short.
///
/// Routes to pods all use the same metric, for two reasons. When an address moves, its new route
/// replaces the old one only if the metrics are equal. And all pods of a node share one next hop.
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
