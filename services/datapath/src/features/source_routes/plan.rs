//! Computes the routing table for packets from one announced subnet. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::{IpNet, Ipv4Net};

use super::Input;
use super::routers::Routers;
use super::routing::{Routing, has_gateway, is_link_local};
use crate::kernel::paths::{NextHop, NextHops, Paths};
use crate::kernel::reachability::Neighbour;
use crate::model::settings::overlap;
use crate::pods::plan::is_same_family;
use crate::{Announce, Outside};

/// The IPv4 link-local range. Routers do not forward packets to these addresses (RFC 3927 §2.7).
const LINK_LOCAL: IpNet = IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 0, 0), 16));

/// The desired source-based routing for one announced subnet.
#[derive(Debug)]
pub struct Plan<'a> {
    pub subnet: IpNet,
    pub outside: &'a Outside,
    pub routers: Routers,
    /// The interfaces whose hosts reach the pods through `routers`. These are the routers' own
    /// interfaces, the uplink, and the interfaces of the default route.
    pub lans: BTreeSet<u32>,
    /// The source prefixes that the routing rules match. They cover the pods' addresses, but never
    /// the node's own address.
    pub sources: Vec<IpNet>,
    /// Maps each destination to its next hops. An empty set of next hops becomes a `throw` route,
    /// so the node's normal routes apply to that destination.
    pub routes: BTreeMap<IpNet, NextHops>,
}

impl<'a> Plan<'a> {
    pub fn new(
        subnet: IpNet,
        outside: &'a Outside,
        routers: Routers,
        input: &Input,
        routing: &Routing,
    ) -> Self {
        let mut lans = BTreeSet::from_iter(routing.uplink);
        lans.extend(routers.iter().map(|router| router.link));
        lans.extend(
            routing
                .default_hops(subnet.addr())
                .iter()
                .map(|hop| hop.link),
        );
        let sources = if routing.has_address_in(subnet) {
            let claims = input
                .egress_addresses
                .iter()
                .filter(|address| subnet.contains(*address));
            routing
                .pods_in(subnet)
                .chain(claims.copied())
                .map(IpNet::from)
                .collect()
        } else {
            vec![subnet]
        };
        let mut plan = Self {
            subnet,
            outside,
            routers,
            lans,
            sources,
            routes: BTreeMap::new(),
        };
        plan.add_routes(input, routing);
        plan
    }

    fn add_routes(&mut self, input: &Input, routing: &Routing) {
        let like = self.subnet.addr();
        let through_routers = NextHops::from_iter(self.routers.iter().map(next_hop));
        self.routes
            .insert(IpNet::new_assert(like, 0).trunc(), through_routers.clone());
        for route in routing
            .routes
            .iter()
            .filter(|route| is_same_family(route.to.addr(), like))
        {
            if self.applies_to_pods(route, input) {
                self.routes.entry(route.to).or_default();
            } else if !has_gateway(route) {
                // Add an explicit route that sends traffic for this directly connected LAN through
                // the routers. Without it, a less specific route in this table, such as a VPN's,
                // could capture that traffic.
                self.routes
                    .entry(route.to)
                    .or_insert_with(|| through_routers.clone());
            }
        }
        // If a neighbour has the MAC address of a cluster node, it is a floating address on that
        // node, such as kube-vip's. Use the normal routes for it. That node replies directly, so
        // the router would see only one direction of the connection.
        for &(address, mac) in &routing.neighbours {
            if input.node_macs.contains(&mac)
                && is_same_family(address, like)
                && !is_link_local(address)
            {
                self.routes.insert(address.into(), NextHops::new());
            }
        }
        for router in self
            .routers
            .iter()
            .filter(|router| !is_link_local(router.address))
        {
            self.routes
                .insert(router.address.into(), [next_hop(router)].into());
        }
        let inside = input
            .cluster
            .iter()
            .copied()
            .chain([self.subnet, LINK_LOCAL]);
        for to in inside.filter(|to| is_same_family(to.addr(), like)) {
            self.routes.insert(to.trunc(), NextHops::new());
        }
    }

    /// Returns true if the pods should also use this route from the node's main table, instead of
    /// sending the traffic to their subnet's routers.
    fn applies_to_pods(&self, route: &Paths, input: &Input) -> bool {
        // Keep a route that uses none of the routers' LANs. Examples are the routes of bridges,
        // VPNs and additional network cards, and routes that reject packets.
        if !route.hops.iter().any(|hop| self.lans.contains(&hop.link)) {
            return true;
        }
        if !has_gateway(route) {
            return overlap(route.to, self.subnet);
        }
        // Keep a route with gateways only if every gateway delivers packets to the pods directly.
        // That is the case for a gateway on the link where the subnet is announced, or for a BGP
        // peer.
        route.hops.iter().all(|hop| {
            if self.outside.announce == Announce::Link {
                self.routers.iter().any(|router| router.link == hop.link)
            } else {
                let mut peers = input.peers.iter().filter(|peer| peer.carries(self.outside));
                peers.any(|peer| hop.gateway == Some(peer.address))
            }
        })
    }
}

fn next_hop(router: &Neighbour) -> NextHop {
    NextHop {
        link: router.link,
        gateway: Some(router.address),
    }
}
