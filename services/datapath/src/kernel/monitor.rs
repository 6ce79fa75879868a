//! Waits for changes of links, routes, routing rules and IPsec policies.

use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, Instant};

use netlink_sys::Socket;
use netlink_sys::protocols::{NETLINK_ROUTE, NETLINK_XFRM};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};

use super::foreign::LOCAL_TABLE;
use super::netlink::{HEADER_BYTES, find, messages};
use super::{POD_TABLE, Protocol};
use crate::model::error::{During, Error};

/// RTNLGRP_IPV4_ROUTE, RTNLGRP_IPV4_RULE, and the same for IPv6.
const ROUTING_GROUPS: [u32; 4] = [7, 8, 11, 19];
/// XFRMNLGRP_POLICY
const POLICY_GROUP: u32 = 4;
/// RTM_NEWROUTE and RTM_DELROUTE
const ROUTE_MESSAGES: [u16; 2] = [24, 25];
const RTA_TABLE: u16 = 15;
/// RTNLGRP_LINK, RTNLGRP_TC, RTNLGRP_IPV4_NETCONF and RTNLGRP_IPV6_NETCONF
const LINK_GROUPS: [u32; 4] = [1, 4, 24, 25];
/// RTM_NEWNETCONF and RTM_DELNETCONF
const NETCONF_MESSAGES: [u16; 2] = [80, 81];
const NETCONFA_IFINDEX: u16 = 1;
/// In place of an index: the settings "all", or filters that links share.
const ALL_LINKS: u32 = u32::MAX;
/// More than a socket holds, so only a flood is cut short.
const READS_MAX: usize = 1_024;

/// For the network namespace of the thread that opened it. The default hears nothing.
#[derive(Debug, Default)]
pub struct RoutingMonitor(Vec<(isize, Socket)>);

impl RoutingMonitor {
    pub fn open() -> Result<Self, Error> {
        let mut sockets = Vec::new();
        for (protocol, groups) in [
            (NETLINK_ROUTE, &ROUTING_GROUPS[..]),
            (NETLINK_XFRM, &[POLICY_GROUP][..]),
        ] {
            match subscribe(protocol, groups).during("subscribe to routing changes") {
                // The kernel has no IPsec.
                Err(error) if error.is(Errno::PROTONOSUPPORT) => {}
                socket => sockets.push((protocol, socket?)),
            }
        }
        Ok(Self(sockets))
    }

    /// Blocks until something has changed since the last call, or for `limit`.
    pub fn wait(&self, limit: Duration) {
        let begun = Instant::now();
        while let Some(left) = limit.checked_sub(begun.elapsed()) {
            let mut all = Vec::from_iter(
                self.0
                    .iter()
                    .map(|(_, one)| PollFd::new(one, PollFlags::IN)),
            );
            let has_failed = poll(&mut all, Timespec::try_from(left).ok().as_ref()).is_err();
            if has_failed
                || self
                    .0
                    .iter()
                    .any(|(protocol, socket)| drain(*protocol, socket))
            {
                return;
            }
        }
    }
}

/// The kernel's notifications of changed links, qdiscs, filters and forwarding settings.
#[derive(Debug)]
pub struct LinkWatch(Socket);

/// The default has none.
#[derive(Debug, Default)]
pub struct ChangedLinks(BTreeSet<u32>);

impl ChangedLinks {
    pub(crate) fn all() -> Self {
        Self([ALL_LINKS].into())
    }

    pub(crate) fn contains(&self, link: u32) -> bool {
        self.0.contains(&link) || self.0.contains(&ALL_LINKS)
    }
}

impl LinkWatch {
    pub fn open() -> io::Result<Self> {
        subscribe(NETLINK_ROUTE, &LINK_GROUPS).map(Self)
    }

    /// Blocks until something has changed since the last call.
    pub fn wait(&self) -> io::Result<ChangedLinks> {
        let mut changed = BTreeSet::new();
        let mut flags = RecvFlags::empty();
        // A notification begins with its link.
        let mut start = [0u8; 64];
        for _ in 0..READS_MAX {
            let link = match recv(&self.0, &mut start[..], flags) {
                Ok((length, _)) => link_of(&start[..length]),
                Err(Errno::NOBUFS | Errno::INTR) => None,
                Err(Errno::AGAIN) => break,
                Err(error) => return Err(error.into()),
            };
            changed.insert(link.unwrap_or(ALL_LINKS));
            flags = RecvFlags::DONTWAIT;
        }
        Ok(ChangedLinks(changed))
    }
}

fn link_of(message: &[u8]) -> Option<u32> {
    let mut index = message.get(HEADER_BYTES + 4..)?;
    if NETCONF_MESSAGES.contains(&u16::from_ne_bytes([message[4], message[5]])) {
        index = find(index, &[NETCONFA_IFINDEX])?;
    }
    index.first_chunk().copied().map(u32::from_ne_bytes)
}

pub fn subscribe(protocol: isize, groups: &[u32]) -> io::Result<Socket> {
    let mut socket = Socket::new(protocol)?;
    socket.bind_auto()?;
    groups
        .iter()
        .try_for_each(|group| socket.add_membership(*group))?;
    Ok(socket)
}

/// Whether there was a change that matters. A lost or cut message may have been one.
fn drain(protocol: isize, socket: &Socket) -> bool {
    let (mut buffer, mut has_changed) = ([0u8; 4096], false);
    for _ in 0..READS_MAX {
        has_changed |= match recv(socket, &mut buffer[..], RecvFlags::DONTWAIT) {
            Err(Errno::AGAIN) => break,
            Ok((length, _)) if protocol == NETLINK_ROUTE && length < buffer.len() => {
                !messages(&buffer[..length]).all(is_pods_route)
            }
            _ => true,
        };
    }
    has_changed
}

/// These come and go with every pod of the cluster. The overlay's route to a new node does matter.
fn is_pods_route(message: &[u8]) -> bool {
    let Some((header, attributes)) = message[HEADER_BYTES..].split_first_chunk::<12>() else {
        return false;
    };
    let table = find(attributes, &[RTA_TABLE])
        .and_then(|bytes| bytes.try_into().ok())
        .map(u32::from_ne_bytes);
    ROUTE_MESSAGES.contains(&u16::from_ne_bytes([message[4], message[5]]))
        && (header[5] == Protocol::Pods as u8
            || header[5] == Protocol::Announce as u8
            || header[5] == Protocol::Export as u8
            || header[5] == Protocol::Overlay as u8 && table == Some(POD_TABLE)
            || table == Some(LOCAL_TABLE))
}
