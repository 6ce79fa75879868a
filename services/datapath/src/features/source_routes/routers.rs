//! Chooses the routers through which packets from an announced subnet leave the node. This module
//! does no I/O.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

use super::liveness::Liveness;
use super::routing::{Routing, is_link_local};
use super::{BgpRouter, SessionState};
use crate::Outside;
use crate::kernel::reachability::Neighbour;
use crate::pods::plan::is_same_family;

pub type Routers = BTreeSet<Neighbour>;

/// The routers that could carry the outgoing packets of one announced subnet.
#[derive(Debug)]
pub struct Candidates<'a> {
    pub subnet: IpNet,
    pub outside: &'a Outside,
    /// The indexes of the interfaces on which packets for the subnet arrive.
    pub inputs: BTreeSet<u32>,
    /// The router that is configured for the vSwitch. This is `None` if there is none, or if its
    /// address is not on any network that this node is directly connected to.
    pub configured: Option<Neighbour>,
    /// The directly connected eBGP peers, both IPv4 and IPv6, with the state of their sessions.
    peers: Vec<(Neighbour, SessionState)>,
    /// The node's default gateways that might be one of the BGP peers. They share a link with a
    /// peer, and have the subnet's IP family. A gateway is used only if its IP or MAC address
    /// matches a peer's.
    gateways: Routers,
}

impl<'a> Candidates<'a> {
    /// Collects the candidate routers for `subnet`. `link` is the interface on which the subnet is
    /// announced by ARP and ND, if any.
    pub fn new(
        subnet: IpNet,
        outside: &'a Outside,
        link: Option<u32>,
        peers: &[BgpRouter],
        routing: &Routing,
    ) -> Self {
        let mut all = Self {
            subnet,
            outside,
            inputs: BTreeSet::from_iter(link),
            configured: None,
            peers: Vec::new(),
            gateways: Routers::new(),
        };
        let mut peers = peers.iter().filter(|peer| peer.carries(outside));
        for peer in peers.clone() {
            all.add_peer(peer, routing);
        }
        if let Some(address) = all
            .configured_address()
            .filter(|at| !routing.has_address_in((*at).into()))
        {
            let own_link = if is_link_local(address) {
                peers
                    .find_map(|peer| routing.link_of(peer.address))
                    .or(routing.uplink)
            } else {
                routing.link_of(address)
            };
            all.configured = link.or(own_link).map(|link| Neighbour { link, address });
        }
        all
    }

    fn add_peer(&mut self, peer: &BgpRouter, routing: &Routing) {
        let address = peer.address;
        if peer.session == SessionState::Established {
            self.inputs
                .extend(routing.hops_to(address).iter().map(|hop| hop.link));
        }
        let Some(link) = routing.link_of(address).filter(|_| peer.is_single_hop_ebgp) else {
            return;
        };
        self.peers.push((Neighbour { link, address }, peer.session));
        let like = self.subnet.addr();
        for hop in routing
            .default_hops(like)
            .iter()
            .filter(|hop| hop.link == link)
        {
            let gateway = hop.gateway.filter(|address| is_same_family(*address, like));
            self.gateways
                .extend(gateway.map(|address| Neighbour { link, address }));
        }
    }

    pub fn configured_address(&self) -> Option<IpAddr> {
        let mut routers = self.outside.routers.iter().copied();
        routers.find(|router| is_same_family(*router, self.subnet.addr()))
    }

    /// Returns all candidate routers, so that the caller can probe them by ARP or ND.
    pub fn neighbours(&self) -> impl Iterator<Item = Neighbour> {
        let peers = self.peers.iter().map(|(peer, _)| *peer);
        peers
            .chain(self.configured)
            .chain(self.gateways.iter().copied())
    }

    /// Chooses the routers through which the subnet's packets leave the node.
    ///
    /// The configured router is used if it answers ARP or ND probes. Otherwise, this chooses the
    /// BGP peers that answer and that have routes to this node. An empty result means that the
    /// node's normal routes apply.
    ///
    /// `in_use` holds the routers that the kernel's routes currently use.
    pub fn choose(&self, liveness: &Liveness, in_use: &Routers) -> Routers {
        if let Some(named) = self
            .configured
            .filter(|named| liveness.is_responsive(*named))
        {
            return [named].into();
        }
        let mut all = Routers::new();
        let mut defaults = Routers::new();
        for &(peer, session) in &self.peers {
            let gateway = self
                .gateways
                .iter()
                .copied()
                .find(|gateway| liveness.is_same_interface(peer, *gateway));
            let router = Some(peer)
                .filter(|peer| is_same_family(peer.address, self.subnet.addr()))
                .or(gateway);
            let Some(router) = router.filter(|router| liveness.is_responsive(*router)) else {
                continue;
            };
            // Decide whether the peer has routes to this node. With BGP graceful restart, a peer
            // keeps forwarding packets to the node even without a session.
            let has_routes = match session {
                SessionState::Established => true,
                SessionState::Restarting => in_use.contains(&router),
                SessionState::Down => in_use.contains(&router) && self.inputs.is_empty(),
            };
            if has_routes {
                all.insert(router);
                defaults.extend(gateway.map(|_| router));
            }
        }
        // Prefer peers that are also default gateways. A default gateway can reach every
        // destination, whereas another peer may only collect routes.
        if defaults.is_empty() { all } else { defaults }
    }
}
