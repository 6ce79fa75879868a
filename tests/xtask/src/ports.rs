//! Ports for the servers that the demo and the benchmark start.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};

use crate::error::{Error, Result};

/// Loopback addresses below the range that Linux gives to connections. As in the tests, the UDP port of the same number
/// locks each until this process ends.
pub fn free_addresses(count: usize) -> Result<Vec<SocketAddr>> {
    let reserve = |address: &SocketAddr| {
        let lock = UdpSocket::bind(address);
        lock.and_then(|lock| TcpListener::bind(address).map(|_| std::mem::forget(lock)))
            .is_ok()
    };
    let all = (20_000..30_000).map(|port| (Ipv4Addr::LOCALHOST, port).into());
    let free: Vec<SocketAddr> = all.filter(reserve).take(count).collect();
    match free.len() == count {
        true => Ok(free),
        false => Err(Error::new(
            "too few loopback ports from 20000 to 29999 are free; stop what uses them",
        )),
    }
}
