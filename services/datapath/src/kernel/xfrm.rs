//! Reads the kernel's IPsec policies. The numeric constants come from `linux/xfrm.h`.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP};
use netlink_sys::protocols::NETLINK_XFRM;
use rustix::io::Errno;

use super::netlink::{HEADER_BYTES, Socket, find, request};
use crate::model::error::{During, Error};

const GET_POLICY: u16 = 0x15;
const GET_DEFAULT: u16 = 0x28;
/// The size of `struct xfrm_userpolicy_info`.
const INFO_BYTES: usize = 168;
const BLOCK: u8 = 1;
const TEMPLATES: u16 = 5;
const INTERFACE_ID: u16 = 31;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    In,
    Out,
    Forward,
}

/// An IPsec policy that requires the matching packets to be encrypted or blocked.
#[derive(Debug)]
pub struct Policy {
    pub direction: Direction,
    pub from: IpNet,
    pub to: IpNet,
    /// The IP protocol number, or 0 to match any protocol.
    pub protocol: u8,
    port: u16,
    port_mask: u16,
}

impl Policy {
    pub fn has_port(&self, port: u16) -> bool {
        (port ^ self.port) & self.port_mask == 0
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "an IPsec policy covers packets from {} to {} (see `ip xfrm policy`)",
            self.from, self.to
        )
    }
}

/// Returns the IPsec policies that encrypt or block packets. Policies that are bound to an xfrm
/// interface are left out, because they apply only to packets that are routed to that interface.
pub fn policies() -> Result<Vec<Policy>, Error> {
    let question = request(GET_POLICY, NLM_F_DUMP, &[]);
    let listed = Socket::open(NETLINK_XFRM).and_then(|mut socket| socket.exchange(&question, read));
    match listed.during("list the IPsec policies") {
        // This error means that the kernel was built without IPsec, so there are no policies.
        Err(error) if error.is(Errno::PROTONOSUPPORT) => Ok(Vec::new()),
        listed => Ok(defaults().into_iter().chain(listed?).collect()),
    }
}

/// Returns a policy for each direction that `ip xfrm policy setdefault` blocks. Older kernels
/// reject this request, and block nothing by default.
fn defaults() -> Vec<Policy> {
    let question = request(GET_DEFAULT, NLM_F_ACK, &[0; 4]);
    let read = |message: &[u8]| message.get(HEADER_BYTES..)?.first_chunk::<3>().copied();
    let answer = Socket::open(NETLINK_XFRM).and_then(|mut socket| socket.exchange(&question, read));
    let actions = answer.unwrap_or_default().into_iter().flatten();
    let families = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()]
        .map(|any| IpNet::new_assert(any, 0));
    actions
        .zip([Direction::In, Direction::Forward, Direction::Out])
        .filter(|(action, _)| *action == BLOCK)
        .flat_map(|(_, direction)| {
            families.map(|all| Policy {
                direction,
                from: all,
                to: all,
                protocol: 0,
                port: 0,
                port_mask: 0,
            })
        })
        .collect()
}

fn read(message: &[u8]) -> Option<Policy> {
    let (info, attributes) = message
        .get(HEADER_BYTES..)?
        .split_first_chunk::<INFO_BYTES>()?;
    // Skip policies with a higher direction number, because they apply only to individual sockets.
    let direction =
        *[Direction::In, Direction::Out, Direction::Forward].get(usize::from(info[160]))?;
    let action = info[161];
    let has = |kind| find(attributes, &[kind]).is_some();
    if has(INTERFACE_ID) || action != BLOCK && !has(TEMPLATES) {
        return None;
    }
    let network = |at: usize, length: u8| {
        let address = match u16::from_ne_bytes([info[40], info[41]]) {
            10 => IpAddr::from(*info[at..].first_chunk::<16>()?),
            _ => IpAddr::from(*info[at..].first_chunk::<4>()?),
        };
        IpNet::new(address, length).ok()
    };
    Some(Policy {
        direction,
        to: network(0, info[42])?,
        from: network(16, info[43])?,
        protocol: info[44],
        port: u16::from_be_bytes([info[32], info[33]]),
        port_mask: u16::from_be_bytes([info[34], info[35]]),
    })
}
