//! A third host on the link that asks who has an address, all the time, and remembers every answer. It shares no code with the agent.

use std::io::IoSliceMut;
use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use berth_testkit::namespace::Namespace;
use nix::errno::Errno;
use nix::ifaddrs::getifaddrs;
use nix::sys::socket::{
    AddressFamily, ControlMessageOwned, LinkAddr, MsgFlags, SockFlag, SockProtocol, SockType, bind,
    recvmsg, send, setsockopt, socket, sockopt,
};
use nix::sys::time::{TimeSpec, TimeVal, TimeValLike};
use parking_lot::{Mutex, MutexGuard};

use crate::admin::until;
use crate::voices::{Mac, Voice};

/// Between two questions.
const EVERY: Duration = Duration::from_millis(10);
/// An answer comes within a millisecond; so many more questions are enough to have heard whoever speaks.
const ENOUGH: u64 = 20;
/// Longer than any frame that matters; the rest is cut off.
const FRAME_BYTES: usize = 64;

/// Asks from its beginning to its end.
#[derive(Debug)]
pub struct Witness {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Shared {
    voices: Mutex<Vec<Voice>>,
    asked: AtomicU64,
    is_over: AtomicBool,
}

/// The interface of the host.
struct Ear {
    socket: OwnedFd,
    question: Vec<u8>,
    address: Ipv4Addr,
}

// === impl Witness ===

impl Witness {
    /// On this host, whose interface is "eth0".
    pub fn of(host: &Namespace, address: &str) -> Self {
        let address = address.parse().expect("an IPv4 address");
        let ear = host.inside(|| Ear::new(address));
        let shared = Arc::<Shared>::default();
        let told = Arc::clone(&shared);
        // The socket is in the host's namespace, wherever the thread is.
        let thread = thread::spawn(move || ear.listen(&told));
        Self {
            shared,
            thread: Some(thread),
        }
    }

    /// Everything that it has heard, in order.
    pub fn voices(&self) -> Vec<Voice> {
        self.shared.voices().clone()
    }

    /// Asks for a while more: then it has heard everybody who speaks now.
    pub fn listen(&self) {
        let enough = self.shared.asked.load(Ordering::Relaxed) + ENOUGH;
        until("the third host has asked again", || {
            self.shared.asked.load(Ordering::Relaxed) >= enough
        });
    }

    /// Until this interface answers a question that was put after now.
    pub fn hears(&self, mac: &str) {
        let before = self.shared.voices().len();
        until("the third host hears the pod", || {
            let voices = self.shared.voices();
            voices[before..].iter().any(|voice| voice.mac == mac)
        });
    }
}

impl Drop for Witness {
    fn drop(&mut self) {
        self.shared.is_over.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            eprintln!("the third host had stopped listening");
        }
    }
}

// === impl Shared ===

impl Shared {
    fn voices(&self) -> MutexGuard<'_, Vec<Voice>> {
        self.voices.lock()
    }
}

// === impl Ear ===

impl Ear {
    fn new(address: Ipv4Addr) -> Self {
        let found: Vec<_> = getifaddrs().expect("interfaces").collect();
        let mut own = found.iter().filter(|found| found.interface_name == "eth0");
        let link = own.find_map(|found| found.address?.as_link_addr().copied());
        let link: LinkAddr = link.expect("eth0 is an Ethernet interface");
        let near = |found: &Ipv4Addr| found.octets()[..3] == address.octets()[..3];
        let mut addresses = found.iter().filter_map(|found| {
            let socket = found.address?;
            Some(socket.as_sockaddr_in()?.ip())
        });
        let host = addresses.find(near).expect("it is in the pods' network");
        let socket = socket(
            AddressFamily::Packet,
            SockType::Raw,
            SockFlag::SOCK_CLOEXEC,
            SockProtocol::EthAll,
        );
        let socket = socket.expect("root may listen");
        bind(socket.as_raw_fd(), &link).expect("the interface is there");
        // The kernel's time, so that a busy machine makes no voice later than it was.
        setsockopt(&socket, sockopt::ReceiveTimestampns, &true).expect("Linux has it");
        Self {
            socket,
            question: question(link.addr().expect("an address"), host, address),
            address,
        }
    }

    fn listen(&self, shared: &Shared) {
        while !shared.is_over.load(Ordering::Relaxed) {
            let until = Instant::now() + EVERY;
            match send(self.socket.as_raw_fd(), &self.question, MsgFlags::empty()) {
                // A fence has dropped it.
                Ok(_) | Err(Errno::ENOBUFS) => {}
                Err(error) => panic!("the link is gone: {error}"),
            }
            while let Some(voice) = self.next(until) {
                shared.voices().extend(voice);
            }
            shared.asked.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// The next frame, if it is one of the address; None = time is up.
    fn next(&self, until: Instant) -> Option<Option<Voice>> {
        let left = until.saturating_duration_since(Instant::now());
        let microseconds = i64::try_from(left.as_micros())
            .ok()
            .filter(|left| *left > 0)?;
        let patience = TimeVal::microseconds(microseconds);
        setsockopt(&self.socket, sockopt::ReceiveTimeout, &patience).expect("any socket has one");
        let mut frame = [0; FRAME_BYTES];
        let mut parts = [IoSliceMut::new(&mut frame)];
        let mut control = nix::cmsg_space!(TimeSpec);
        let socket = self.socket.as_raw_fd();
        let received = recvmsg::<()>(socket, &mut parts, Some(&mut control), MsgFlags::empty());
        let message = match received {
            Ok(message) => message,
            Err(Errno::EAGAIN | Errno::EINTR) => return Some(None),
            Err(error) => panic!("the link is gone: {error}"),
        };
        let mut messages = message.cmsgs().expect("there is room for it");
        let at_ms = messages.find_map(|message| match message {
            ControlMessageOwned::ScmTimestampns(at) => u64::try_from(at.num_milliseconds()).ok(),
            _ => None,
        });
        let mac = speaker(&frame, self.address);
        Some(at_ms.zip(mac).map(|(at_ms, mac)| Voice { at_ms, mac }))
    }
}

/// "Who has this address? Tell me." (RFC 826)
fn question(own: [u8; 6], host: Ipv4Addr, address: Ipv4Addr) -> Vec<u8> {
    let ethernet: [&[u8]; 3] = [&[0xff; 6], &own, &[0x08, 0x06]];
    let kinds = [0, 1, 0x08, 0, 6, 4, 0, 1];
    let arp: [&[u8]; 5] = [&kinds, &own, &host.octets(), &[0; 6], &address.octets()];
    [ethernet.concat(), arp.concat()].concat()
}

/// Who has sent this frame, if it is from that address: in ARP, asked or not, or in IP.
fn speaker(frame: &[u8; FRAME_BYTES], address: Ipv4Addr) -> Option<Mac> {
    let sender = match frame[12..14] {
        [0x08, 0x06] => &frame[28..32],
        [0x08, 0x00] => &frame[26..30],
        _ => return None,
    };
    let bytes = frame[6..12].iter().map(|byte| format!("{byte:02x}"));
    (sender == address.octets()).then(|| bytes.collect::<Vec<String>>().join(":"))
}
