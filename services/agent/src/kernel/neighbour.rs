//! What hosts on the same link know of an address: asked before its first use, told when it has come from another node.
//!
//! A second witness beside the servers, never the only protection: a host that is silent proves nothing.

mod listener;
mod packet;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::{AsRawFd, OwnedFd};
use std::thread;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::{LinkAddr, MsgFlags, recv, recvfrom, sendto, setsockopt, sockopt};
use nix::sys::time::{TimeVal, TimeValLike};
use rustix::net::{AddressFamily, Protocol, SocketFlags, SocketType, eth, socket_with};

use crate::pods::sandbox::ip;
pub use listener::Listener;
pub use packet::{Heard, Mac};

/// Main plugins configure the interface some milliseconds after they got its address.
const CONFIGURED_WITHIN: Duration = Duration::from_secs(10);
/// Between two looks at an interface.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// One announcement may be lost, or come while a switch still learns (RFC 5227 §2.3 sends two).
const ANNOUNCEMENTS: u32 = 3;
const BETWEEN_ANNOUNCEMENTS: Duration = Duration::from_millis(200);
const SENT_WITHIN_MS: i64 = 100;
const PING_TRIES: u32 = 2;
const PING_ANSWERED_WITHIN: Duration = Duration::from_millis(300);
const ETHERNET_HEADER_BYTES: usize = 14;
/// Longer than any frame that is waited for; the rest of a longer one is cut off.
const FRAME_BYTES: usize = 128;
/// About what a socket's buffer holds. Without a limit, a busy link would keep the reader for ever.
const LATE_READS_MAX: u32 = 256;

/// One Ethernet interface of the calling thread's namespace, for whole frames.
struct Link {
    /// Hears all interfaces: to bind it to one takes the kernel some ten milliseconds.
    socket: OwnedFd,
    interface: LinkAddr,
    own: Mac,
    /// Since the last deadline has passed.
    late_reads: Cell<u32>,
}

/// How [`who_has`] asks.
#[derive(Clone, Copy, Debug, Default)]
pub struct Probe<'a> {
    pub wait: Duration,
    /// None = the Ethernet interface in the address' network. Without one, nobody is asked.
    pub interface: Option<&'a str>,
    /// For a static address, whose former node may still have a proxy entry.
    pub ignores_proxies: bool,
    /// MACs that a switch may still have for the address.
    pub stale: &'a [Mac],
}

/// Asks the links on which these addresses would be who has them.
pub fn who_has(addresses: &[IpAddr], probe: Probe<'_>) -> io::Result<Vec<(IpAddr, Mac)>> {
    let mut towards: BTreeMap<_, Vec<IpAddr>> = BTreeMap::new();
    for &address in addresses {
        let (near, own) = interface_towards(address)?.unzip();
        if let Some(interface) = probe.interface.map(str::to_owned).or(near) {
            let key = (interface, address.is_ipv4(), own);
            towards.entry(key).or_default().push(address);
        }
    }
    let mut found = Vec::new();
    for ((interface, is_ipv4, own), addresses) in towards {
        let link = Link::open(&interface, protocol(is_ipv4))?;
        let mut hosts = link.claimants(&addresses, probe)?;
        if !hosts.is_empty() {
            // A router that answers for the node's own address too answers for everybody (proxy ARP), and has none of them.
            let routers = link.claimants(own.as_slice(), probe)?;
            hosts.retain(|(_, host)| routers.iter().all(|(_, router)| router != host));
        }
        found.append(&mut hosts);
        link.close();
    }
    Ok(found)
}

/// Whether the host is a card of this node, or answers for this node's address or one of `nodes`. It is then a node or a proxy.
pub fn speaks_for_node(
    interface: Option<&str>,
    heard: Heard,
    nodes: &[IpAddr],
    wait: Duration,
) -> io::Result<bool> {
    let mut cards = getifaddrs()?.filter_map(|found| found.address?.as_link_addr()?.addr());
    if cards.any(|card| card == heard.host) {
        return Ok(true);
    }
    let (near, own) = interface_towards(heard.address)?.unzip();
    let Some(interface) = interface.or(near.as_deref()) else {
        return Ok(false);
    };
    for is_ipv4 in [true, false] {
        let mut asked = Vec::from_iter(nodes.iter().copied().chain(own));
        asked.retain(|address| address.is_ipv4() == is_ipv4);
        if asked.is_empty() {
            continue;
        }
        let link = Link::open(interface, protocol(is_ipv4))?;
        if let Some(own) = own.filter(|own| asked.contains(own)) {
            // A proxy may heed only broadcasts.
            link.send(&packet::probe(link.own, own))?;
        }
        let answers = link.answers_for_any(heard.host, &asked, wait)?;
        link.close();
        if answers {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Asks hosts by ARP, in packets of at least `bytes`. Each target is an address and, if it is known, its host's MAC. Returns the MAC that
/// answered for each.
pub fn ping(
    interface: &str,
    source: Ipv4Addr,
    targets: &[(Ipv4Addr, Option<Mac>)],
    bytes: usize,
) -> io::Result<Vec<Option<Mac>>> {
    let link = Link::open(interface, eth::ARP)?;
    let mut answers = vec![None; targets.len()];
    for _ in 0..PING_TRIES {
        for ((address, mac), _) in targets
            .iter()
            .zip(&answers)
            .filter(|(_, answer)| answer.is_none())
        {
            let mut frame = packet::request(link.own, source, *address, *mac);
            frame.resize(frame.len().max(ETHERNET_HEADER_BYTES + bytes), 0);
            // A frame that the node itself drops counts as lost.
            drop(link.send(&frame));
        }
        let until = Instant::now() + PING_ANSWERED_WITHIN;
        while answers.contains(&None)
            && let Some(frame) = link.receive(until)?
        {
            for ((address, mac), answer) in targets.iter().zip(&mut answers) {
                let sender = packet::replier(&frame, *address);
                *answer = answer.or(sender.filter(|sender| mac.is_none_or(|mac| mac == *sender)));
            }
        }
    }
    Ok(answers)
}

/// Waits until these addresses stand on the interface, then tells everybody on its link. In the calling thread's namespace. False if
/// they did not come.
pub fn announce(interface: &str, addresses: &[IpAddr]) -> io::Result<bool> {
    let until = Instant::now() + CONFIGURED_WITHIN;
    while !is_configured(interface, addresses)? {
        if Instant::now() >= until {
            return Ok(false);
        }
        thread::sleep(LOOK_EVERY);
    }
    announce_now(interface, addresses).map(|()| true)
}

/// Tells everybody on the interface's link to send it the packets for these addresses.
pub fn announce_now(interface: &str, addresses: &[IpAddr]) -> io::Result<()> {
    let link = Link::open(interface, eth::ARP)?; // nobody listens
    for count in 0..ANNOUNCEMENTS {
        if count > 0 {
            thread::sleep(BETWEEN_ANNOUNCEMENTS);
        }
        for address in addresses {
            link.send(&packet::announcement(link.own, *address))?;
        }
    }
    Ok(())
}

/// The same without repeats, so it returns at once.
pub fn announce_once(interface: &str, addresses: &[IpAddr]) -> io::Result<()> {
    let link = Link::open(interface, eth::ARP)?;
    // A stalled link must not hold up the caller.
    setsockopt(
        &link.socket,
        sockopt::SendTimeout,
        &TimeVal::milliseconds(SENT_WITHIN_MS),
    )?;
    for &address in addresses {
        link.send(&packet::announcement(link.own, address))?;
        if let IpAddr::V4(address) = address {
            link.send(&packet::gratuitous_reply(link.own, address))?;
        }
    }
    link.close();
    Ok(())
}

fn protocol(is_ipv4: bool) -> Protocol {
    if is_ipv4 { eth::ARP } else { eth::IPV6 }
}

fn is_configured(interface: &str, addresses: &[IpAddr]) -> io::Result<bool> {
    let found: Vec<IpAddr> = getifaddrs()?
        .filter(|found| found.interface_name == interface)
        .filter(|found| {
            found
                .flags
                .contains(InterfaceFlags::IFF_UP | InterfaceFlags::IFF_RUNNING)
        })
        .filter_map(|found| ip(found.address?))
        .collect();
    Ok(addresses.iter().all(|address| found.contains(address)))
}

/// The interface that has an address in the same network, and that address.
fn interface_towards(address: IpAddr) -> io::Result<Option<(String, IpAddr)>> {
    let is_near = |found: &InterfaceAddress| {
        let own = found.address.and_then(ip);
        let mask = found.netmask.and_then(ip);
        let usable = found
            .flags
            .contains(InterfaceFlags::IFF_UP | InterfaceFlags::IFF_BROADCAST);
        usable
            && own
                .zip(mask)
                .is_some_and(|(own, mask)| is_same_network(own, mask, address))
    };
    let near = getifaddrs()?.find(is_near);
    Ok(near.and_then(|found| Some((found.interface_name, ip(found.address?)?))))
}

fn is_same_network(own: IpAddr, mask: IpAddr, other: IpAddr) -> bool {
    match (own, mask, other) {
        (IpAddr::V4(own), IpAddr::V4(mask), IpAddr::V4(other)) => own & mask == other & mask,
        (IpAddr::V6(own), IpAddr::V6(mask), IpAddr::V6(other)) => own & mask == other & mask,
        _ => false,
    }
}

impl Link {
    /// For frames of this kind.
    fn open(interface: &str, kind: Protocol) -> io::Result<Self> {
        let of_it = |found: InterfaceAddress| {
            let link: LinkAddr = *found.address?.as_link_addr()?;
            (found.interface_name == interface).then_some(link)
        };
        let Some(interface) = getifaddrs()?.find_map(of_it) else {
            return Err(io::Error::new(
                io::ErrorKind::NotFound,
                format!("interface {interface} does not exist"),
            ));
        };
        let (family, raw) = (AddressFamily::PACKET, SocketType::RAW);
        let socket = socket_with(family, raw, SocketFlags::CLOEXEC, Some(kind))?;
        Ok(Self {
            socket,
            own: interface.addr().unwrap_or_default(),
            interface,
            late_reads: Cell::new(0),
        })
    }

    /// Who else says within that time that it has which of the addresses. Sooner if all of them are somebody's.
    fn claimants(&self, addresses: &[IpAddr], probe: Probe<'_>) -> io::Result<Vec<(IpAddr, Mac)>> {
        for address in addresses {
            self.send(&packet::probe(self.own, *address))?;
        }
        let until = Instant::now() + probe.wait;
        let mut open = addresses.to_vec();
        let mut found = Vec::new();
        while !open.is_empty()
            && let Some(frame) = self.receive(until)?
        {
            if probe.ignores_proxies && packet::is_from_proxy(&frame) {
                continue;
            }
            // A proxy's answer is no trace: its node still has a pod with the address.
            let is_stale = |mac| probe.stale.contains(&mac) && !packet::is_from_proxy(&frame);
            open.retain(|address| match packet::claimant(&frame, *address) {
                Some(mac) if mac != self.own && !is_stale(mac) => {
                    found.push((*address, mac));
                    false
                }
                _ => true,
            });
        }
        Ok(found)
    }

    /// Asks only that host.
    fn answers_for_any(&self, host: Mac, addresses: &[IpAddr], wait: Duration) -> io::Result<bool> {
        for address in addresses {
            let mut frame = packet::probe(self.own, *address);
            frame[..host.len()].copy_from_slice(&host);
            self.send(&frame)?;
        }
        let until = Instant::now() + wait;
        while let Some(frame) = self.receive(until)? {
            if addresses
                .iter()
                .any(|address| packet::claimant(&frame, *address) == Some(host))
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The kernel takes some ten milliseconds to close such a socket, for which no pod need wait.
    fn close(self) {
        // Where no thread is to be had, it is closed here.
        let _ = thread::Builder::new().spawn(move || drop(self));
    }

    fn send(&self, frame: &[u8]) -> io::Result<()> {
        let socket = self.socket.as_raw_fd();
        sendto(socket, frame, &self.interface, MsgFlags::empty())?;
        Ok(())
    }

    /// The next frame; none if time is up first. Frames that are waiting by then still count, because the thread may have been stalled.
    fn receive(&self, until: Instant) -> io::Result<Option<Vec<u8>>> {
        loop {
            let left = until.saturating_duration_since(Instant::now());
            let microseconds = i64::try_from(left.as_micros()).unwrap_or(i64::MAX);
            // To the socket, a timeout of 0 means "for ever".
            let is_late = microseconds == 0;
            self.late_reads.set(if is_late {
                self.late_reads.get() + 1
            } else {
                0
            });
            if self.late_reads.get() > LATE_READS_MAX || is_late && !self.has_frame() {
                return Ok(None);
            }
            let patience = TimeVal::microseconds(microseconds.max(1));
            setsockopt(&self.socket, sockopt::ReceiveTimeout, &patience)?;
            let mut frame = vec![0; FRAME_BYTES];
            match recvfrom::<LinkAddr>(self.socket.as_raw_fd(), &mut frame) {
                Ok((length, from)) => {
                    let is_here = |from: LinkAddr| from.ifindex() == self.interface.ifindex();
                    if from.is_none_or(is_here) {
                        frame.truncate(length);
                        return Ok(Some(frame));
                    }
                }
                Err(Errno::EAGAIN) => return Ok(None),
                Err(Errno::EINTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn has_frame(&self) -> bool {
        let flags = MsgFlags::MSG_PEEK | MsgFlags::MSG_DONTWAIT;
        recv(self.socket.as_raw_fd(), &mut [0], flags).is_ok()
    }
}

#[cfg(test)]
mod tests;
