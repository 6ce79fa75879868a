//! Decides whether a caller without a certificate may make changes. On the server's own machine,
//! only root, the server's user and the members of its group may.
//!
//! TCP carries no credentials, so this module asks the kernel who owns the caller's socket.

use netlink_packet_core::{NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use netlink_packet_sock_diag::constants::{AF_INET, AF_INET6, IPPROTO_TCP, TCP_LISTEN};
use netlink_packet_sock_diag::inet::{ExtensionFlags, InetRequest, SocketId, StateFlags};
use netlink_packet_sock_diag::{SockDiagMessage, inet::InetResponseHeader};
use netlink_sys::Socket;
use netlink_sys::protocols::NETLINK_SOCK_DIAG;
use nix::unistd::{Gid, Uid, User, getgrouplist};
use std::ffi::CString;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use tokio::task::spawn_blocking;
use tracing::warn;

/// The cookie that matches any socket.
const ANY_COOKIE: [u8; 8] = [0xff; 8];

/// Returns true if the client of a connection without TLS may make changes. `client` and `server`
/// are the addresses of the connection's two ends.
pub async fn may_change(client: SocketAddr, server: SocketAddr) -> bool {
    match socket_owner(client, server) {
        Ok(Some(uid)) if uid.is_root() || uid == Uid::effective() => true,
        // The user database may be on another machine, so the lookup must not block this thread.
        Ok(Some(uid)) => spawn_blocking(move || is_member(uid, Gid::effective()))
            .await
            .unwrap_or(false),
        // The client is on another machine, or has closed its socket. Only `--insecure-listen` lets
        // another machine connect, and never to a loopback address.
        Ok(None) => !server.ip().to_canonical().is_loopback(),
        Err(error) => {
            warn!(%error, %client, "cannot identify a caller's user, so the caller may only read; if this repeats, check the server's limit of open files");
            false
        }
    }
}

/// Checks that the kernel reports who owns a socket. Without that, nobody could make a change.
pub fn check_lookup() -> io::Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let client = TcpStream::connect(listener.local_addr()?)?;
    let owner = socket_owner(client.local_addr()?, client.peer_addr()?)?;
    owner.map(drop).ok_or(io::ErrorKind::Unsupported.into())
}

/// Returns the user who owns the client's end of a TCP connection. Returns `None` if no process in
/// this network namespace has that socket open.
fn socket_owner(client: SocketAddr, server: SocketAddr) -> io::Result<Option<Uid>> {
    let source_address = client.ip().to_canonical();
    let request = InetRequest {
        family: if source_address.is_ipv4() {
            AF_INET
        } else {
            AF_INET6
        },
        protocol: IPPROTO_TCP,
        extensions: ExtensionFlags::empty(),
        states: StateFlags::all(),
        socket_id: SocketId {
            source_address,
            source_port: client.port(),
            destination_address: server.ip().to_canonical(),
            destination_port: server.port(),
            interface_id: 0,
            cookie: ANY_COOKIE,
        },
    };
    // A closed socket has no inode, and the kernel reports root as its owner. If the connection is
    // gone, the kernel returns a listener on the client's port instead. Neither is the caller.
    let socket = find_socket(request)?;
    let open = socket.filter(|socket| socket.inode != 0 && socket.state != TCP_LISTEN);
    Ok(open.map(|socket| Uid::from_raw(socket.uid)))
}

/// Looks up one socket. The kernel answers during the request, so this never blocks.
fn find_socket(request: InetRequest) -> io::Result<Option<InetResponseHeader>> {
    let mut message = NetlinkMessage::from(SockDiagMessage::InetRequest(request));
    message.header.flags = NLM_F_REQUEST;
    message.finalize();
    let mut bytes = vec![0; message.buffer_len()];
    message.serialize(&mut bytes);
    let kernel = Socket::new(NETLINK_SOCK_DIAG)?;
    kernel.send(&bytes, 0)?;
    let (answer, _) = kernel.recv_from_full()?;
    let answer = NetlinkMessage::deserialize(&answer).map_err(io::Error::other)?;
    match answer.payload {
        NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(found)) => {
            Ok(Some(found.header))
        }
        NetlinkPayload::Error(error) if error.to_io().kind() == io::ErrorKind::NotFound => Ok(None),
        NetlinkPayload::Error(error) => Err(error.to_io()),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

/// Returns true if the machine's user database lists the user in the group.
fn is_member(uid: Uid, group: Gid) -> bool {
    let groups = User::from_uid(uid).ok().flatten().and_then(|user| {
        let name = CString::new(user.name).ok()?;
        getgrouplist(&name, user.gid).ok()
    });
    groups.is_some_and(|groups| groups.contains(&group))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a caller cannot pass for root by closing its socket before the server looks it up.
    /// The same socket is accepted while it is open (control).
    #[tokio::test]
    async fn a_closed_socket_has_no_owner() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let server = listener.local_addr().expect("an address");
        let socket = TcpStream::connect(server).expect("connected");
        let (_accepted, client) = listener.accept().expect("accepted");
        assert!(may_change(client, server).await);
        drop(socket);
        assert!(!may_change(client, server).await);
    }

    /// Promise: a listener on the caller's port is not taken for the caller.
    #[tokio::test]
    async fn a_listener_is_no_caller() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let client = listener.local_addr().expect("an address");
        assert!(!may_change(client, (Ipv4Addr::LOCALHOST, 1).into()).await);
    }
}
