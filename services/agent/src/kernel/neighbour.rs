//! Sends and receives ARP and neighbour discovery packets. An address is probed before its first
//! use, and announced when it has moved here from another node.
//!
//! A probe is only an additional check on top of the servers' records. A host that does not answer
//! may still be using the address.

mod listener;
mod packet;
mod querier;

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
pub use packet::{Mac, NeighbourMessage};
pub use querier::{NeighbourQuerier, ReceivedFrame, any_answers};

/// How long to wait for the main plugin to put an address on the pod's interface, which normally
/// takes a few milliseconds.
const CONFIGURED_WITHIN: Duration = Duration::from_secs(10);
/// How often to check whether an address has appeared on the interface.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How many times an address is announced. A single announcement can be lost, or arrive while a
/// switch is still learning. RFC 5227 §2.3 sends two.
const ANNOUNCEMENTS: u32 = 3;
/// The pause between repeated announcements of an address.
const BETWEEN_ANNOUNCEMENTS: Duration = Duration::from_millis(200);
/// The timeout for sending one announcement, so that a stalled link does not block the caller.
const SENT_WITHIN_MS: i64 = 100;
/// How many ARP requests a host gets before it counts as not answering.
const PING_TRIES: u32 = 2;
/// How long to wait for the replies to each round of ARP requests.
const PING_ANSWERED_WITHIN: Duration = Duration::from_millis(300);
const ETHERNET_HEADER_BYTES: usize = 14;
/// The size of the receive buffer for a frame. It fits every ARP or ND frame that we expect, and
/// longer frames are truncated.
const FRAME_BYTES: usize = 128;
/// The maximum number of frames to read after a deadline has passed. We still read the frames that
/// were already queued, and a socket's buffer holds about this many. Without a limit, a busy link
/// would keep the reader going forever.
const LATE_READS_MAX: u32 = 256;

/// A packet socket for sending and receiving raw Ethernet frames on one interface in the calling
/// thread's network namespace.
struct Link {
    /// The packet socket. It is not bound to the interface, because binding takes the kernel about
    /// ten milliseconds. It therefore receives frames from all interfaces.
    socket: OwnedFd,
    interface: LinkAddr,
    own: Mac,
    /// The number of reads since the current deadline passed.
    late_reads: Cell<u32>,
}

/// The options for probing addresses with [`who_has`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Probe<'a> {
    pub wait: Duration,
    /// The interface to probe on. If `None`, each address is probed on the Ethernet interface whose
    /// network contains it. If there is no such interface, the address is not probed.
    pub interface: Option<&'a str>,
    /// Whether to ignore answers from ND proxies. Set for a static address, because its previous
    /// node may still have a proxy entry for it.
    pub ignores_proxies: bool,
    /// Answers from these MACs are ignored. They are old MACs for the address, which a switch may
    /// still have in its cache.
    pub stale: &'a [Mac],
}

/// Probes the addresses by ARP or ND, and returns each address that another host claims, with that
/// host's MAC.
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
            // Ignore a host that also answers for the node's own address. It is a router with proxy
            // ARP, which answers for every address without owning it.
            let routers = link.claimants(own.as_slice(), probe)?;
            hosts.retain(|(_, host)| routers.iter().all(|(_, router)| router != host));
        }
        found.append(&mut hosts);
        link.close();
    }
    Ok(found)
}

/// Returns true if the sender of `heard` is a cluster node or an ARP proxy. That is the case if any
/// of these holds:
/// - its MAC belongs to this node,
/// - it answers for this node's address,
/// - it answers for one of the addresses in `nodes`.
pub fn is_node_or_proxy(
    interface: Option<&str>,
    heard: NeighbourMessage,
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
            // Also send a broadcast probe, because a proxy may ignore unicast ones.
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

/// Sends ARP requests, padded to at least `bytes`, and returns the MAC that answered for each
/// target. A target is an address and, if known, its host's MAC.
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
            // Ignore a send error. A frame that the node itself drops simply counts as lost.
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

/// Waits until the addresses are configured on the interface, and then announces them on its link.
/// Works in the calling thread's network namespace. Returns false if the addresses did not appear
/// in time.
pub fn announce(interface: &str, addresses: &[IpAddr]) -> io::Result<bool> {
    let until = Instant::now() + CONFIGURED_WITHIN;
    while !is_configured(interface, addresses)? {
        if Instant::now() >= until {
            return Ok(false);
        }
        thread::sleep(POLL_INTERVAL);
    }
    announce_now(interface, addresses).map(|()| true)
}

/// Sends several gratuitous ARPs or neighbour advertisements, so that hosts on the link send these
/// addresses' packets to this interface.
pub fn announce_now(interface: &str, addresses: &[IpAddr]) -> io::Result<()> {
    // The protocol only selects which frames the socket receives. We never read from this socket,
    // so ARP also works for IPv6 addresses.
    let link = Link::open(interface, eth::ARP)?;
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

/// Announces each address once, without the pauses and repeats of `announce_now`.
pub fn announce_once(interface: &str, addresses: &[IpAddr]) -> io::Result<()> {
    let link = Link::open(interface, eth::ARP)?;
    // Set a send timeout, so that a stalled link cannot block the caller.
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

/// Returns the interface whose network contains `address`, together with that interface's own
/// address.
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
    /// Opens a packet socket for frames of the given protocol on the interface.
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
        let family = AddressFamily::PACKET;
        let raw = SocketType::RAW;
        let socket = socket_with(family, raw, SocketFlags::CLOEXEC, Some(kind))?;
        Ok(Self {
            socket,
            own: interface.addr().unwrap_or_default(),
            interface,
            late_reads: Cell::new(0),
        })
    }

    /// Probes the addresses, and returns those that another host claims within `probe.wait`, each
    /// with the host's MAC. Returns early once all are claimed.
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
            // The list of stale MACs does not apply to an answer from a neighbour discovery proxy.
            // Such an answer means that the proxy's node still has a pod with this address.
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

    /// Sends unicast probes to one host, and returns true if it answers for any of the addresses.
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

    /// Closes the socket on a background thread. The kernel takes about ten milliseconds to close a
    /// packet socket, and an ADD should not wait for that.
    fn close(self) {
        // If no thread can be started, the socket is dropped and closed right here.
        let _ = thread::Builder::new().spawn(move || drop(self));
    }

    fn send(&self, frame: &[u8]) -> io::Result<()> {
        let socket = self.socket.as_raw_fd();
        sendto(socket, frame, &self.interface, MsgFlags::empty())?;
        Ok(())
    }

    /// Returns the next frame, or `None` once the deadline has passed. Frames that are already
    /// queued are returned even after the deadline, because this thread may have been stalled.
    fn receive(&self, until: Instant) -> io::Result<Option<Vec<u8>>> {
        loop {
            let left = until.saturating_duration_since(Instant::now());
            let microseconds = i64::try_from(left.as_micros()).unwrap_or(i64::MAX);
            // Handle an expired deadline separately, because a socket timeout of 0 means no
            // timeout.
            let is_late = microseconds == 0;
            self.late_reads.set(if is_late {
                self.late_reads.get() + 1
            } else {
                0
            });
            if self.late_reads.get() > LATE_READS_MAX || is_late && !self.has_frame() {
                return Ok(None);
            }
            let timeout = TimeVal::microseconds(microseconds.max(1));
            setsockopt(&self.socket, sockopt::ReceiveTimeout, &timeout)?;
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
