//! Uses the kernel's neighbour probing to find out whether a neighbour replies to ARP or ND (RFC
//! 4861 §7.3).

use std::net::IpAddr;

use netlink_packet_core::NLM_F_CREATE;
use netlink_packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};

use super::message::family;
use super::{Kernel, Message};
use crate::{Error, Mac};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Neighbour {
    pub link: u32,
    pub address: IpAddr,
}

/// The state of a neighbour's entry in the kernel's neighbour cache.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reachability {
    state: NeighbourState,
    pub mac: Option<Mac>,
}

impl Reachability {
    /// Returns true if the neighbour has replied recently, or if its entry is static and is never
    /// probed.
    pub fn is_confirmed(self) -> bool {
        use NeighbourState::{Noarp, Permanent, Reachable};
        matches!(self.state, Reachable | Permanent | Noarp)
    }
}

impl Kernel {
    pub fn reachability(&mut self, neighbour: Neighbour) -> Reachability {
        let answer = self.send_request(Message::GetNeighbour(message(neighbour)), 0);
        let Some(Message::NewNeighbour(entry)) = answer.unwrap_or_default().pop() else {
            return Reachability::default();
        };
        Reachability {
            state: entry.header.state,
            mac: read_mac(&entry),
        }
    }

    /// Returns the IP and MAC addresses of the resolved entries in one interface's neighbour cache.
    pub fn cached_macs(&mut self, link: u32) -> Result<Vec<(IpAddr, Mac)>, Error> {
        let mut question = NeighbourMessage::default();
        question.attributes = vec![NeighbourAttribute::IfIndex(link)];
        self.dump(Message::GetNeighbour(question), |message| match message {
            Message::NewNeighbour(entry) => read_address(&entry).zip(read_mac(&entry)),
            _ => None,
        })
    }

    /// Makes the kernel probe the neighbour now. Traffic to the neighbour is not interrupted.
    pub fn solicit(&mut self, neighbour: Neighbour) {
        use NeighbourState::{Delay, Failed, Probe, Reachable, Stale};
        let mut request = message(neighbour);
        match self.reachability(neighbour).state {
            Reachable | Stale | Delay => request.header.state = Probe,
            NeighbourState::None | Failed => request.header.flags = NeighbourFlags::Use,
            _ => return,
        }
        // Ignore errors. The request fails if the interface or the entry has just been removed, and
        // the neighbour then simply stays unconfirmed.
        //
        // Do not use `NLM_F_REPLACE`, because it would clear the entry's `router` flag.
        drop(self.send_request(Message::NewNeighbour(request), NLM_F_CREATE));
    }
}

fn read_mac(entry: &NeighbourMessage) -> Option<Mac> {
    entry
        .attributes
        .iter()
        .find_map(|attribute| match attribute {
            NeighbourAttribute::LinkLayerAddress(bytes) => bytes[..].try_into().ok().map(Mac),
            _ => None,
        })
}

fn read_address(entry: &NeighbourMessage) -> Option<IpAddr> {
    entry
        .attributes
        .iter()
        .find_map(|attribute| match attribute {
            NeighbourAttribute::Destination(NeighbourAddress::Inet(at)) => Some((*at).into()),
            NeighbourAttribute::Destination(NeighbourAddress::Inet6(at)) => Some((*at).into()),
            _ => None,
        })
}

fn message(Neighbour { link, address }: Neighbour) -> NeighbourMessage {
    let mut message = NeighbourMessage::default();
    message.header.family = family(address.is_ipv6());
    message.header.ifindex = link;
    message.attributes = vec![NeighbourAttribute::Destination(match address {
        IpAddr::V4(address) => NeighbourAddress::Inet(address),
        IpAddr::V6(address) => NeighbourAddress::Inet6(address),
    })];
    message
}
