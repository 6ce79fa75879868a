//! Ports for programs that tests start side by side.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::ops::Range;

use rustix::net::sockopt::set_socket_reuseaddr;
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with};

/// Below the ports that Linux gives to connections, and to listeners on port 0.
const PORTS: Range<u16> = 20_000..30_000;

/// A free TCP port that no other test gets while this process lives, also not during a restart of its server.
pub fn reserve_port() -> io::Result<u16> {
    let free = PORTS.into_iter().find(|port| reserve(*port).is_ok());
    free.ok_or_else(|| {
        io::Error::other("no loopback port from 20000 to 29999 is free; stop what uses them")
    })
}

fn reserve(port: u16) -> io::Result<()> {
    let address = SocketAddrV4::new(Ipv4Addr::LOCALHOST, port);
    // The UDP port of the same number is the lock, and the kernel releases it when this process ends.
    let lock = UdpSocket::bind(address)?;
    // The probe must not listen. A child that another thread starts now holds a copy of it until exec, and a listening copy
    // would keep the server from the port.
    let probe = socket_with(
        AddressFamily::INET,
        SocketType::STREAM,
        SocketFlags::CLOEXEC,
        None,
    )?;
    set_socket_reuseaddr(&probe, true)?;
    bind(&probe, &address)?;
    std::mem::forget(lock);
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::{Ipv4Addr, reserve, reserve_port};

    /// Promise: a server can listen on a reserved port, and neither that port nor one with a listener is handed out.
    #[test]
    fn a_port_is_handed_out_once() {
        let port = reserve_port().expect("a port");
        assert!(reserve(port).is_err());
        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("the port is free");
        let other = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a listener");
        assert!(reserve(other.local_addr().expect("bound").port()).is_err());
    }
}
