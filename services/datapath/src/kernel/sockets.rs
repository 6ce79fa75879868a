//! Disconnects UDP sockets in a network namespace, using the kernel's `sock_diag` interface.

use std::io;

use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP};
use netlink_sys::protocols::NETLINK_SOCK_DIAG;
use rustix::io::Errno;

use super::conntrack::UDP;
use super::netlink::{self, HEADER_BYTES, Socket};

// Constants from `linux/sock_diag.h` and `linux/inet_diag.h`.
pub(super) const LIST: u16 = 20;
const DESTROY: u16 = 21;
/// The address families `AF_INET` and `AF_INET6`.
pub(super) const FAMILIES: [u8; 2] = [2, 10];
/// The state filter bit for `TCP_ESTABLISHED`, which is also the state of a connected UDP socket.
const CONNECTED: u32 = 1 << 1;
/// The size of `struct inet_diag_sockid`, which holds a socket's addresses, ports and cookie.
pub(super) const ID_BYTES: usize = 48;
/// The offset of the socket ID in `struct inet_diag_msg`.
const ID_OFFSET: usize = 4;

/// Checks that the kernel can disconnect UDP sockets. This fails without the module `udp_diag`, or
/// without `CONFIG_INET_DIAG_DESTROY`.
pub fn check_support() -> io::Result<()> {
    let mut socket = Socket::open(NETLINK_SOCK_DIAG)?;
    let empty_id = [0; ID_BYTES];
    let list = request(LIST, NLM_F_DUMP, FAMILIES[0], &empty_id);
    socket.exchange(&list, |_| None::<()>)?;
    destroy(&mut socket, FAMILIES[0], &empty_id).map(drop)
}

/// Disconnects the UDP sockets in the calling thread's network namespace whose cookie matches the
/// given predicate. Returns how many it disconnected.
pub fn disconnect_udp(should_disconnect: impl Fn(u64) -> bool) -> io::Result<usize> {
    let mut socket = Socket::open(NETLINK_SOCK_DIAG)?;
    let mut count = 0;
    for family in FAMILIES {
        let list = request(LIST, NLM_F_DUMP, family, &[0; ID_BYTES]);
        let found = socket.exchange(&list, |message| {
            let id: &[u8; ID_BYTES] = message.get(HEADER_BYTES + ID_OFFSET..)?.first_chunk()?;
            let [low, high] = id.as_chunks().0.last_chunk()?.map(u32::from_ne_bytes);
            should_disconnect(u64::from(high) << 32 | u64::from(low)).then_some(*id)
        })?;
        for id in found {
            count += usize::from(destroy(&mut socket, family, &id)?);
        }
    }
    Ok(count)
}

/// Disconnects one socket. Returns false if the socket no longer exists.
fn destroy(socket: &mut Socket, family: u8, id: &[u8]) -> io::Result<bool> {
    let destroy = request(DESTROY, NLM_F_ACK, family, id);
    match socket.exchange(&destroy, |_| None::<()>) {
        Ok(_) => Ok(true),
        Err(error) => match Errno::from_io_error(&error) {
            Some(Errno::NOENT | Errno::STALE) => Ok(false),
            _ => Err(error),
        },
    }
}

/// Builds a `sock_diag` request for connected UDP sockets: a netlink header followed by
/// `struct inet_diag_req_v2`.
fn request(kind: u16, flags: u16, family: u8, id: &[u8]) -> Vec<u8> {
    let body = [&[family, UDP, 0, 0], &CONNECTED.to_ne_bytes(), id].concat();
    netlink::request(kind, flags, &body)
}
