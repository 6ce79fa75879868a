//! Finds out which hosts on a link answer for an address, by sending the same ARP requests and
//! neighbour solicitations as a router. An address conflict probe would not work here, because it
//! has no source address, and Linux's proxy ARP ignores such requests.

use std::io;
use std::net::IpAddr;
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use nix::ifaddrs::getifaddrs;
use nix::libc::{BPF_B, BPF_JEQ, BPF_JMP, BPF_W, PACKET_HOST};
use nix::sys::socket::{LinkAddr, recvfrom};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use socket2::SockFilter;

use super::listener::{load, next_unless, pass_addresses, reject};
use super::{FRAME_BYTES, LATE_READS_MAX, Link, Mac, is_same_network, packet, protocol};
use crate::pods::sandbox::ip;

/// How many rounds of requests `any_answers` sends before it gives up.
const TRIES: usize = 4;
/// How long `any_answers` waits after each round of requests.
const ANSWERED_WITHIN: Duration = Duration::from_millis(200);

/// A non-blocking packet socket that sends ARP requests or neighbour solicitations for a set of
/// addresses of one IP family, and receives the answers.
pub struct NeighbourQuerier {
    link: Link,
    source: IpAddr,
    addresses: Vec<IpAddr>,
}

/// A unicast frame that another host has sent about one of a [`NeighbourQuerier`]'s addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReceivedFrame {
    /// The host answers for the address.
    Answer(Mac),
    /// The host asks whether this node answers for the address.
    Request(Mac),
}

impl NeighbourQuerier {
    /// Opens a socket for querying `addresses`. Fails with `NotFound` if the interface is not
    /// Ethernet, or has no address in the same IP family as `addresses`.
    pub fn open(interface: &str, addresses: Vec<IpAddr>) -> io::Result<Self> {
        let first = *addresses.first().ok_or(io::ErrorKind::NotFound)?;
        let source = source(interface, first)?.ok_or(io::ErrorKind::NotFound)?;
        let link = Link::open(interface, protocol(first.is_ipv4()))?;
        link.bind(&filter(&addresses))?;
        Ok(Self {
            link,
            source,
            addresses,
        })
    }

    /// Sends a request for `address` to one host, or to all hosts if `host` is `None`. Send errors
    /// are ignored, so they have the same effect as a lost frame.
    pub fn ask(&self, address: IpAddr, host: Option<Mac>) {
        let own = self.link.own;
        let mut frame = match (self.source, address) {
            (IpAddr::V4(source), IpAddr::V4(address)) => {
                packet::request(own, source, address, None)
            }
            (IpAddr::V6(source), IpAddr::V6(address)) => packet::solicitation(own, source, address),
            _ => return,
        };
        if let Some(host) = host {
            frame[..host.len()].copy_from_slice(&host);
        }
        drop(self.link.send(&frame));
    }

    /// Returns the answers and requests that have arrived since the last call.
    pub fn receive(&self) -> Vec<ReceivedFrame> {
        let mut all = Vec::new();
        let mut buffer = [0; FRAME_BYTES];
        for _ in 0..LATE_READS_MAX {
            let Ok((length, Some(from))) =
                recvfrom::<LinkAddr>(self.link.socket.as_raw_fd(), &mut buffer)
            else {
                break;
            };
            // Skip frames that belong to a VLAN on top of this interface. Also skip broadcasts,
            // such as gratuitous ARP, because they do not prove that the sender can receive our
            // requests.
            if from.ifindex() != self.link.interface.ifindex() || from.pkttype() != PACKET_HOST {
                continue;
            }
            let frame = &buffer[..length];
            for &address in &self.addresses {
                all.extend(packet::requester(frame, address).map(ReceivedFrame::Request));
                all.extend(packet::claimant(frame, address).map(ReceivedFrame::Answer));
            }
        }
        all
    }
}

/// Returns true if a host on the interface's link answers for any of the addresses. The first round
/// queries only the first address, which is normally enough. Returns `None` if no request can be
/// sent, for example because the interface has no suitable source address. Blocks the thread.
pub fn any_answers(interface: &str, addresses: &[IpAddr]) -> Option<bool> {
    let open = |is_ipv4: bool| {
        let of_family = addresses.iter().filter(|at| at.is_ipv4() == is_ipv4);
        NeighbourQuerier::open(interface, of_family.copied().collect()).ok()
    };
    let queriers = Vec::from_iter([true, false].into_iter().filter_map(open));
    if queriers.is_empty() {
        return None;
    }
    let has_answer = || {
        let mut received = queriers.iter().flat_map(NeighbourQuerier::receive);
        received.any(|frame| matches!(frame, ReceivedFrame::Answer(_)))
    };
    for count in 0..TRIES {
        let asked = if count == 0 {
            &addresses[..1]
        } else {
            addresses
        };
        for querier in &queriers {
            asked.iter().for_each(|address| querier.ask(*address, None));
        }
        let until = Instant::now() + ANSWERED_WITHIN;
        while let Some(left) = until.checked_duration_since(Instant::now()) {
            let sockets = queriers.iter().map(|querier| &querier.link.socket);
            let mut sources =
                Vec::from_iter(sockets.map(|socket| PollFd::new(socket, PollFlags::IN)));
            // Ignore an error, because an interrupted poll only starts the next iteration early.
            let _ = poll(&mut sources, Timespec::try_from(left).ok().as_ref());
            if has_answer() {
                return Some(true);
            }
        }
    }
    Some(has_answer())
}

/// Chooses one of the interface's addresses as the source of requests for `target`. Prefers a
/// link-local IPv6 address, and then the first address in the target's network.
fn source(interface: &str, target: IpAddr) -> io::Result<Option<IpAddr>> {
    let of_interface = getifaddrs()?.filter(|found| found.interface_name == interface);
    let own = of_interface.filter_map(|found| Some((ip(found.address?)?, ip(found.netmask?)?)));
    let of_family = own.filter(|(own, _)| own.is_ipv4() == target.is_ipv4());
    let best = of_family.min_by_key(|&(own, mask)| {
        let is_link_local = matches!(own, IpAddr::V6(own) if own.is_unicast_link_local());
        (!is_link_local, !is_same_network(own, mask, target))
    });
    Ok(best.map(|(own, _)| own))
}

/// Builds a classic BPF filter that passes ARP or neighbour discovery frames about `addresses`,
/// both requests and answers.
fn filter(addresses: &[IpAddr]) -> Vec<SockFilter> {
    let program = if addresses.iter().all(IpAddr::is_ipv4) {
        // Load the address to compare. For an ARP reply (operation 2), that is the sender field.
        // For a request, it is the target field.
        let skip = |count| SockFilter::new(BPF_JMP as u16, 0, 0, count);
        vec![
            load(BPF_B, packet::ARP_OPERATION.end - 1),
            SockFilter::new((BPF_JMP | BPF_JEQ) as u16, 0, 2, 2),
            load(BPF_W, packet::ARP_SENDER),
            skip(1),
            load(BPF_W, packet::ARP_TARGET),
        ]
    } else {
        vec![
            load(BPF_B, packet::NEXT_HEADER),
            next_unless(packet::ICMPV6),
            reject(),
            load(BPF_W, packet::ND_TARGET + 12),
        ]
    };
    pass_addresses(program, addresses)
}
