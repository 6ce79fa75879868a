//! Notifications that a link has gone down, come up, or changed otherwise.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::{AsRawFd, RawFd};

use netlink_sys::Socket;
use netlink_sys::protocols::NETLINK_ROUTE;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};

use super::Kernel;
use super::monitor::subscribe;
use super::netlink::HEADER_BYTES;
use crate::Mac;
use crate::model::error::{During, Error};

/// RTNLGRP_LINK
const LINK_GROUP: u32 = 1;
/// The same, RTNLGRP_IPV4_IFADDR and RTNLGRP_IPV6_IFADDR
const LINK_AND_ADDRESS_GROUPS: [u32; 3] = [LINK_GROUP, 5, 9];
/// Where `ifinfomsg` and `ifaddrmsg` have the link's index.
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

/// Hears of the links that may be ENIs, and of their addresses.
#[derive(Debug)]
pub struct EniMonitor {
    links: LinkMonitor,
    /// The indexes of links that are no ENIs. Each pod's start brings several notifications, and one lookup is enough.
    others: BTreeSet<u32>,
}

impl EniMonitor {
    /// Pods come and go, so the list of other links starts anew at this length.
    const OTHERS_MAX: usize = 4_096;

    pub fn open() -> Result<Self, Error> {
        let socket = subscribe(NETLINK_ROUTE, &LINK_AND_ADDRESS_GROUPS);
        Ok(Self {
            links: LinkMonitor(socket.during("subscribe to address changes")?),
            others: BTreeSet::new(),
        })
    }

    /// Blocks until some have changed, and returns their MACs.
    pub fn wait(&mut self) -> Result<BTreeSet<Mac>, Error> {
        let mut kernel = Kernel::open()?;
        let mut macs = BTreeSet::new();
        while macs.is_empty() {
            let news = || poll(&mut [PollFd::new(&self.links.0, PollFlags::IN)], None);
            rustix::io::retry_on_intr(news).during("wait for address changes")?;
            if self.others.len() > Self::OTHERS_MAX {
                self.others.clear();
            }
            for index in &self.links.changed_links() - &self.others {
                let Some(link) = kernel.link_at(index)? else {
                    continue;
                };
                if link.is_stacked || link.is_berths() {
                    self.others.insert(index);
                } else {
                    macs.insert(link.mac);
                }
            }
        }
        Ok(macs)
    }
}
