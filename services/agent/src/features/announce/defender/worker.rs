//! The thread that detects address conflicts. It owns the packet sockets, classifies the sender of
//! each frame, and sends the probes and announcements that are due.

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
use crate::kernel::neighbour::{self, Listener, NeighbourMessage};
use parking_lot::Mutex;

/// The pause after each batch of frames, which limits the CPU time that a flood can consume.
const BATCH_PAUSE: Duration = Duration::from_millis(20);
/// To test whether an unknown host is a cluster node, we send it requests for the nodes' addresses.
/// This is how long we wait for its answer.
const NODE_ANSWERS_WITHIN: Duration = Duration::from_millis(100);
/// How long to wait when we test whether an unknown host is a cluster node, if that host may also
/// be an ARP proxy. The wait is longer in that case, because proxies may delay their answers.
const PROXY_ANSWERS_WITHIN: Duration = Duration::from_secs(1);
/// How long a host's classification as node, proxy or foreign host is cached.
const CLASSIFICATION_TTL_MS: u64 = 60_000;
/// The maximum number of cached host classifications. Further hosts are not tested, and count as
/// foreign.
const CLASSIFICATIONS_MAX: usize = 8;

/// Identifies a packet socket by its interface index, and by whether it is for IPv6.
type SocketKey = (u32, bool);

pub struct Worker {
    cluster: &'static Cluster,
    shared: Arc<Mutex<Shared>>,
    conflicts: tokio::sync::watch::Sender<()>,
    wake: Arc<OwnedFd>,
    sockets: BTreeMap<SocketKey, Socket>,
    classifications: BTreeMap<(SocketKey, Mac), Classification>,
}

struct Socket {
    link: Interface,
    listener: Listener,
}

struct Classification {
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
            classifications: BTreeMap::new(),
        }
    }

    /// Receives frames and sends probes and announcements, until no address is watched any more.
    pub fn run(mut self) {
        let mut reported = Vec::new();
        while self.follow_addresses() {
            let sockets = self.sockets.values();
            for heard in Vec::from_iter(sockets.flat_map(|socket| socket.listener.receive())) {
                self.handle_frame(heard);
            }
            self.send_due();
            let conflicts = self.shared.lock().defence.conflicts();
            if conflicts != reported {
                reported = conflicts;
                self.conflicts.send_replace(());
            }
            std::thread::sleep(BATCH_PAUSE);
            self.wait();
        }
    }

    /// Opens and closes sockets to match the watched addresses. That is slow, so the lock is not
    /// held meanwhile. Returns false if no address is left and the thread should exit.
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
                // Ignore an interface that is not Ethernet, or that has disappeared. The next
                // announcement round reports a missing interface.
                Err(reason) if reason.kind() == io::ErrorKind::NotFound => {}
                Err(reason) => error = Some(format!("{}: {reason}", link.name())),
            }
        }
        self.shared.lock().error = error;
        true
    }

    fn handle_frame(&mut self, heard: NeighbourMessage) {
        let address = heard.address;
        let shared = self.shared.lock();
        let Some(link) = self
            .socket_of(&shared, address)
            .map(|socket| socket.link.clone())
        else {
            return;
        };
        let wait = if !heard.is_probe && shared.defence.is_awaiting_answer(address, boot_time_ms())
        {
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
                .record_claim(address, Mac(heard.host), boot_time_ms());
        } else if let Some(socket) = self.socket_of(&shared, address)
            && let Err(reason) = socket.listener.answer(heard)
        {
            debug!(%address, %reason, "cannot answer an ARP probe");
        }
    }

    /// Returns true if the frame's sender is neither a cluster node nor an ARP proxy. An unknown
    /// sender is tested by asking it for the nodes' addresses, and the result is cached.
    fn is_from_stranger(
        &mut self,
        heard: NeighbourMessage,
        link: &Interface,
        wait: Duration,
    ) -> bool {
        let now_ms = boot_time_ms();
        let mirror = self.cluster.mirror();
        if mirror.is_node(Mac(heard.host)) {
            return false;
        }
        // Proxies do not send ARP probes. So if we know the MACs of all nodes, the sender of this
        // probe must be a foreign host. Skip the slow test, because that host may wait only briefly
        // for our answer.
        if heard.is_probe && mirror.has_all_macs() {
            return true;
        }
        let key = (socket_key(link, heard.address), Mac(heard.host));
        self.classifications
            .retain(|_, verdict| now_ms < verdict.until_ms);
        if let Some(verdict) = self.classifications.get(&key) {
            return verdict.is_stranger;
        }
        if self.classifications.len() >= CLASSIFICATIONS_MAX {
            return true;
        }
        let nodes = mirror.node_addresses(heard.address);
        drop(mirror);
        let asked = neighbour::is_node_or_proxy(Some(link.name()), heard, &nodes, wait);
        let is_stranger = asked.is_ok_and(|speaks| !speaks);
        let until_ms = now_ms + CLASSIFICATION_TTL_MS;
        self.classifications.insert(
            key,
            Classification {
                is_stranger,
                until_ms,
            },
        );
        is_stranger
    }

    /// Sends the probes and announcements that are due. The lock is held throughout, so that no
    /// frame is sent for an address after it was withdrawn. The sockets are non-blocking.
    fn send_due(&self) {
        let mut shared = self.shared.lock();
        for (address, action) in shared.defence.advance(boot_time_ms()) {
            let is_on_link = shared
                .watched
                .get(&address)
                .is_some_and(|watched| watched.is_on_link);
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

    /// Returns the socket for an address, or `None` if the address is not watched or is no longer
    /// confirmed to be on this node.
    fn socket_of(&self, shared: &Shared, address: IpAddr) -> Option<&Socket> {
        let key = socket_key(&shared.watched.get(&address)?.link, address);
        self.sockets
            .get(&key)
            .filter(|_| shared.defence.holds(address, boot_time_ms()))
    }

    /// Sleeps until a frame arrives, the watched addresses are updated, or the next probe or
    /// announcement is due.
    fn wait(&self) {
        let pause_ms = self.shared.lock().defence.pause_ms(boot_time_ms());
        let pause = pause_ms.and_then(|ms| Timespec::try_from(Duration::from_millis(ms)).ok());
        let mut sources = vec![PollFd::new(&self.wake, PollFlags::IN)];
        sources.extend(
            self.sockets
                .values()
                .map(|socket| PollFd::new(&socket.listener, PollFlags::IN)),
        );
        // Ignore errors: an interrupted poll only starts the next iteration early, and the eventfd
        // may have nothing to read.
        let _ = poll(&mut sources, pause.as_ref());
        let _ = rustix::io::read(&self.wake, &mut [0_u8; 8]);
    }
}

fn socket_key(link: &Interface, address: IpAddr) -> SocketKey {
    (link.index(), address.is_ipv6())
}
