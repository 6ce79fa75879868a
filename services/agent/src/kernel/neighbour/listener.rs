//! Listens on one link for other hosts that claim or probe a set of addresses of one IP family. A
//! BPF filter in the kernel drops all other frames.

use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};

use nix::ifaddrs::getifaddrs;
use nix::libc::{
    ARPHRD_ETHER, BPF_ABS, BPF_B, BPF_JEQ, BPF_JMP, BPF_LD, BPF_RET, BPF_W, PACKET_OTHERHOST,
};
use nix::sys::socket::{LinkAddr, bind, recvfrom};
use socket2::{SockFilter, SockRef};

use super::{FRAME_BYTES, Link, NeighbourMessage, packet, protocol};

/// The maximum number of frames that one call of `receive` reads.
const BATCH_FRAMES: usize = 32;
/// The maximum number of addresses in the socket's BPF filter. The kernel limits the size of a
/// filter. With more addresses than this, the filter passes all ARP frames or all neighbour
/// advertisements.
const FILTERED_MAX: usize = 256;

/// A non-blocking packet socket that watches a set of addresses. Only opening and closing it can
/// block.
pub struct Listener {
    link: Link,
    addresses: Vec<IpAddr>,
    link_local: Option<Ipv6Addr>,
}

impl Listener {
    pub fn open(interface: &str, addresses: Vec<IpAddr>) -> io::Result<Self> {
        let link = Link::open(interface, protocol(addresses.iter().all(IpAddr::is_ipv4)))?;
        link.bind(&filter(&addresses))?;
        let link_local = getifaddrs()?
            .filter(|found| found.interface_name == interface)
            .filter_map(|found| Some(found.address?.as_sockaddr_in6()?.ip()))
            .find(Ipv6Addr::is_unicast_link_local);
        Ok(Self {
            link,
            addresses,
            link_local,
        })
    }

    /// Reuses the socket to watch a different set of addresses of the same IP family.
    pub fn watching(self, addresses: Vec<IpAddr>) -> io::Result<Self> {
        if addresses != self.addresses {
            SockRef::from(&self.link.socket).attach_filter(&filter(&addresses))?;
        }
        Ok(Self { addresses, ..self })
    }

    /// Reads one batch of the frames that have arrived, and returns their claims and probes without
    /// duplicates.
    pub fn receive(&self) -> Vec<NeighbourMessage> {
        let mut all = Vec::new();
        let mut frame = [0; FRAME_BYTES];
        for _ in 0..BATCH_FRAMES {
            let Ok((length, Some(from))) =
                recvfrom::<LinkAddr>(self.link.socket.as_raw_fd(), &mut frame)
            else {
                break;
            };
            // Skip frames of the interface's VLANs, which the socket also receives but which belong
            // to other networks. Also skip our own frames and duplicates.
            if from.ifindex() == self.link.interface.ifindex()
                && from.pkttype() != PACKET_OTHERHOST
                && let Some(heard) = packet::parse(&frame[..length])
                && heard.host != self.link.own
                && !all.contains(&heard)
            {
                all.push(heard);
            }
        }
        all
    }

    /// Sends a probe to find out whether another host uses the address.
    pub fn probe(&self, address: IpAddr) -> io::Result<()> {
        self.link.send(&match (address, self.link_local) {
            // Send the neighbour solicitation from our link-local address. If it had no source
            // address, the reply would go to all hosts and overwrite their neighbour caches.
            (IpAddr::V6(address), Some(source)) => {
                packet::solicitation(self.link.own, source, address)
            }
            _ => packet::probe(self.link.own, address),
        })
    }

    pub fn announce(&self, address: IpAddr) -> io::Result<()> {
        self.link
            .send(&packet::announcement(self.link.own, address))
    }

    /// Replies to an ARP probe, to show that the address is in use. Does nothing for IPv6, where
    /// the kernel's ND proxy replies.
    pub fn answer(&self, probe: NeighbourMessage) -> io::Result<()> {
        let IpAddr::V4(address) = probe.address else {
            return Ok(());
        };
        self.link
            .send(&packet::probe_reply(self.link.own, address, probe.host))
    }
}

impl AsFd for Listener {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.link.socket.as_fd()
    }
}

impl Link {
    /// Makes the socket non-blocking, and limits it to the interface's frames that pass `filter`.
    /// Fails with `NotFound` if the interface is not Ethernet.
    pub(super) fn bind(&self, filter: &[SockFilter]) -> io::Result<()> {
        if self.interface.hatype() != ARPHRD_ETHER {
            return Err(io::ErrorKind::NotFound.into());
        }
        let socket = SockRef::from(&self.socket);
        socket.attach_filter(filter)?;
        socket.set_nonblocking(true)?;
        Ok(bind(self.socket.as_raw_fd(), &self.interface)?)
    }
}

/// Builds a classic BPF filter for detecting address conflicts. A frame passes only if its sender
/// claims one of `addresses`, or is probing whether that address is free.
fn filter(addresses: &[IpAddr]) -> Vec<SockFilter> {
    let program = if addresses.iter().all(IpAddr::is_ipv4) {
        vec![
            load(BPF_W, packet::ARP_SENDER),
            next_if(0),
            load(BPF_W, packet::ARP_TARGET),
        ]
    } else {
        vec![
            load(BPF_B, packet::NEXT_HEADER),
            next_unless(packet::ICMPV6),
            reject(),
            load(BPF_B, packet::ICMPV6_TYPE),
            next_unless(packet::ADVERTISEMENT),
            reject(),
            load(BPF_W, packet::ND_TARGET + 12),
        ]
    };
    pass_addresses(program, addresses)
}

/// Completes the BPF filter `program` with an address check. The existing instructions must load
/// the last four bytes of an address from the frame. The frame passes if one of `addresses` ends in
/// those bytes. With more than `FILTERED_MAX` addresses, the check is left out and passes any
/// address.
pub(super) fn pass_addresses(
    mut program: Vec<SockFilter>,
    addresses: &[IpAddr],
) -> Vec<SockFilter> {
    let pass = || SockFilter::new(BPF_RET as u16, 0, 0, FRAME_BYTES as u32);
    if addresses.len() > FILTERED_MAX {
        program.push(pass());
        return program;
    }
    for address in addresses {
        let last_bytes = match address {
            IpAddr::V4(address) => address.to_bits(),
            IpAddr::V6(address) => address.to_bits() as u32,
        };
        program.extend([next_if(last_bytes), pass()]);
    }
    program.push(reject());
    program
}

pub(super) fn load(size: u32, place: usize) -> SockFilter {
    SockFilter::new((BPF_LD | BPF_ABS | size) as u16, 0, 0, place as u32)
}

/// Runs the next instruction only if the loaded value equals `value`.
fn next_if(value: u32) -> SockFilter {
    SockFilter::new((BPF_JMP | BPF_JEQ) as u16, 0, 1, value)
}

/// Skips the next instruction if the loaded value equals `value`.
pub(super) fn next_unless(value: u8) -> SockFilter {
    SockFilter::new((BPF_JMP | BPF_JEQ) as u16, 1, 0, value.into())
}

pub(super) fn reject() -> SockFilter {
    SockFilter::new(BPF_RET as u16, 0, 0, 0)
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixDatagram;

    use super::*;

    /// Promise: a busy link does not wake the agent. Only claims and ARP probes of its own addresses pass the kernel's filter.
    #[test]
    fn the_kernel_drops_other_frames() -> io::Result<()> {
        let host = [2; 6];
        for texts in [["192.0.2.7", "192.0.2.8"], ["fd00::7", "fd00::8"]] {
            let [own, other] = texts.map(|text| text.parse().expect("an address"));
            let (sender, receiver) = UnixDatagram::pair()?;
            SockRef::from(&receiver).attach_filter(&filter(&[own]))?;
            receiver.set_nonblocking(true)?;
            let request = packet::request(host, [192, 0, 2, 1].into(), [192, 0, 2, 7].into(), None);
            for (frame, passes) in [
                (packet::announcement(host, own), true),
                (packet::probe(host, own), own.is_ipv4()),
                (packet::announcement(host, other), false),
                (packet::probe(host, other), false),
                (request, false),
            ] {
                sender.send(&frame)?;
                assert_eq!(receiver.recv(&mut [0]).is_ok(), passes, "{frame:x?}");
                assert_eq!(
                    packet::parse(&frame).is_some_and(|heard| heard.address == own),
                    passes
                );
            }
        }
        Ok(())
    }
}
