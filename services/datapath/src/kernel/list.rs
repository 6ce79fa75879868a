//! Reads routes, rules, neighbours and addresses from the kernel. The kernel does the filtering,
//! because a node may have a million routes from other programs.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use netlink_packet_core::NLM_F_DUMP;
use netlink_packet_route::AddressFamily;
use netlink_packet_route::address::{AddressAttribute, AddressMessage, AddressScope};
use netlink_packet_route::neighbour::{NeighbourAttribute, NeighbourFlags, NeighbourMessage};
use netlink_packet_route::route::{RouteAttribute, RouteMessage, RouteType};
use netlink_packet_route::rule::RuleMessage;

use super::message::{address, family, ip, protocol, read};
use super::netlink::HEADER_BYTES;
use super::{Item, Kernel, MAIN, Message, decode, encode};
use crate::model::error::{During, Error};

/// The offset of the field `ifa_scope` in a netlink address message.
const SCOPE_OFFSET: usize = HEADER_BYTES + 3;

/// An unassigned IPv4 and an unassigned IPv6 address. Only a default route matches them, so looking
/// them up finds the default route.
pub const FAR_AWAY: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(240, 0, 0, 1)),
    IpAddr::V6(Ipv6Addr::new(0x4000, 0, 0, 0, 0, 0, 0, 1)),
];

/// The result of a route lookup: how the node would send a packet.
#[derive(Clone, Copy, Debug)]
pub struct RouteLookup {
    pub link: u32,
    pub source: Option<IpAddr>,
    /// The route's gateway. It is `None` if the route has no gateway, or has one of the other IP
    /// family.
    pub gateway: Option<IpAddr>,
}

impl Kernel {
    /// Returns the routes, rules and proxy entries that have this socket's routing protocol number.
    /// The result also includes all addresses, and all interfaces that are up.
    pub fn items(&mut self) -> Result<BTreeSet<Item>, Error> {
        let mut items = self.items_except_routes()?;
        items.extend(self.routes(|_| true)?);
        Ok(items)
    }

    /// Returns the same items as `items`, except for the routes, which can be very numerous.
    pub fn items_except_routes(&mut self) -> Result<BTreeSet<Item>, Error> {
        let mut items = self.proxies()?;
        items.extend(self.rules()?);
        let addresses = self.scoped_addresses(None)?.into_iter();
        items.extend(addresses.map(|(link, network, _)| Item::Address {
            link,
            address: network.addr(),
        }));
        let up = self.links()?.into_iter().filter(|link| link.is_up);
        items.extend(up.map(|link| Item::Up { link: link.index }));
        Ok(items)
    }

    /// Returns the routing rules that belong to this socket's routing protocol number.
    pub fn rules(&mut self) -> Result<Vec<Item>, Error> {
        let own = self.protocol;
        self.dump(Message::GetRule(RuleMessage::default()), |message| {
            read(message, own)
        })
    }

    /// Returns the proxy neighbour entries that have this socket's routing protocol number.
    pub fn proxies(&mut self) -> Result<BTreeSet<Item>, Error> {
        let own = self.protocol;
        let mut question = NeighbourMessage::default();
        question.header.flags = NeighbourFlags::Proxy;
        let found = self.dump(Message::GetNeighbour(question), |message| {
            read(message, own)
        })?;
        Ok(BTreeSet::from_iter(found))
    }

    /// Returns the routes with this socket's routing protocol number for which `keep` returns true.
    /// `keep` may be called twice for a route if the dump has to be repeated.
    pub fn routes(&mut self, mut keep: impl FnMut(&Item) -> bool) -> Result<Vec<Item>, Error> {
        let own = self.protocol;
        let mut question = RouteMessage::default();
        question.header.protocol = protocol(own);
        self.dump_routes(question, |route| {
            read(Message::NewRoute(route), own).filter(&mut keep)
        })
    }

    /// Returns the routes in `table` that have this socket's routing protocol number. Unlike
    /// `routes`, this does not make the kernel walk through all other tables.
    pub fn routes_in(&mut self, table: u32) -> Result<Vec<Item>, Error> {
        let own = self.protocol;
        let mut question = RouteMessage::default();
        question.attributes = vec![RouteAttribute::Table(table)];
        self.dump_routes(question, |route| read(Message::NewRoute(route), own))
    }

    /// Returns the other nodes' addresses from a VXLAN device's forwarding database. The kernel
    /// keeps these entries across restarts of the agent, so they are available even before the
    /// agent has reached a server.
    pub fn tunnel_peers(&mut self, device: u32) -> Result<BTreeSet<IpAddr>, Error> {
        let node = |entry| match entry {
            Item::Fdb { node, .. } => Some(node),
            _ => None,
        };
        Ok(self
            .neighbours(device)?
            .into_iter()
            .filter_map(node)
            .collect())
    }

    /// Returns the permanent neighbour entries and the FDB entries of one interface.
    pub fn neighbours(&mut self, link: u32) -> Result<Vec<Item>, Error> {
        let mut neighbours = NeighbourMessage::default();
        let mut fdb = NeighbourMessage::default();
        neighbours.attributes = vec![NeighbourAttribute::IfIndex(link)];
        fdb.header.family = AddressFamily::Bridge;
        fdb.header.ifindex = link;
        let own = self.protocol;
        let mut items = Vec::new();
        for question in [neighbours, fdb] {
            items.extend(self.dump(Message::GetNeighbour(question), |message| {
                read(message, own)
            })?);
        }
        items.retain(|item| matches!(item, Item::Fdb { link: at, .. } | Item::Neighbour { link: at, .. } if *at == link));
        Ok(items)
    }

    /// Returns all addresses of global scope, each with the index of its interface.
    pub fn addresses(&mut self) -> Result<Vec<(u32, IpNet)>, Error> {
        let global = self
            .scoped_addresses(Some(AddressScope::Universe))?
            .into_iter();
        Ok(global.map(|(link, network, _)| (link, network)).collect())
    }

    /// Lists the addresses with the given scope, or all addresses if `scope` is `None`.
    ///
    /// For speed, the scope is checked before a message is decoded. Every pod's veth has link-local
    /// addresses, so decoding them all would make each CNI ADD slower as pods are added.
    fn scoped_addresses(
        &mut self,
        scope: Option<AddressScope>,
    ) -> Result<Vec<(u32, IpNet, AddressScope)>, Error> {
        let request = encode(Message::GetAddress(AddressMessage::default()), NLM_F_DUMP);
        let scope = scope.map(u8::from);
        let listed = self.socket.exchange(&request, |bytes| {
            if let Some(scope) = scope
                && *bytes.get(SCOPE_OFFSET)? != scope
            {
                return None;
            }
            let Message::NewAddress(message) = decode(bytes)? else {
                return None;
            };
            // Use the last address attribute. If a message has both a peer address and a local
            // address, the local one comes second.
            let mut attributes = message.attributes.into_iter().rev();
            let address = attributes.find_map(|attribute| match attribute {
                AddressAttribute::Address(address) | AddressAttribute::Local(address) => {
                    Some(address)
                }
                _ => None,
            });
            let network = IpNet::new(address?, message.header.prefix_len).ok()?;
            Some((message.header.index, network, message.header.scope))
        });
        listed.during("list the kernel's network state")
    }

    /// Removes an address that another program has added to an interface.
    pub fn remove_address(&mut self, link: u32, network: IpNet) -> Result<(), Error> {
        let message = Message::DelAddress(address(link, network));
        self.delete(message, format_args!("address {network}"))
    }

    /// Looks up the route to `address`, without sending a packet. Returns `None` if there is no
    /// route.
    pub fn look_up_route(&mut self, address: IpAddr) -> Option<RouteLookup> {
        to_route_lookup(self.route_to(address, None)?)
    }

    /// Returns true if the kernel delivers packets for `address` on the interface `link` locally.
    pub(super) fn delivers_locally(&mut self, address: IpAddr, link: u32) -> bool {
        self.route_to(address, Some(link))
            .is_some_and(|route| route.header.kind == RouteType::Local)
    }

    fn route_to(&mut self, address: IpAddr, link: Option<u32>) -> Option<RouteMessage> {
        let mut question = RouteMessage::default();
        question.attributes.extend(link.map(RouteAttribute::Oif));
        self.get_route(address, question)
    }

    /// Returns whether the node has a default route, for IPv4 and for IPv6.
    pub fn has_default_routes(&mut self) -> [bool; 2] {
        FAR_AWAY.map(|address| self.look_up_route(address).is_some())
    }

    /// Returns the node's default routes: at most one for IPv4 and one for IPv6.
    pub fn default_routes(&mut self) -> Vec<RouteLookup> {
        FAR_AWAY
            .into_iter()
            .filter_map(|address| self.look_up_route(address))
            .collect()
    }

    /// Returns the index of the interface of the best default route. An IPv4 route is preferred
    /// over an IPv6 one.
    pub fn default_link(&mut self) -> Result<Option<u32>, Error> {
        let mut question = RouteMessage::default();
        question.header.address_family = family(false);
        question.attributes = vec![RouteAttribute::Table(MAIN)];
        let is_default = |route: &RouteMessage| {
            let header = &route.header;
            (
                header.destination_prefix_length,
                header.kind,
                header.table.into(),
            ) == (0, RouteType::Unicast, MAIN)
        };
        // Read only the first part of the dump. For IPv4, the kernel lists default routes first,
        // starting with the best.
        let request = encode(Message::GetRoute(question), NLM_F_DUMP);
        let first = Self::open()?
            .socket
            .first_part(&request, |bytes| match decode(bytes)? {
                Message::NewRoute(route) if is_default(&route) => to_route_lookup(route),
                _ => None,
            })
            .during("list the default routes")?
            .into_iter()
            .next();
        Ok(first
            .or_else(|| self.look_up_route(FAR_AWAY[1]))
            .map(|way| way.link))
    }
}

/// Extracts the interface, source address and gateway from a route. For a multipath route, it uses
/// the first path's interface.
fn to_route_lookup(route: RouteMessage) -> Option<RouteLookup> {
    let mut link = None;
    let mut source = None;
    let mut gateway = None;
    for attribute in route.attributes {
        match attribute {
            RouteAttribute::Oif(index) => link = Some(index),
            RouteAttribute::MultiPath(hops) => link = hops.first().map(|hop| hop.interface_index),
            RouteAttribute::PrefSource(address) => source = ip(address),
            RouteAttribute::Gateway(address) => gateway = ip(address),
            _ => {}
        }
    }
    link.map(|link| RouteLookup {
        link,
        source,
        gateway,
    })
}
