//! Opens and closes the TCP connection to a router.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use nix::libc;
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::{Ipv4Ttl, Ipv6Ttl, Priority, SetStruct};
use tokio::io::{AsyncWriteExt, copy, sink};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use crate::config::{Password, Peer};
use crate::error::Error;

/// The timeout for connecting to a router. A wrong password also causes this timeout, because the
/// router silently drops packets with a wrong signature.
const CONNECT_WITHIN: Duration = Duration::from_secs(5);
/// How long to wait for the router to close its side of the connection.
const CLOSE_WITHIN: Duration = Duration::from_secs(2);

/// The bytes of Linux's `struct tcp_md5sig`: a `sockaddr_storage`, the key's length at offset 130,
/// and the key at offset 136.
type Md5Key = [u8; 216];

#[derive(Clone, Copy)]
struct TcpMd5Sig;
nix::setsockopt_impl!(
    TcpMd5Sig,
    libc::IPPROTO_TCP,
    libc::TCP_MD5SIG,
    Md5Key,
    SetStruct<Md5Key>
);

pub async fn connect(
    peer: &Peer,
    local: IpAddr,
    priority: Option<u32>,
) -> Result<TcpStream, Error> {
    let failed = |error: io::Error| match error.kind() {
        io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionReset => Error::Refused,
        _ => Error::Unreachable(error.to_string()),
    };
    let socket = open(peer).map_err(failed)?;
    if let Some(password) = &peer.password {
        sign(&socket, peer.address.ip(), password)
            .map_err(|error| Error::Password(error.to_string()))?;
    }
    if let Some(priority) = priority {
        // Ignore a failure, which happens only without CAP_NET_ADMIN. The priority is then not
        // needed, because the host also needs that capability to watch packets for it.
        let _ = setsockopt(&socket, Priority, &priority.cast_signed());
    }
    socket
        .bind((local, 0).into())
        .map_err(|error| Error::Source(local, error.to_string()))?;
    let has_password = peer.password.is_some();
    let stream = timeout(CONNECT_WITHIN, socket.connect(peer.address)).await;
    stream
        .map_err(|_| Error::NoAnswer { has_password })?
        .map_err(failed)
}

fn open(peer: &Peer) -> io::Result<TcpSocket> {
    let is_ipv4 = peer.address.is_ipv4();
    let socket = if is_ipv4 {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    let ttl = if peer.is_internal() || peer.is_multihop {
        255
    } else {
        1
    };
    if is_ipv4 {
        setsockopt(&socket, Ipv4Ttl, &ttl)?
    } else {
        setsockopt(&socket, Ipv6Ttl, &ttl)?
    }
    socket.set_nodelay(true)?;
    // Enable TCP keepalives, so that a dead router is detected even if it has disabled BGP's hold
    // timer.
    socket.set_keepalive(true)?;
    Ok(socket)
}

fn sign(socket: &TcpSocket, router: IpAddr, Password(password): &Password) -> io::Result<()> {
    let (family, offset, address) = match router {
        IpAddr::V4(address) => (libc::AF_INET, 4, address.octets().to_vec()),
        IpAddr::V6(address) => (libc::AF_INET6, 8, address.octets().to_vec()),
    };
    let mut key: Md5Key = [0; _];
    for (offset, bytes) in [
        (0, &(family as u16).to_ne_bytes()[..]),
        (offset, &address),
        (130, &(password.len() as u16).to_ne_bytes()),
        (136, password.as_bytes()),
    ] {
        let field = key.get_mut(offset..offset + bytes.len());
        field
            .ok_or(io::ErrorKind::InvalidInput)?
            .copy_from_slice(bytes);
    }
    Ok(setsockopt(socket, TcpMd5Sig, &key)?)
}

/// Sends the `last` bytes, and then reads until the router closes the connection. Closing with
/// unread data would send a TCP reset, which could discard those bytes.
pub async fn close(mut stream: TcpStream, last: &[u8]) {
    let closing = async {
        stream.write_all(last).await?;
        copy(&mut stream, &mut sink()).await
    };
    drop(timeout(CLOSE_WITHIN, closing).await);
}
