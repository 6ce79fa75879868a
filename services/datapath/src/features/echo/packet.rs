//! Builds ICMP echo requests, including their IP header (RFC 792, RFC 4443 §4.1). This module does
//! no I/O.

use std::net::IpAddr;

use crate::kernel::octets;
use crate::kernel::tcp::checksum;

/// The length of the ICMP message: 8 bytes of header, 8 bytes of token and 2 bytes of sequence
/// number.
const MESSAGE_BYTES: u8 = 18;
/// The packet's TTL (IPv4) or hop limit (IPv6).
const HOPS: u8 = 64;

/// The IP protocol number and the echo message types of either ICMP or ICMPv6.
pub struct Icmp {
    pub protocol: u8,
    pub request: u8,
    pub reply: u8,
}

impl Icmp {
    pub fn for_family(is_ipv6: bool) -> Self {
        if is_ipv6 {
            Self {
                protocol: 58,
                request: 128,
                reply: 129,
            }
        } else {
            Self {
                protocol: 1,
                request: 8,
                reply: 0,
            }
        }
    }
}

/// Builds the complete IP packet of an echo request. The payload is `token` followed by `sequence`.
pub fn request(from: IpAddr, to: IpAddr, sequence: u16, token: [u8; 8]) -> Vec<u8> {
    let icmp = Icmp::for_family(from.is_ipv6());
    let addresses = [octets(from), octets(to)].concat();
    let sequence = sequence.to_be_bytes();
    let identifier = &token[..2];
    let mut message = [
        &[icmp.request, 0, 0, 0],
        identifier,
        &sequence,
        &token,
        &sequence,
    ]
    .concat();
    let sum = if from.is_ipv6() {
        checksum(
            &[
                &addresses[..],
                &[0, MESSAGE_BYTES, 0, icmp.protocol],
                &message,
            ]
            .concat(),
        )
    } else {
        checksum(&message)
    };
    message[2..4].copy_from_slice(&sum.to_be_bytes());
    let header: &[u8] = if from.is_ipv6() {
        &[0x60, 0, 0, 0, 0, MESSAGE_BYTES, icmp.protocol, HOPS]
    } else {
        // The IPv4 header leaves the length, the ID and the checksum at zero, because the kernel
        // fills them in.
        &[0x45, 0, 0, 0, 0, 0, 0, 0, HOPS, icmp.protocol, 0, 0]
    };
    [header, &addresses, &message].concat()
}
