//! Lists sockets in the calling thread's network namespace: TCP sockets with a given port, the
//! addresses on which programs are listening, and the peers of open connections.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use netlink_packet_core::NLM_F_DUMP;
use netlink_sys::protocols::NETLINK_SOCK_DIAG;

use super::conntrack::TCP;
use super::from_octets;
use super::netlink::{self, HEADER_BYTES, Socket};
use super::sockets::{FAMILIES, ID_BYTES, LIST};
use super::tcp::Ends;

/// Socket states, as bits of a `sock_diag` state filter.
pub const ESTABLISHED: u32 = 1 << 1;
pub const SYN_SENT: u32 = 1 << 2;
/// The state of a UDP socket that is not connected.
const CLOSE: u32 = 1 << 7;
pub const LISTEN: u32 = 1 << 10;

#[derive(Clone, Copy, Debug)]
pub enum Port {
    Local(u16),
    Peer(u16),
}

#[derive(Clone, Copy, Debug)]
pub struct TcpSocket {
    pub ends: Ends,
    pub inode: u32,
    state: u8,
}

impl TcpSocket {
    /// Returns true if this process has the socket open.
    pub fn is_own(&self) -> bool {
        let name = PathBuf::from(format!("socket:[{}]", self.inode));
        let mut open = fs::read_dir("/proc/self/fd")
            .into_iter()
            .flatten()
            .flatten();
        open.any(|file| fs::read_link(file.path()).is_ok_and(|target| target == name))
    }
}

pub fn list(states: u32, port: Port) -> Vec<TcpSocket> {
    let mut all = by_netlink(TCP, states, port).unwrap_or_else(|_| from_proc(TCP, states));
    all.retain(|socket| match port {
        Port::Local(port) => socket.ends.local.port() == port,
        Port::Peer(port) => socket.ends.peer.port() == port,
    });
    all
}

/// Returns the addresses on which programs accept TCP connections, or receive UDP datagrams,
/// depending on `protocol`.
pub fn listeners(protocol: u8) -> Vec<SocketAddr> {
    let states = if protocol == TCP { LISTEN } else { CLOSE };
    let all = by_netlink(protocol, states, Port::Local(0))
        .unwrap_or_else(|_| from_proc(protocol, states));
    all.iter().map(|socket| socket.ends.local).collect()
}

/// Returns the peers of the established TCP connections, or of the connected UDP sockets, depending
/// on `protocol`.
pub fn peers(protocol: u8) -> Vec<IpAddr> {
    let all = by_netlink(protocol, ESTABLISHED, Port::Local(0))
        .unwrap_or_else(|_| from_proc(protocol, ESTABLISHED));
    all.iter().map(|socket| socket.ends.peer.ip()).collect()
}

/// Lists sockets through `sock_diag`, which needs the kernel module `tcp_diag` or `udp_diag`. Port
/// 0 matches any port.
pub fn by_netlink(protocol: u8, states: u32, port: Port) -> io::Result<Vec<TcpSocket>> {
    let mut id = [0; ID_BYTES];
    match port {
        Port::Local(port) => id[..2].copy_from_slice(&port.to_be_bytes()),
        Port::Peer(port) => id[2..4].copy_from_slice(&port.to_be_bytes()),
    }
    let mut socket = Socket::open(NETLINK_SOCK_DIAG)?;
    let mut all = Vec::new();
    for family in FAMILIES {
        let body = [&[family, protocol, 0, 0], &states.to_ne_bytes(), &id[..]].concat();
        all.extend(socket.exchange(&netlink::request(LIST, NLM_F_DUMP, &body), read_message)?);
    }
    Ok(all)
}

/// Decodes a socket from a `struct inet_diag_msg`.
fn read_message(message: &[u8]) -> Option<TcpSocket> {
    let body: &[u8; 72] = message.get(HEADER_BYTES..)?.first_chunk()?;
    let address_bytes = if body[0] == FAMILIES[0] { 4 } else { 16 };
    let end = |port: &[u8], address: &[u8]| {
        let address = from_octets(&address[..address_bytes])?.to_canonical();
        Some((address, u16::from_be_bytes(*port.first_chunk()?)).into())
    };
    Some(TcpSocket {
        ends: Ends {
            local: end(&body[4..], &body[8..])?,
            peer: end(&body[6..], &body[24..])?,
        },
        inode: u32::from_ne_bytes(*body.last_chunk()?),
        state: body[1],
    })
}

/// Lists sockets from `/proc`, for kernels that lack the `sock_diag` modules. This is slower,
/// because the kernel scans the connection table of the whole machine.
fn from_proc(protocol: u8, states: u32) -> Vec<TcpSocket> {
    let name = if protocol == TCP { "tcp" } else { "udp" };
    let is_wanted = |socket: &TcpSocket| states & 1 << socket.state != 0;
    let mut all = Vec::new();
    for suffix in ["", "6"] {
        let file = File::open(format!("/proc/thread-self/net/{name}{suffix}"));
        let lines = file
            .into_iter()
            .flat_map(|file| BufReader::new(file).lines());
        let sockets = lines
            .map_while(Result::ok)
            .filter_map(|line| read_line(&line));
        // If only listening sockets are wanted, stop at the first other socket. The kernel lists
        // listeners first, and the rest of the file may be long.
        all.extend(
            sockets
                .take_while(|socket| states != LISTEN || is_wanted(socket))
                .filter(is_wanted),
        );
    }
    all
}

fn read_line(line: &str) -> Option<TcpSocket> {
    let mut words = line.split_whitespace().skip(1);
    Some(TcpSocket {
        ends: Ends {
            local: parse(words.next()?)?,
            peer: parse(words.next()?)?,
        },
        state: u8::from_str_radix(words.next()?, 16).ok()?,
        inode: words.nth(5)?.parse().ok()?,
    })
}

/// Parses an address and port from `/proc/net/tcp` or a similar file. The kernel prints every four
/// bytes of the address as a hexadecimal number in host byte order.
fn parse(text: &str) -> Option<SocketAddr> {
    let (address, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for at in (0..address.len()).step_by(8) {
        let word = u32::from_str_radix(address.get(at..at + 8)?, 16).ok()?;
        bytes.extend(word.to_ne_bytes());
    }
    let port = u16::from_str_radix(port, 16).ok()?;
    Some((from_octets(&bytes)?.to_canonical(), port).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: without tcp_diag a socket is found too, and is known as this process' own. Another inode is not (the control).
    #[test]
    fn proc_has_the_socket() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let local = listener.local_addr().unwrap();
        let found = from_proc(TCP, LISTEN)
            .into_iter()
            .find(|one| one.ends.local == local)
            .unwrap();
        assert_eq!(1 << found.state, LISTEN);
        assert!(found.is_own());
        assert!(!TcpSocket { inode: 0, ..found }.is_own());
    }
}
