//! Notifications that a link has gone down, come up, or changed otherwise.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::{AsRawFd, RawFd};

use netlink_sys::Socket;
use netlink_sys::protocols::NETLINK_ROUTE;
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};

use super::monitor::subscribe;
use super::netlink::HEADER_BYTES;

/// RTNLGRP_LINK
const LINK_GROUP: u32 = 1;
/// Where `ifinfomsg` has the link's index.
const INDEX_AT: usize = HEADER_BYTES + 4;

/// For the network namespace of the thread that opened it. Its descriptor is readable when there is news.
#[derive(Debug)]
pub struct LinkMonitor(Socket);

impl LinkMonitor {
    pub fn open() -> io::Result<Self> {
        subscribe(NETLINK_ROUTE, &[LINK_GROUP]).map(Self)
    }

    /// The indexes of the links that have changed since the last call. It does not block.
    pub fn changed_links(&self) -> BTreeSet<u32> {
        // Each notification is a datagram of its own, whose rest is cut off.
        let (mut head, mut links) = ([0u8; INDEX_AT + 4], BTreeSet::new());
        loop {
            match recv(&self.0, &mut head[..], RecvFlags::DONTWAIT) {
                Ok(_) => links.extend(head.last_chunk().copied().map(u32::from_ne_bytes)),
                Err(Errno::NOBUFS | Errno::INTR) => {}
                Err(_) => return links,
            }
        }
    }
}

impl AsRawFd for LinkMonitor {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }
}
