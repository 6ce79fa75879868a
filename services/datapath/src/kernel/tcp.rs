//! Inspects and resets individual TCP connections in the calling thread's network namespace.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::time::Duration;

use netlink_packet_core::NLM_F_ACK;
use netlink_sys::protocols::NETLINK_SOCK_DIAG;
use rustix::io::Errno;
use rustix::net::{
    AddressFamily, SendFlags, SocketFlags, SocketType, ipproto, sendto, socket_with,
};

use super::netlink::{self, HEADER_BYTES, Socket, find};
use super::octets;

// Constants from `linux/sock_diag.h` and `linux/inet_diag.h`.
const GET: u16 = 20;
const INFO: u16 = 2;
/// The size of `struct inet_diag_msg`.
const MESSAGE_BYTES: usize = 72;
const TCP: u8 = 6;
/// The TCP states in which the peer has sent its FIN: `TCP_CLOSE_WAIT`, `TCP_LAST_ACK` and
/// `TCP_CLOSING`.
const CLOSED_BY_PEER: [u8; 3] = [8, 9, 11];

/// The two endpoints of a TCP connection. Both have the IP family of the packets on the wire, even
/// for an IPv6 socket that carries IPv4.
#[derive(Clone, Copy, Debug)]
pub struct Ends {
    pub local: SocketAddr,
    pub peer: SocketAddr,
}

/// The current state of a TCP connection, as the kernel reports it.
#[derive(Clone, Copy, Debug, Default)]
pub struct TcpStatus {
    pub is_closed_by_peer: bool,
    pub has_unread_data: bool,
    /// True if a retransmission, a keepalive or a window probe is still unanswered.
    pub is_retrying: bool,
    pub peer_silent_for: Duration,
    /// The number of bytes received, counting a FIN as one. It wraps around like a TCP sequence
    /// number.
    pub received_bytes: u32,
}

pub struct Inspector(Socket);

impl Inspector {
    pub fn open() -> io::Result<Self> {
        Socket::open(NETLINK_SOCK_DIAG).map(Self)
    }

    /// Returns the state of the TCP connection between `ends`. Returns `None` if that connection no
    /// longer exists, or no longer belongs to the socket with this `cookie`.
    pub fn progress(&mut self, ends: Ends, cookie: u64) -> io::Result<Option<TcpStatus>> {
        // Build a `struct inet_diag_req_v2` that asks for the socket's `tcp_info`.
        let mut body = vec![ends.family().as_raw() as u8, TCP, 1 << (INFO - 1), 0];
        body.extend(u32::MAX.to_ne_bytes());
        body.extend(ends.local.port().to_be_bytes());
        body.extend(ends.peer.port().to_be_bytes());
        for end in [ends.local, ends.peer] {
            body.extend(octets(end.ip()).into_iter().chain([0; 12]).take(16));
        }
        let link_and_cookie = [0, cookie as u32, (cookie >> 32) as u32];
        body.extend(link_and_cookie.map(u32::to_ne_bytes).as_flattened());
        let request = netlink::request(GET, NLM_F_ACK, &body);
        match self.0.exchange(&request, read_progress) {
            Ok(mut found) => Ok(found.pop()),
            Err(error) => match Errno::from_io_error(&error) {
                Some(Errno::NOENT | Errno::STALE) => Ok(None),
                _ => Err(error),
            },
        }
    }
}

/// Decodes a connection's state from a reply that contains `struct inet_diag_msg` and
/// `struct tcp_info`.
fn read_progress(message: &[u8]) -> Option<TcpStatus> {
    let (head, attributes) = message
        .get(HEADER_BYTES..)?
        .split_at_checked(MESSAGE_BYTES)?;
    let info = find(attributes, &[INFO])?;
    let number =
        |bytes: &[u8], at: usize| Some(u32::from_ne_bytes(*bytes.get(at..)?.first_chunk()?));
    let [state, _, retransmits, probes] = *info.first_chunk()?;
    let last_data_ms = number(info, 52)?;
    let last_ack_ms = number(info, 56)?;
    Some(TcpStatus {
        is_closed_by_peer: CLOSED_BY_PEER.contains(&state),
        has_unread_data: number(head, 56)? > 0,
        is_retrying: retransmits > 0 || probes > 0,
        peer_silent_for: Duration::from_millis(last_data_ms.min(last_ack_ms).into()),
        received_bytes: u64::from_ne_bytes(*info.get(128..)?.first_chunk()?) as u32,
    })
}

impl Ends {
    fn family(self) -> AddressFamily {
        match self.peer {
            SocketAddr::V4(_) => AddressFamily::INET,
            SocketAddr::V6(_) => AddressFamily::INET6,
        }
    }

    pub fn raw_socket(self) -> io::Result<OwnedFd> {
        Ok(socket_with(
            self.family(),
            SocketType::RAW,
            SocketFlags::CLOEXEC,
            Some(ipproto::RAW),
        )?)
    }

    /// Resets the connection by sending the local socket an RST over the loopback interface, as if
    /// it came from the peer. The kernel ignores the RST unless `sequence` is exactly the next
    /// expected sequence number.
    pub fn reset(self, raw_socket: &OwnedFd, sequence: u32) -> io::Result<()> {
        let to = SocketAddr::new(self.local.ip(), 0);
        sendto(
            raw_socket,
            &self.reset_packet(sequence),
            SendFlags::DONTWAIT,
            &to,
        )?;
        Ok(())
    }

    fn reset_packet(self, sequence: u32) -> Vec<u8> {
        const SEGMENT_BYTES: u8 = 20;
        const RST: u8 = 4;
        const HOPS: u8 = 64;
        let addresses = [octets(self.peer.ip()), octets(self.local.ip())].concat();
        let mut segment = [0; SEGMENT_BYTES as usize];
        segment[0..2].copy_from_slice(&self.peer.port().to_be_bytes());
        segment[2..4].copy_from_slice(&self.local.port().to_be_bytes());
        segment[4..8].copy_from_slice(&sequence.to_be_bytes());
        segment[12] = (SEGMENT_BYTES / 4) << 4;
        segment[13] = RST;
        let sum = checksum(&[&addresses[..], &[0, TCP, 0, SEGMENT_BYTES], &segment].concat());
        segment[16..18].copy_from_slice(&sum.to_be_bytes());
        let header: &[u8] = match self.peer.ip() {
            // The IPv4 header leaves the length and the checksum at zero, because the kernel fills
            // them in.
            IpAddr::V4(_) => &[0x45, 0, 0, 0, 0, 0, 0, 0, HOPS, TCP, 0, 0],
            IpAddr::V6(_) => &[0x60, 0, 0, 0, 0, SEGMENT_BYTES, TCP, HOPS],
        };
        [header, &addresses, &segment].concat()
    }
}

/// Computes the Internet checksum (RFC 1071). `bytes` must have an even length.
pub fn checksum(bytes: &[u8]) -> u16 {
    !bytes.as_chunks().0.iter().fold(0u16, |sum, word| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes(*word));
        sum + u16::from(carry)
    })
}
