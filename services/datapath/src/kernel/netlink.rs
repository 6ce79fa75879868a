//! A netlink socket, and helpers that encode and decode netlink attributes. The kernel processes a
//! request during the `send` call, so nothing here needs to be asynchronous.

use std::io;

use netlink_packet_core::{NLM_F_DUMP_INTR, NLMSG_DONE, NLMSG_ERROR};
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags};
#[cfg(not(test))]
use {
    netlink_sys::Socket as RawSocket,
    rustix::net::{recv, send, sockopt::set_socket_send_buffer_size_force},
};

#[cfg(test)]
use super::tests::fake::{RawSocket, recv, send, set_socket_send_buffer_size_force};

/// The size of the receive buffer. The kernel returns at most 32 KiB of a dump at a time.
const BUFFER_BYTES: usize = 32 * 1024;
/// The size of a netlink message header.
pub const HEADER_BYTES: usize = 16;
/// The position of the sequence number in a netlink message header.
pub const SEQUENCE: std::ops::Range<usize> = 8..12;
/// The number of times to try a dump that keeps being interrupted by concurrent changes. After
/// that, the dump fails.
const DUMP_TRIES: usize = 10;
/// The attribute flag `NLA_F_NESTED`.
const NESTED: u16 = 0x8000;
/// The mask that removes the two flag bits from an attribute's type.
const TYPE_MASK: u16 = 0x3fff;

/// A netlink socket. It always operates on the network namespace of the thread that opened it.
#[derive(Debug)]
pub struct Socket {
    socket: RawSocket,
    buffer: Vec<u8>,
}

/// A buffer of encoded netlink attributes for netfilter. Numeric values are big-endian, as
/// netfilter requires.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attributes(pub Vec<u8>);

impl Socket {
    pub fn open(protocol: isize) -> io::Result<Self> {
        let socket = RawSocket::new(protocol)?;
        // Enable strict checking, without which the kernel ignores a dump's filter. Kernels before
        // 4.20 do not support it, so callers also filter the results themselves.
        drop(socket.set_netlink_get_strict_chk(true));
        socket.set_cap_ack(true)?;
        Ok(Self {
            socket,
            buffer: vec![0; BUFFER_BYTES],
        })
    }

    /// Sends a request, calls `read` with each complete reply message, and returns the values that
    /// it produces. The request must be a dump or have the flag `NLM_F_ACK`.
    pub fn exchange<T>(
        &mut self,
        request: &[u8],
        mut read: impl FnMut(&[u8]) -> Option<T>,
    ) -> io::Result<Vec<T>> {
        for _ in 0..DUMP_TRIES {
            let mut answers = Vec::new();
            send(&self.socket, request, SendFlags::empty())?;
            if self.receive(&mut |message| answers.extend(read(message)))? {
                return Ok(answers);
            }
        }
        Err(io::Error::other(
            "the kernel's network configuration changed during every attempt to read it over netlink; try again",
        ))
    }

    /// Sends a dump request, and reads only the first datagram of the reply. This consumes the
    /// socket, because the rest of the dump is left unread.
    pub fn first_part<T>(
        mut self,
        request: &[u8],
        read: impl FnMut(&[u8]) -> Option<T>,
    ) -> io::Result<Vec<T>> {
        send(&self.socket, request, SendFlags::empty())?;
        let part = self.datagram(RecvFlags::empty())?;
        let answers = messages(part).take_while(|message| outcome(message).is_none());
        Ok(answers.filter_map(read).collect())
    }

    /// Sends several requests at once, and returns the first error. The requests must not have the
    /// flag `NLM_F_ACK`.
    pub fn send_batch(&mut self, batch: &[u8]) -> io::Result<()> {
        if batch.len() > BUFFER_BYTES {
            set_socket_send_buffer_size_force(&self.socket, batch.len())?;
        }
        send(&self.socket, batch, SendFlags::empty())?;
        let mut first = Ok(());
        loop {
            match self.datagram(RecvFlags::DONTWAIT) {
                Ok(answers) => first = first.and(messages(answers).filter_map(outcome).collect()),
                Err(Errno::AGAIN) => return first,
                // There were more error replies than fit into the socket's buffer. Keep reading,
                // because the first ones are still queued.
                Err(Errno::NOBUFS) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Reads a complete reply, and calls `each` for every message. Returns false if the kernel's
    /// state changed during a dump, in which case entries may be missing.
    fn receive(&mut self, each: &mut dyn FnMut(&[u8])) -> io::Result<bool> {
        let mut is_consistent = true;
        loop {
            for message in messages(self.datagram(RecvFlags::empty())?) {
                is_consistent &= number(message, 6) & NLM_F_DUMP_INTR == 0;
                match outcome(message) {
                    Some(outcome) => return outcome.map(|()| is_consistent),
                    None => each(message),
                }
            }
        }
    }

    fn datagram(&mut self, flags: RecvFlags) -> Result<&[u8], Errno> {
        let (length, _) =
            rustix::io::retry_on_intr(|| recv(&self.socket, &mut self.buffer[..], flags))?;
        Ok(&self.buffer[..length])
    }
}

fn number(bytes: &[u8], at: usize) -> u16 {
    u16::from_ne_bytes([bytes[at], bytes[at + 1]])
}

pub fn messages(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = u32::from_ne_bytes(*bytes.first_chunk()?) as usize;
        let message = bytes.get(..length.max(HEADER_BYTES))?;
        bytes = &bytes[message.len().next_multiple_of(4).min(bytes.len())..];
        Some(message)
    })
}

/// Returns the result of a request if `message` is the last one of its reply, and `None` otherwise.
fn outcome(message: &[u8]) -> Option<io::Result<()>> {
    if ![NLMSG_DONE, NLMSG_ERROR].contains(&number(message, 4)) {
        return None;
    }
    let code = message[HEADER_BYTES..].first_chunk();
    Some(match code.map_or(0, |code| i32::from_ne_bytes(*code)) {
        code @ ..0 => Err(io::Error::from_raw_os_error(code.saturating_neg())),
        _ => Ok(()),
    })
}

/// Builds a netlink request by putting the netlink header in front of `body`.
pub fn request(kind: u16, flags: u16, body: &[u8]) -> Vec<u8> {
    let length = ((HEADER_BYTES + body.len()) as u32).to_ne_bytes();
    let flags = (flags | netlink_packet_core::NLM_F_REQUEST).to_ne_bytes();
    [&length[..], &kind.to_ne_bytes(), &flags, &[0; 8], body].concat()
}

/// Builds a netfilter request, which consists of the netlink header, the netfilter header and the
/// attributes in `body`.
pub fn netfilter_message(kind: u16, flags: u16, family: u8, id: u16, body: &[u8]) -> Vec<u8> {
    let body = [&[family, 0], &id.to_be_bytes(), body].concat();
    request(kind, flags, &body)
}

/// Returns the address family and the attributes of a netfilter reply message.
pub fn netfilter_body(message: &[u8]) -> Option<(u8, &[u8])> {
    Some((
        *message.get(HEADER_BYTES)?,
        message.get(HEADER_BYTES + 4..)?,
    ))
}

pub fn attributes(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let header = bytes.get(..4)?;
        let length = usize::from(number(header, 0));
        let value = bytes.get(4..length)?;
        bytes = &bytes[length.next_multiple_of(4).min(bytes.len())..];
        Some((number(header, 2) & TYPE_MASK, value))
    })
}

/// Returns the value of a nested attribute. `path` lists the attribute types from the outermost to
/// the innermost.
pub fn find<'a>(bytes: &'a [u8], path: &[u16]) -> Option<&'a [u8]> {
    path.iter().try_fold(bytes, |bytes, wanted| {
        attributes(bytes).find_map(|(kind, value)| (kind == *wanted).then_some(value))
    })
}

/// Returns the value of the nested attribute at `path` as a string.
pub fn find_text<'a>(bytes: &'a [u8], path: &[u16]) -> Option<&'a str> {
    Some(
        str::from_utf8(find(bytes, path)?)
            .ok()?
            .trim_end_matches('\0'),
    )
}

/// Returns the value of the nested attribute at `path` as a big-endian 32-bit number.
pub fn find_number(bytes: &[u8], path: &[u16]) -> Option<u32> {
    Some(u32::from_be_bytes(*find(bytes, path)?.first_chunk()?))
}

impl Attributes {
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends an attribute. `value` must be smaller than 64 KiB, which is the maximum size of an
    /// attribute.
    pub fn bytes(mut self, kind: u16, value: &[u8]) -> Self {
        debug_assert!(value.len() < usize::from(u16::MAX) - 4);
        self.0.extend((value.len() as u16 + 4).to_ne_bytes());
        self.0.extend(kind.to_ne_bytes());
        self.0.extend(value);
        self.0.resize(self.0.len().next_multiple_of(4), 0);
        self
    }

    pub fn number(self, kind: u16, value: u32) -> Self {
        self.bytes(kind, &value.to_be_bytes())
    }

    pub fn text(self, kind: u16, value: &str) -> Self {
        self.bytes(kind, &[value.as_bytes(), &[0]].concat())
    }

    pub fn nested(self, kind: u16, inner: Self) -> Self {
        self.bytes(kind | NESTED, &inner.0)
    }
}
