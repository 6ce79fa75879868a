//! Builds and parses ARP and neighbour discovery frames. This module does no I/O.
//!
//! ARP is defined in RFC 826, and its probes and announcements in RFC 5227 §2.1.1 and §2.3.
//! Neighbour discovery is defined in RFC 4861 §4.3 and §4.4, and its probes in RFC 4862 §5.4.2.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::Range;

pub type Mac = [u8; 6];

const BROADCAST_MAC: Mac = [0xff; 6];
const ZERO_MAC: Mac = [0; 6];
const ARP: [u8; 2] = [0x08, 0x06];
const IPV6: [u8; 2] = [0x86, 0xdd];
/// The fixed start of an ARP packet: hardware type Ethernet, protocol IPv4, and the lengths of
/// their addresses.
const ARP_KIND: [u8; 6] = [0, 1, 0x08, 0, 6, 4];
/// The position of the ARP operation field within an Ethernet frame, in bytes. The following
/// constants give the positions of other fields.
pub const ARP_OPERATION: Range<usize> = 20..22;
const ARP_TARGET_MAC: Range<usize> = 32..38;
const ADVERTISEMENT_FLAGS: usize = 58;
pub const ARP_SENDER: usize = 28;
pub const ARP_TARGET: usize = 38;
pub const NEXT_HEADER: usize = 20;
const HOP_LIMIT: usize = 21;
pub const ICMPV6_TYPE: usize = 54;
pub const ND_TARGET: usize = 62;
const ND_OPTIONS: usize = 78;
/// The type and length of the neighbour discovery option that carries the sender's MAC.
/// `TARGET_MAC` is the option that carries the target's MAC.
const SOURCE_MAC: [u8; 2] = [1, 1];
const TARGET_MAC: [u8; 2] = [2, 1];
pub const ICMPV6: u8 = 58;
const SOLICITATION: u8 = 135;
pub const ADVERTISEMENT: u8 = 136;
/// The Override flag of a neighbour advertisement, which makes receivers replace the MAC that they
/// have cached.
const OVERRIDE: u8 = 0x20;
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

/// A received ARP or ND message in which a host claims or probes an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NeighbourMessage {
    pub address: IpAddr,
    pub host: Mac,
    /// True if the host is asking whether the address is free, and false if it claims to have the
    /// address.
    pub is_probe: bool,
}

/// Builds a probe that asks which host has the address. The probe has no source IP address, so it
/// changes no host's neighbour cache.
pub fn probe(own: Mac, address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => arp(own, Ipv4Addr::UNSPECIFIED, address),
        IpAddr::V6(address) => solicitation(own, Ipv6Addr::UNSPECIFIED, address),
    }
}

/// Builds a neighbour solicitation, sent to the address's solicited-node multicast group.
pub fn solicitation(own: Mac, source: Ipv6Addr, address: Ipv6Addr) -> Vec<u8> {
    let [.., x, y, z] = address.octets();
    let group = Ipv6Addr::new(
        0xff02,
        0,
        0,
        0,
        0,
        1,
        u16::from(x) | 0xff00,
        u16::from_be_bytes([y, z]),
    );
    let link = (!source.is_unspecified()).then_some(own);
    ipv6(
        own,
        source,
        group,
        &neighbour(SOLICITATION, 0, address, link),
    )
}

/// Builds the unicast ARP reply that tells a probing host that we have the address.
pub fn probe_reply(own: Mac, address: Ipv4Addr, host: Mac) -> Vec<u8> {
    let mut frame = request(own, address, Ipv4Addr::UNSPECIFIED, Some(host));
    frame[ARP_OPERATION].copy_from_slice(&[0, 2]);
    frame[ARP_TARGET_MAC].copy_from_slice(&host);
    frame
}

/// Builds an ordinary ARP request. It is sent to `host`, or broadcast if `host` is `None`.
pub fn request(own: Mac, source: Ipv4Addr, address: Ipv4Addr, host: Option<Mac>) -> Vec<u8> {
    let mut frame = arp(own, source, address);
    frame[..6].copy_from_slice(&host.unwrap_or(BROADCAST_MAC));
    frame
}

/// Builds a gratuitous ARP request or an unsolicited neighbour advertisement, which tells all hosts
/// that we have the address.
pub fn announcement(own: Mac, address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => arp(own, address, address),
        IpAddr::V6(address) => {
            let message = neighbour(ADVERTISEMENT, OVERRIDE, address, Some(own));
            ipv6(own, address, ALL_NODES, &message)
        }
    }
}

/// Builds a gratuitous ARP in the form of a reply, because some hosts ignore the request form.
pub fn gratuitous_reply(own: Mac, address: Ipv4Addr) -> Vec<u8> {
    let mut frame = arp(own, address, address);
    frame[ARP_OPERATION].copy_from_slice(&[0, 2]);
    frame[ARP_TARGET_MAC].copy_from_slice(&own);
    frame
}

/// Returns true if the frame is a neighbour advertisement from a proxy, which leaves the Override
/// flag clear (RFC 4861 §7.2.8). IPv4 needs no such test, because Linux's proxies ignore ARP
/// probes.
pub fn is_from_proxy(frame: &[u8]) -> bool {
    let flags = frame.get(ADVERTISEMENT_FLAGS);
    frame.get(12..14) == Some(&IPV6[..]) && flags.is_some_and(|flags| flags & OVERRIDE == 0)
}

/// Returns the MAC of the host that claims `address` in this frame, or `None` if the frame makes no
/// such claim.
pub fn claimant(frame: &[u8], address: IpAddr) -> Option<Mac> {
    let kind = frame.get(12..14)?;
    let body = frame.get(14..)?;
    match address {
        IpAddr::V4(address) => {
            let is_arp = kind == ARP && body.get(..6)? == ARP_KIND;
            let sender = body.get(8..14)?.try_into().ok()?;
            (is_arp && body.get(14..18)? == address.octets()).then_some(sender)
        }
        IpAddr::V6(address) => {
            let message = body.get(40..)?;
            let is_advertisement = kind == IPV6
                && body.get(6) == Some(&ICMPV6)
                && message.first() == Some(&ADVERTISEMENT);
            let target = message.get(8..24)?;
            // Prefer the MAC in the advertisement's option to the frame's source. A switch that
            // answers from its own table may send the frame with its own MAC.
            let is_named = bytes_at(frame, ND_OPTIONS) == Some(TARGET_MAC);
            let sender = bytes_at(frame, if is_named { ND_OPTIONS + 2 } else { 6 })?;
            (is_advertisement && target == address.octets()).then_some(sender)
        }
    }
}

/// Returns the sender's MAC if the frame is an ARP reply for `address`. We ignore that host's ARP
/// requests: they also contain its address, but do not prove that our request reached it.
pub fn replier(frame: &[u8], address: Ipv4Addr) -> Option<Mac> {
    let is_reply = frame.get(ARP_OPERATION)? == [0, 2];
    claimant(frame, address.into()).filter(|_| is_reply)
}

/// Returns the sender's MAC if the frame is an ARP request or a neighbour solicitation for
/// `address`.
pub fn requester(frame: &[u8], address: IpAddr) -> Option<Mac> {
    let is_request = match address {
        IpAddr::V4(address) => {
            bytes_at(frame, 12)? == ARP
                && frame.get(ARP_OPERATION)? == [0, 1]
                && bytes_at(frame, ARP_TARGET)? == address.octets()
        }
        IpAddr::V6(address) => {
            bytes_at(frame, 12)? == IPV6
                && bytes_at(frame, NEXT_HEADER)? == [ICMPV6]
                && bytes_at(frame, ICMPV6_TYPE)? == [SOLICITATION]
                && bytes_at(frame, ND_TARGET)? == address.octets()
        }
    };
    bytes_at(frame, 6).filter(|_| is_request)
}

/// Parses a frame in which a host claims an address, or sends an ARP probe for one. Returns `None`
/// for any other frame.
///
/// A neighbour advertisement does not count if it comes from a proxy, or if it has passed through a
/// router (RFC 4861 §7.1.2). The reply to an ordinary ARP request does not count either, because a
/// router with proxy ARP sends such replies for addresses that it does not have.
pub fn parse(frame: &[u8]) -> Option<NeighbourMessage> {
    if is_reply_to_ordinary_request(frame) {
        return None;
    }
    let claimed = if bytes_at(frame, 12)? == ARP {
        IpAddr::from(bytes_at::<4>(frame, ARP_SENDER)?)
    } else if is_from_proxy(frame) || frame.get(HOP_LIMIT) != Some(&u8::MAX) {
        return None;
    } else {
        IpAddr::from(bytes_at::<16>(frame, ND_TARGET)?)
    };
    let host = claimant(frame, claimed)?;
    let is_probe = claimed == Ipv4Addr::UNSPECIFIED && frame.get(ARP_OPERATION)? == [0, 1];
    let address = if is_probe {
        IpAddr::from(bytes_at::<4>(frame, ARP_TARGET)?)
    } else {
        claimed
    };
    Some(NeighbourMessage {
        address,
        host,
        is_probe,
    })
}

/// Returns true for a unicast ARP reply that is neither gratuitous nor the answer to a probe.
fn is_reply_to_ordinary_request(frame: &[u8]) -> bool {
    let target = bytes_at::<4>(frame, ARP_TARGET);
    bytes_at(frame, 0) != Some(BROADCAST_MAC)
        && bytes_at(frame, 12) == Some(ARP)
        && bytes_at(frame, ARP_OPERATION.start) == Some([0, 2])
        && target != Some([0; 4])
        && target != bytes_at(frame, ARP_SENDER)
}

fn bytes_at<const N: usize>(frame: &[u8], place: usize) -> Option<[u8; N]> {
    frame.get(place..)?.first_chunk().copied()
}

fn arp(own: Mac, sender: Ipv4Addr, target: Ipv4Addr) -> Vec<u8> {
    let request = [0, 1];
    [
        &BROADCAST_MAC[..],
        &own,
        &ARP,
        &ARP_KIND,
        &request,
        &own,
        &sender.octets(),
        &ZERO_MAC,
        &target.octets(),
    ]
    .concat()
}

/// Builds the ICMPv6 part of a neighbour solicitation or advertisement, with the checksum left at
/// zero.
fn neighbour(kind: u8, flags: u8, target: Ipv6Addr, link: Option<Mac>) -> Vec<u8> {
    let mut message = vec![kind, 0, 0, 0, flags, 0, 0, 0];
    message.extend(target.octets());
    if let Some(link) = link {
        message.extend(if kind == SOLICITATION {
            SOURCE_MAC
        } else {
            TARGET_MAC
        });
        message.extend(link);
    }
    message
}

fn ipv6(own: Mac, source: Ipv6Addr, group: Ipv6Addr, message: &[u8]) -> Vec<u8> {
    let [.., a, b, c, d] = group.octets();
    // The message is 24 or 32 bytes long, so its length always fits in a `u8`.
    let length = u8::try_from(message.len()).unwrap_or(u8::MAX);
    let mut message = message.to_vec();
    let hop_limit = 255;
    let pseudo = [
        &source.octets()[..],
        &group.octets(),
        &[0, 0, 0, length, 0, 0, 0, ICMPV6],
    ]
    .concat();
    let checksum = checksum(&[&pseudo[..], &message].concat());
    message[2..4].copy_from_slice(&checksum.to_be_bytes());
    [
        &[0x33, 0x33, a, b, c, d][..],
        &own,
        &IPV6,
        &[0x60, 0, 0, 0, 0, length, ICMPV6, hop_limit],
        &source.octets(),
        &group.octets(),
        &message,
    ]
    .concat()
}

/// Computes the Internet checksum (RFC 1071) of an even number of bytes.
fn checksum(bytes: &[u8]) -> u16 {
    let words = bytes
        .chunks_exact(2)
        .map(|pair| u32::from(u16::from_be_bytes([pair[0], pair[1]])));
    let sum: u32 = words.sum();
    let folded = (sum & 0xffff) + (sum >> 16);
    let folded = (folded & 0xffff) + (folded >> 16);
    // After the carry is folded in twice, the sum always fits in 16 bits.
    !u16::try_from(folded).unwrap_or(u16::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: [u8; 6] = [2, 0, 0, 0, 0, 7];

    fn address(text: &str) -> IpAddr {
        text.parse().expect("an address")
    }

    /// Promise: an ARP probe has no sender's address, so that it changes nobody's memory (RFC 5227 §2.1.1), byte by byte.
    #[test]
    fn an_arp_probe_claims_nothing() {
        let expected = [
            0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 2, 0, 0, 0, 0, 7, 8, 6, // everybody, own, ARP
            0, 1, 8, 0, 6, 4, 0, 1, // Ethernet, IPv4, request
            2, 0, 0, 0, 0, 7, 0, 0, 0, 0, // own, no address
            0, 0, 0, 0, 0, 0, 198, 51, 100, 9, // nobody, the address
        ];
        assert_eq!(probe(OWN, address("198.51.100.9")), expected);
        assert_eq!(claimant(&expected, address("198.51.100.9")), None);
    }

    /// Promise: an announcement says who has the address, for both families, and nothing of any other.
    #[test]
    fn an_announcement_claims_its_address() {
        for (own, other) in [("198.51.100.9", "198.51.100.8"), ("fd00::9", "fd00::8")] {
            let frame = announcement(OWN, address(own));
            assert_eq!(claimant(&frame, address(own)), Some(OWN));
            assert_eq!(claimant(&frame, address(other)), None);
            for length in 0..frame.len().min(32) {
                assert_eq!(
                    claimant(&frame[..length], address(own)),
                    None,
                    "{length} bytes"
                );
            }
        }
    }

    /// Promise: a peer's own probe does not count as its answer. Control: its reply does.
    #[test]
    fn a_request_is_no_reply() {
        let own = Ipv4Addr::new(198, 51, 100, 9);
        let asked = request(OWN, own, Ipv4Addr::new(198, 51, 100, 8), None);
        assert_eq!(replier(&asked, own), None);
        let replied = probe_reply(OWN, own, [2, 0, 0, 0, 0, 8]);
        assert_eq!(replier(&replied, own), Some(OWN));
    }

    /// Promise: a proxy's reply to an ordinary ARP request is no claim of the address. Control: the
    /// reply to a probe and a gratuitous reply are claims.
    #[test]
    fn a_proxys_reply_is_no_claim() {
        let shared = Ipv4Addr::new(198, 51, 100, 9);
        let node = [2, 0, 0, 0, 0, 8];
        let mut reply = request(OWN, shared, Ipv4Addr::new(198, 51, 100, 8), Some(node));
        reply[ARP_OPERATION].copy_from_slice(&[0, 2]);
        assert_eq!(parse(&reply), None);
        assert!(parse(&probe_reply(OWN, shared, node)).is_some());
        assert!(parse(&gratuitous_reply(OWN, shared)).is_some());
    }

    /// Promise: the checksum over message and pseudo header comes out as a receiver checks it: all ones.
    #[test]
    fn neighbour_messages_have_their_checksum() {
        for frame in [
            probe(OWN, address("fd00::1:9")),
            announcement(OWN, address("fd00::1:9")),
        ] {
            let (header, message) = frame[14..].split_at(40);
            assert_eq!(usize::from(header[5]), message.len());
            let pseudo = [&header[8..], &[0, 0, 0, header[5], 0, 0, 0, 58], message].concat();
            assert_eq!(checksum(&pseudo), 0);
            assert_eq!(message[0] == ADVERTISEMENT, header[8] != 0);
        }
    }
}
