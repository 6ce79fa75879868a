//! Replaces netlink's system calls in unit tests, so no request reaches the kernel. Every request gets the thread's one answer.

use std::cell::{Cell, RefCell};
use std::io;

use netlink_packet_core::NLMSG_DONE;
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags};

use crate::kernel::netlink::netfilter_message;

const CALLS_MAX: usize = 1_000;

thread_local! {
    pub static ANSWER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    pub static REQUESTS: Cell<usize> = const { Cell::new(0) };
}

#[derive(Debug, Default)]
pub struct RawSocket {
    /// The last one is read first.
    unread: RefCell<Vec<Vec<u8>>>,
    calls: Cell<usize>,
}

impl RawSocket {
    pub fn new(_protocol: isize) -> io::Result<Self> {
        Ok(Self::default())
    }

    pub fn set_netlink_get_strict_chk(&self, _: bool) -> io::Result<()> {
        Ok(())
    }

    pub fn set_cap_ack(&self, _: bool) -> io::Result<()> {
        Ok(())
    }
}

pub fn set_socket_send_buffer_size_force(_: &RawSocket, _: usize) -> Result<(), Errno> {
    Ok(())
}

pub fn send(socket: &RawSocket, request: &[u8], _: SendFlags) -> Result<usize, Errno> {
    let done = netfilter_message(NLMSG_DONE, 0, 0, 0, &[]);
    socket
        .unread
        .replace(vec![done, ANSWER.with_borrow(Vec::clone)]);
    REQUESTS.set(REQUESTS.get() + 1);
    Ok(request.len())
}

pub fn recv(
    socket: &RawSocket,
    buffer: &mut [u8],
    flags: RecvFlags,
) -> Result<(usize, usize), Errno> {
    socket.calls.update(|calls| calls + 1);
    assert!(socket.calls.get() < CALLS_MAX, "the caller loops");
    let Some(datagram) = socket.unread.borrow_mut().pop() else {
        assert!(flags.contains(RecvFlags::DONTWAIT), "the caller would hang");
        return Err(Errno::AGAIN);
    };
    buffer[..datagram.len()].copy_from_slice(&datagram);
    Ok((datagram.len(), datagram.len()))
}
