//! The defender's thread: it keeps the sockets, finds out who sent a frame, and sends what is due.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use berth_datapath::Mac;
use berth_datapath::announce::Interface;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tracing::debug;

use super::{Defender, Shared};
use crate::clock::boot_time_ms;
use crate::cluster::Cluster;
use crate::features::announce::defence::Action;
use crate::kernel::neighbour::{self, Heard, Listener};
use crate::mutex::Mutex;

/// After each batch of frames, which bounds what a flood costs.
const REST: Duration = Duration::from_millis(20);
/// A host has this long to show that it is a node,
const NODE_ANSWERS_WITHIN: Duration = Duration::from_millis(100);
/// or a proxy, which may delay its answers.
const PROXY_ANSWERS_WITHIN: Duration = Duration::from_secs(1);
const VERDICT_GOOD_FOR_MS: u64 = 60_000;
/// Further hosts are not asked, and count as strangers.
const VERDICTS_MAX: usize = 8;

/// A link's index, and whether it is for IPv6.
type SocketKey = (u32, bool);

pub struct Worker {
    cluster: &'static Cluster,
    shared: Arc<Mutex<Shared>>,
    conflicts: tokio::sync::watch::Sender<()>,
    wake: Arc<OwnedFd>,
    sockets: BTreeMap<SocketKey, Socket>,
    verdicts: BTreeMap<(SocketKey, Mac), Verdict>,
}

struct Socket {
    link: Interface,
    listener: Listener,
}

struct Verdict {
    is_stranger: bool,
    until_ms: u64,
}

impl Worker {
    pub fn new(defender: &Defender, wake: Arc<OwnedFd>) -> Self {
        Self {
            cluster: defender.parts.cluster,
            shared: Arc::clone(&defender.shared),
            conflicts: defender.conflicts.clone(),
            wake,
            sockets: BTreeMap::new(),
            verdicts: BTreeMap::new(),
        }
    }

    /// Until no address is watched.
    pub fn run(mut self) {
        let mut reported = Vec::new();
        while self.follow_addresses() {
            let sockets = self.sockets.values();
            for heard in Vec::from_iter(sockets.flat_map(|socket| socket.listener.receive())) {
                self.hear(heard);
            }
            self.send_due();
            let conflicts = self.shared.lock().defence.conflicts();
            if conflicts != reported {
                reported = conflicts;
                self.conflicts.send_replace(());
            }
            std::thread::sleep(REST);
            self.wait();
        }
    }

    /// Opens and closes sockets. That is slow, so it holds no lock meanwhile. False = the thread ends.
    fn follow_addresses(&mut self) -> bool {
        let mut wanted = BTreeMap::new();
        let mut shared = self.shared.lock();
        for (&address, watched) in &shared.watched {
            let entry = wanted.entry(socket_key(&watched.link, address));
            let (_, addresses) = entry.or_insert_with(|| (watched.link.clone(), Vec::new()));
            addresses.push(address);
        }
        if wanted.is_empty() {
            shared.wake = None;
            return false;
        }
        drop(shared);
        let mut before = std::mem::take(&mut self.sockets);
        let mut error = None;
        for (key, (link, addresses)) in wanted {
            let opened = match before.remove(&key).filter(|socket| socket.link == link) {
                Some(socket) => socket.listener.watching(addresses),
                None => Listener::open(link.name(), addresses),
            };
            match opened {
                Ok(listener) => drop(self.sockets.insert(key, Socket { link, listener })),
                // The link has gone, which the next round reports, or it is no Ethernet.
                Err(reason) if reason.kind() == io::ErrorKind::NotFound => {}
                Err(reason) => error = Some(format!("{}: {reason}", link.name())),
            }
        }
        self.shared.lock().error = error;
        true
    }

    fn hear(&mut self, heard: Heard) {
        let address = heard.address;
        let shared = self.shared.lock();
        let Some(link) = self
            .socket_of(&shared, address)
            .map(|socket| socket.link.clone())
        else {
            return;
        };
        let wait = if !heard.is_probe && shared.defence.has_asked(address, boot_time_ms()) {
            PROXY_ANSWERS_WITHIN
        } else {
            NODE_ANSWERS_WITHIN
        };
        drop(shared);
        if !self.is_from_stranger(heard, &link, wait) {
            return;
        }
        let mut shared = self.shared.lock();
        if !heard.is_probe {
            shared
                .defence
                .hear_claim(address, Mac(heard.host), boot_time_ms());
        } else if let Some(socket) = self.socket_of(&shared, address)
            && let Err(reason) = socket.listener.answer(heard)
        {
            debug!(%address, %reason, "cannot answer an ARP probe");
        }
    }

    /// Whether the sender is neither a node nor a proxy. It may have to be asked.
    fn is_from_stranger(&mut self, heard: Heard, link: &Interface, wait: Duration) -> bool {
        let now_ms = boot_time_ms();
        let mirror = self.cluster.mirror();
        if mirror.is_node(Mac(heard.host)) {
            return false;
        }
        // No proxy probes, and a client may wait only briefly for the answer.
        if heard.is_probe && mirror.has_all_macs() {
            return true;
        }
        let key = (socket_key(link, heard.address), Mac(heard.host));
        self.verdicts.retain(|_, verdict| now_ms < verdict.until_ms);
        if let Some(verdict) = self.verdicts.get(&key) {
            return verdict.is_stranger;
        }
        if self.verdicts.len() >= VERDICTS_MAX {
            return true;
        }
        let nodes = mirror.node_addresses(heard.address);
        drop(mirror);
        let asked = neighbour::speaks_for_node(Some(link.name()), heard, &nodes, wait);
        let is_stranger = asked.is_ok_and(|speaks| !speaks);
        let until_ms = now_ms + VERDICT_GOOD_FOR_MS;
        self.verdicts.insert(
            key,
            Verdict {
                is_stranger,
                until_ms,
            },
        );
        is_stranger
    }

    /// Under the lock, so that no frame follows a withdrawal. The sockets do not block.
    fn send_due(&self) {
        let mut shared = self.shared.lock();
        for (address, action) in shared.defence.advance(boot_time_ms()) {
            let is_on_link = shared
                .watched
                .get(&address)
                .is_some_and(|one| one.is_on_link);
            let sent = match (self.socket_of(&shared, address), action) {
                (Some(socket), Action::Probe) => socket.listener.probe(address),
                (Some(socket), Action::Defend) if is_on_link => socket.listener.announce(address),
                _ => Ok(()),
            };
            if let Err(reason) = sent {
                debug!(%address, ?action, %reason, "cannot send on the link");
            }
        }
    }

    /// None if the node may not speak for the address now.
    fn socket_of(&self, shared: &Shared, address: IpAddr) -> Option<&Socket> {
        let key = socket_key(&shared.watched.get(&address)?.link, address);
        self.sockets
            .get(&key)
            .filter(|_| shared.defence.holds(address, boot_time_ms()))
    }

    /// For a frame, a round, or the next action.
    fn wait(&self) {
        let pause_ms = self.shared.lock().defence.pause_ms(boot_time_ms());
        let pause = pause_ms.and_then(|ms| Timespec::try_from(Duration::from_millis(ms)).ok());
        let mut sources = vec![PollFd::new(&self.wake, PollFlags::IN)];
        sources.extend(
            self.sockets
                .values()
                .map(|socket| PollFd::new(&socket.listener, PollFlags::IN)),
        );
        // A signal only begins the next turn early, and the eventfd may be empty.
        let _ = poll(&mut sources, pause.as_ref());
        let _ = rustix::io::read(&self.wake, &mut [0_u8; 8]);
    }
}

fn socket_key(link: &Interface, address: IpAddr) -> SocketKey {
    (link.index(), address.is_ipv6())
}
