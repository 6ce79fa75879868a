//! A netlink socket. The kernel handles a request while it is sent, so nothing here is asynchronous.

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

/// The kernel fills at most 32 KiB of a dump at a time.
const BUFFER_BYTES: usize = 32 * 1024;
pub const HEADER_BYTES: usize = 16;
/// A dump that is interrupted more often than this fails.
const DUMP_TRIES: usize = 10;
/// NLA_F_NESTED
const NESTED: u16 = 0x8000;
/// An attribute's type without its two flags.
const TYPE_MASK: u16 = 0x3fff;

/// It stays in the network namespace of the thread that opened it.
#[derive(Debug)]
pub struct Socket {
    socket: RawSocket,
    buffer: Vec<u8>,
}

/// Encoded attributes, for netfilter. Its numbers are big-endian.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attributes(pub Vec<u8>);

impl Socket {
    pub fn open(protocol: isize) -> io::Result<Self> {
        let socket = RawSocket::new(protocol)?;
        // Without strict checking the kernel ignores a dump's filter, as it does before Linux 4.20. Callers filter again.
        drop(socket.set_netlink_get_strict_chk(true));
        socket.set_cap_ack(true)?;
        Ok(Self {
            socket,
            buffer: vec![0; BUFFER_BYTES],
        })
    }

    /// Sends a dump request or one with NLM_F_ACK, and returns what `read` makes of the answers. `read` gets whole messages.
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

    /// Only the first part of a dump. It takes the socket, because the rest stays unread.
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

    /// Sends several requests without NLM_F_ACK, and returns the first error.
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
                // There were more errors than the socket holds. The first ones are still there.
                Err(Errno::NOBUFS) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// False if the kernel's state changed during the dump, which may then lack entries.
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

/// None unless the message ends an answer.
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

/// Puts the netlink header before the body.
pub fn request(kind: u16, flags: u16, body: &[u8]) -> Vec<u8> {
    let length = ((HEADER_BYTES + body.len()) as u32).to_ne_bytes();
    let flags = (flags | netlink_packet_core::NLM_F_REQUEST).to_ne_bytes();
    [&length[..], &kind.to_ne_bytes(), &flags, &[0; 8], body].concat()
}

/// A request to netfilter: both headers, then the attributes.
pub fn netfilter_message(kind: u16, flags: u16, (family, id): (u8, u16), body: &[u8]) -> Vec<u8> {
    let body = [&[family, 0], &id.to_be_bytes(), body].concat();
    request(kind, flags, &body)
}

/// The address family and the attributes of an answer from netfilter.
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

/// The value of a nested attribute, by the types that lead to it.
pub fn find<'a>(bytes: &'a [u8], path: &[u16]) -> Option<&'a [u8]> {
    path.iter().try_fold(bytes, |bytes, wanted| {
        attributes(bytes).find_map(|(kind, value)| (kind == *wanted).then_some(value))
    })
}

/// The same for a string.
pub fn find_text<'a>(bytes: &'a [u8], path: &[u16]) -> Option<&'a str> {
    Some(
        str::from_utf8(find(bytes, path)?)
            .ok()?
            .trim_end_matches('\0'),
    )
}

/// The same for one of netfilter's numbers.
pub fn find_number(bytes: &[u8], path: &[u16]) -> Option<u32> {
    Some(u32::from_be_bytes(*find(bytes, path)?.first_chunk()?))
}

impl Attributes {
    pub fn new() -> Self {
        Self::default()
    }

    /// Callers keep values below 64 KiB, the most that an attribute holds.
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
