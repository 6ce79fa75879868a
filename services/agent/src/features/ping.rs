//! Sends a ready-made ping, whose source need not be the node's.

use std::io;
use std::net::SocketAddr;

use berth_datapath::echo::Hop;
use nix::sys::socket::{setsockopt, sockopt};
use rustix::net::{
    AddressFamily, SendFlags, SocketFlags, SocketType, ipproto, sendto, socket_with,
};

/// A raw socket routes by the address of the call, not by the packet's, so a ping and its control take the same way.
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
