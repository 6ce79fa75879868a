//! Reads an interface's offload features, which `ethtool -k` shows. The numeric constants come from
//! `linux/genetlink.h` and `linux/ethtool_netlink.h`.

use netlink_packet_core::NLM_F_ACK;
use netlink_sys::protocols::NETLINK_GENERIC;

use super::netlink::{Attributes, HEADER_BYTES, Socket, attributes, find, find_text, request};

const CONTROLLER: u16 = 16;
const GET_FAMILY: u8 = 3;
const FAMILY_ID: u16 = 1;
const FAMILY_NAME: u16 = 2;
const GET_FEATURES: u8 = 11;
const HEADER: u16 = 1;
const LINK_INDEX: u16 = 1;
const ACTIVE: u16 = 4;
const BITS: u16 = 3;
const BIT_NAME: u16 = 2;
/// The offloads that a new veth or VXLAN device has by default. If one is off, the kernel computes
/// checksums or segments packets before the interface sends them.
const DEFAULT_OFFLOADS: [&str; 3] = [
    "tx-checksum-ip-generic",
    "tx-tcp-segmentation",
    "tx-tcp6-segmentation",
];

#[derive(Debug)]
pub struct Offloads {
    socket: Socket,
    family: u16,
}

impl Offloads {
    /// Opens a netlink socket for ethtool requests. Returns `None` if the kernel does not support
    /// ethtool over netlink.
    pub fn open() -> Option<Self> {
        let mut socket = Socket::open(NETLINK_GENERIC).ok()?;
        let name = Attributes::new().text(FAMILY_NAME, "ethtool");
        let found = socket.exchange(&build_request(CONTROLLER, GET_FAMILY, &name), |message| {
            find(body(message)?, &[FAMILY_ID])?.first_chunk().copied()
        });
        let family = u16::from_ne_bytes(found.ok()?.pop()?);
        Some(Self { socket, family })
    }

    /// Returns the name of a default offload that is switched off on this interface, if there is
    /// one.
    pub fn missing_offload(&mut self, link: u32) -> Option<&'static str> {
        let index = Attributes::new().bytes(LINK_INDEX, &link.to_ne_bytes());
        let header = Attributes::new().nested(HEADER, index);
        let found = self.socket.exchange(
            &build_request(self.family, GET_FEATURES, &header),
            |message| {
                let bits = attributes(find(body(message)?, &[ACTIVE, BITS])?);
                let active =
                    Vec::from_iter(bits.filter_map(|(_, bit)| find_text(bit, &[BIT_NAME])));
                DEFAULT_OFFLOADS
                    .into_iter()
                    .find(|name| !active.contains(name))
            },
        );
        found.ok()?.pop()
    }
}

fn build_request(family: u16, command: u8, attributes: &Attributes) -> Vec<u8> {
    request(
        family,
        NLM_F_ACK,
        &[&[command, 1, 0, 0], &attributes.0[..]].concat(),
    )
}

fn body(message: &[u8]) -> Option<&[u8]> {
    message.get(HEADER_BYTES + 4..)
}
