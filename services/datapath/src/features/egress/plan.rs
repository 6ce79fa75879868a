//! The routing table of one announced subnet. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::{IpNet, Ipv4Net};

use super::Input;
use super::routers::Routers;
use super::routing::{Routing, has_gateway, is_link_local};
use crate::kernel::paths::{NextHop, NextHops, Paths};
use crate::kernel::reachability::Neighbour;
use crate::model::settings::overlap;
use crate::pods::plan::is_like;
use crate::{Announce, Outside};

/// No router forwards these (RFC 3927 §2.7).
const LINK_LOCAL: IpNet = IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 0, 0), 16));

#[derive(Debug)]
pub struct Plan<'a> {
    pub subnet: IpNet,
    pub outside: &'a Outside,
    pub routers: Routers,
    /// The links whose hosts reach the pods through the routers: theirs, the uplink, and those of the default route.
    pub lans: BTreeSet<u32>,
    /// What selects the pods' packets, and misses the node's own.
    pub sources: Vec<IpNet>,
    /// Without next hops, the node's own routes apply.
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
            .filter(|route| is_like(route.to.addr(), like))
        {
            if self.keeps(route, input) {
                self.routes.entry(route.to).or_default();
            } else if !has_gateway(route) {
                // A shorter route that is kept, such as a VPN's, must not take the LAN along.
                self.routes
                    .entry(route.to)
                    .or_insert_with(|| through_routers.clone());
            }
        }
        // A floating address, such as kube-vip's. Its node answers past the router, which would see only one direction.
        for &(address, mac) in &routing.neighbours {
            if input.node_macs.contains(&mac) && is_like(address, like) && !is_link_local(address) {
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
        for to in inside.filter(|to| is_like(to.addr(), like)) {
            self.routes.insert(to.trunc(), NextHops::new());
        }
    }

    /// Whether the pods use this route of the node too.
    fn keeps(&self, route: &Paths, input: &Input) -> bool {
        // Bridges, VPNs and further cards, and routes that refuse packets.
        if !route.hops.iter().any(|hop| self.lans.contains(&hop.link)) {
            return true;
        }
        if !has_gateway(route) {
            return overlap(route.to, self.subnet);
        }
        // Such a gateway delivers to the pods by itself.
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
