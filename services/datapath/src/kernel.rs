//! Low-level access to the kernel's network state in one namespace: interfaces, routes and rules
//! through rtnetlink, as well as netfilter and eBPF.

mod activation;
mod additions;
pub mod blackhole;
pub mod bpf;
pub mod conntrack;
pub mod destinations;
pub mod foreign;
mod item;
mod link;
mod list;
mod marks;
mod message;
pub mod monitor;
mod namespace;
pub mod netlink;
pub mod nftables;
pub mod offloads;
pub mod paths;
pub mod reachability;
pub mod sockets;
pub mod sysctls;
pub mod tc;
pub mod tcp;
pub mod tcp_sockets;
mod wiring;
pub mod xfrm;

pub use berth_address::{from_octets, octets};
pub use item::{
    EGRESS_IP_PRIORITIES, Item, LinkName, MAIN, POD_TABLE, Protocol, SOURCE_TABLES, Selector,
    link_sysctl, read_sysctl,
};
pub use link::{DEVICE, IPV6_MTU_MIN, IPVS_LINK, Link, Stacked, Vxlan};
pub use list::FAR_AWAY;
pub use marks::{FAST_MARK, GUARD_MARK, MARK, Mark, VIA_POD_MARK};
pub use monitor::{ChangedLinks, HostChanges};
pub use namespace::Namespace;
pub use wiring::Wiring;

use std::io;
use std::net::IpAddr;

use ipnet::IpNet;
use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use netlink_packet_route::RouteNetlinkMessage as Message;
use netlink_packet_route::route::{RouteAttribute, RouteMessage};
use netlink_sys::protocols::NETLINK_ROUTE;
use rustix::io::Errno;

use crate::model::error::{During, Error};
use crate::model::kernel_feature::KernelFeature;
use netlink::Socket;

/// An rtnetlink socket. It operates on the network namespace of the thread that opened it.
#[derive(Debug)]
pub struct Kernel {
    socket: Socket,
    /// The routing protocol number with which this socket tags the routes, rules and proxy entries
    /// that it adds.
    protocol: Protocol,
}

impl Kernel {
    /// Opens a socket that uses the routing protocol number for pods' routes and rules.
    pub fn open() -> Result<Self, Error> {
        Self::open_as(Protocol::Pods)
    }

    pub fn open_as(protocol: Protocol) -> Result<Self, Error> {
        let socket = Socket::open(NETLINK_ROUTE).during("open a netlink socket")?;
        Ok(Self { socket, protocol })
    }

    fn send_request(&mut self, message: Message, flags: u16) -> io::Result<Vec<Message>> {
        let request = encode(message, flags | NLM_F_ACK);
        self.socket.exchange(&request, decode)
    }

    /// Sends a dump request, and passes each reply message to `read`. Only the values that `read`
    /// returns are kept, so even a long dump needs little memory.
    fn dump<T>(
        &mut self,
        message: Message,
        mut read: impl FnMut(Message) -> Option<T>,
    ) -> Result<Vec<T>, Error> {
        let lists_rules = matches!(message, Message::GetRule(_));
        let request = encode(message, NLM_F_DUMP);
        let listed = self.socket.exchange(&request, |bytes| read(decode(bytes)?));
        match listed.during("list the kernel's network state") {
            // Return an empty list if the request filters by a table or an interface that does not
            // exist.
            Err(error) if error.is(Errno::NOENT) || error.is(Errno::NODEV) => Ok(Vec::new()),
            Err(error) if lists_rules => Err(error.needing(KernelFeature::RoutingRules)),
            listed => listed,
        }
    }

    /// Lists the IPv4 and IPv6 routes that match the filter in `question`.
    fn dump_routes<T>(
        &mut self,
        mut question: RouteMessage,
        mut read: impl FnMut(RouteMessage) -> Option<T>,
    ) -> Result<Vec<T>, Error> {
        let mut all = Vec::new();
        for is_ipv6 in [false, true] {
            question.header.address_family = message::family(is_ipv6);
            let request = Message::GetRoute(question.clone());
            all.extend(self.dump(request, |message| read(as_route(message)?))?);
        }
        Ok(all)
    }

    /// Looks up the route to the address `to`. `question` holds any other properties of the packet
    /// that affect the lookup.
    fn get_route(&mut self, to: IpAddr, mut question: RouteMessage) -> Option<RouteMessage> {
        question.header.address_family = message::family(to.is_ipv6());
        question.header.destination_prefix_length = IpNet::from(to).prefix_len();
        question
            .attributes
            .push(RouteAttribute::Destination(to.into()));
        as_route(
            self.send_request(Message::GetRoute(question), 0)
                .ok()?
                .pop()?,
        )
    }
}

fn as_route(message: Message) -> Option<RouteMessage> {
    match message {
        Message::NewRoute(route) => Some(route),
        _ => None,
    }
}

fn encode(message: Message, flags: u16) -> Vec<u8> {
    let mut request = NetlinkMessage::from(message);
    request.header.flags = NLM_F_REQUEST | flags;
    request.finalize();
    let mut bytes = vec![0; request.buffer_len()];
    request.serialize(&mut bytes);
    bytes
}

fn decode(bytes: &[u8]) -> Option<Message> {
    match NetlinkMessage::<Message>::deserialize(bytes).map(|message| message.payload) {
        Ok(NetlinkPayload::InnerMessage(message)) => Some(message),
        Ok(_) => None,
        // Ignore messages that cannot be parsed. An unusual interface created by another program
        // must not keep pods from starting.
        Err(reason) => {
            tracing::debug!(%reason, "cannot parse a netlink message; ignoring it");
            None
        }
    }
}

#[cfg(test)]
mod tests;
