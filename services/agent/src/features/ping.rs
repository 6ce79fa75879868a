//! Sends a prebuilt ping packet, which may have a source address other than the node's.

use std::io;
use std::net::SocketAddr;

use berth_datapath::echo::Hop;
use nix::sys::socket::{setsockopt, sockopt};
use rustix::net::{
    AddressFamily, SendFlags, SocketFlags, SocketType, ipproto, sendto, socket_with,
};

/// Sends `copies` copies of the packet to a next hop. A raw socket routes by the address passed to
/// `sendto`, not by the packet's header. So a ping from a pod's address takes the same path as the
/// control ping from the node's.
pub fn send(packet: &[u8], hop: &Hop, copies: u32) -> io::Result<()> {
    let family = if hop.via.is_ipv6() {
        AddressFamily::INET6
    } else {
        AddressFamily::INET
    };
    let socket = socket_with(
        family,
        SocketType::RAW,
        SocketFlags::CLOEXEC,
        Some(ipproto::RAW),
    )?;
    setsockopt(&socket, sockopt::BindToDevice, &hop.link.clone().into())?;
    for _ in 0..copies {
        sendto(
            &socket,
            packet,
            SendFlags::DONTWAIT,
            &SocketAddr::new(hop.via, 0),
        )?;
    }
    Ok(())
}
