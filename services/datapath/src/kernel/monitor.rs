//! Waits for changes of routes, routing rules and IPsec policies.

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
use crate::error::{During, Error};

/// RTNLGRP_IPV4_ROUTE, RTNLGRP_IPV4_RULE, and the same for IPv6.
const ROUTING_GROUPS: [u32; 4] = [7, 8, 11, 19];
/// XFRMNLGRP_POLICY
const POLICY_GROUP: u32 = 4;
/// RTM_NEWROUTE and RTM_DELROUTE
const ROUTE_MESSAGES: [u16; 2] = [24, 25];
const RTA_TABLE: u16 = 15;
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

pub(super) fn subscribe(protocol: isize, groups: &[u32]) -> io::Result<Socket> {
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
    let table = find(attributes, &[RTA_TABLE]).and_then(|bytes| bytes.try_into().ok());
    ROUTE_MESSAGES.contains(&u16::from_ne_bytes([message[4], message[5]]))
        && (header[5] == Protocol::Pods as u8
            || header[5] == Protocol::Export as u8
            || matches!(table.map(u32::from_ne_bytes), Some(POD_TABLE | LOCAL_TABLE)))
}
