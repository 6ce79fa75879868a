//! rtnetlink, in one network namespace. The kernel handles a request while it is sent, so nothing here is asynchronous.

mod item;
mod link;
mod message;

pub use item::{Item, MAIN, MARK, Selector, setting};
pub use link::{Link, Stacked};

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::thread;

use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use netlink_packet_route::RouteNetlinkMessage as Message;
use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, recv, send, socket_with,
};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::error::{During, Error};

/// The kernel fills at most 32 KiB of a dump at a time.
const BUFFER_BYTES: usize = 32 * 1024;

/// A socket in the namespace of the thread that opened it.
#[derive(Debug)]
pub struct Kernel {
    socket: OwnedFd,
    buffer: Vec<u8>,
}

/// An open network namespace.
#[derive(Debug)]
pub struct Namespace {
    file: File,
    pub inode: u64,
}

impl Kernel {
    pub fn open() -> Result<Self, Error> {
        let socket = socket_with(
            AddressFamily::NETLINK,
            SocketType::RAW,
            SocketFlags::CLOEXEC,
            None,
        );
        Ok(Self {
            socket: socket.during("open a netlink socket")?,
            buffer: vec![0; BUFFER_BYTES],
        })
    }

    fn ask(&mut self, message: Message, flags: u16) -> io::Result<Vec<Message>> {
        self.exchange(message, flags | NLM_F_ACK)
    }

    fn dump(&mut self, message: Message) -> Result<Vec<Message>, Error> {
        self.exchange(message, NLM_F_DUMP)
            .during("list the kernel's network state")
    }

    fn exchange(&mut self, message: Message, flags: u16) -> io::Result<Vec<Message>> {
        let mut request = NetlinkMessage::from(message);
        request.header.flags = NLM_F_REQUEST | flags;
        request.finalize();
        let mut bytes = vec![0; request.buffer_len()];
        request.serialize(&mut bytes);
        send(&self.socket, &bytes, SendFlags::empty())?;
        let mut answers = Vec::new();
        loop {
            let (length, _) = rustix::io::retry_on_intr(|| {
                recv(&self.socket, &mut self.buffer[..], RecvFlags::empty())
            })?;
            if read(&self.buffer[..length], &mut answers)? {
                return Ok(answers);
            }
        }
    }
}

/// Reads one datagram; true if it ends the answer.
fn read(mut bytes: &[u8], answers: &mut Vec<Message>) -> io::Result<bool> {
    while let Some(length) = bytes.first_chunk::<4>() {
        let length = (u32::from_ne_bytes(*length) as usize).next_multiple_of(4);
        let (one, rest) = bytes.split_at(length.clamp(4, bytes.len()));
        match NetlinkMessage::<Message>::deserialize(one).map(|message| message.payload) {
            Ok(NetlinkPayload::InnerMessage(message)) => answers.push(message),
            Ok(NetlinkPayload::Error(error)) if error.code.is_some() => return Err(error.to_io()),
            Ok(NetlinkPayload::Error(_) | NetlinkPayload::Done(_)) => return Ok(true),
            Ok(_) => {}
            // Somebody else's exotic link must not keep pods from starting.
            Err(reason) => tracing::debug!(%reason, "a netlink message is not understood"),
        }
        bytes = rest;
    }
    Ok(false)
}

impl Namespace {
    pub fn at(path: &str) -> io::Result<Self> {
        let file = File::open(path)?;
        let inode = file.metadata()?.ino();
        Ok(Self { file, inode })
    }

    pub fn current() -> Result<Self, Error> {
        Self::at("/proc/thread-self/ns/net").during("open the node's network namespace")
    }

    /// Runs `work` on a thread that ends with it, so no other code is ever in a pod's namespace by mistake.
    pub fn inside<T: Send>(
        &self,
        work: impl FnOnce(&mut Kernel) -> Result<T, Error> + Send,
    ) -> Result<T, Error> {
        let enter = || {
            move_into_link_name_space(self.file.as_fd(), Some(LinkNameSpaceType::Network))
                .during("enter the pod's network namespace")?;
            work(&mut Kernel::open()?)
        };
        let outcome = thread::scope(|scope| scope.spawn(enter).join());
        outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}
