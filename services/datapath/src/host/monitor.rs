//! The one listener to the kernel's notifications. It subscribes only to what somebody has asked for.

use std::fmt;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::{Mutex, MutexGuard, OnceLock};

use netlink_sys::Socket;
use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::io::retry_on_intr;
use tracing::warn;

use super::locked;
use crate::kernel::monitor::{HostChanges, RuleFilter, Source, drain, is_pods_route};

/// Their places are their keys in the epoll instance. The pods' namespaces follow.
const SOURCES: [Source; 4] = [
    Source::Links,
    Source::Routing,
    Source::Ipsec,
    Source::Nftables,
];

/// A kind of change that a listener can wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    /// Links, with their addresses, qdiscs, filters and forwarding settings.
    Links,
    /// Routes other than the pods', routing rules, and IPsec policies.
    Routing,
    /// Other programs' tables and base chains in nftables, and what a watching reader has read.
    Rules,
    /// The same for a reader that watches NAT chains.
    Nat,
    /// Routes and rules inside the watched pods.
    Namespaces,
}

type Listener = Box<dyn Fn(&HostChanges) + Send>;

/// Listens in the network namespace of the threads that use it.
pub struct Monitor {
    epoll: OwnedFd,
    /// None = the kernel has refused the subscription.
    subscriptions: [OnceLock<Option<Subscription>>; 4],
    rule_filter: Mutex<RuleFilter>,
    listeners: Mutex<Vec<(Topic, Listener)>>,
}

struct Subscription {
    socket: Socket,
    /// A counter that grows with each change that matters.
    version: Mutex<u64>,
}

/// The subscription to a pod's namespace, which it keeps alive.
#[derive(Debug)]
pub struct NamespaceWatch([Socket; 2]);

impl Monitor {
    pub(super) fn open() -> io::Result<Self> {
        Ok(Self {
            epoll: epoll::create(epoll::CreateFlags::CLOEXEC)?,
            subscriptions: Default::default(),
            rule_filter: Mutex::default(),
            listeners: Mutex::default(),
        })
    }

    /// Calls `listener` after each change of this kind. It must not block.
    pub fn listen(&self, topic: Topic, listener: impl Fn(&HostChanges) + Send + 'static) {
        locked(&self.listeners).push((topic, Box::new(listener)));
        for source in SOURCES.into_iter().filter(|source| {
            topic_of(*source) == topic || (*source, topic) == (Source::Nftables, Topic::Nat)
        }) {
            self.version(source);
        }
    }

    /// Waits for notifications, and tells the listeners. It returns only after an error.
    pub fn run(&self) -> io::Result<()> {
        loop {
            let mut events = Vec::<epoll::Event>::with_capacity(64);
            retry_on_intr(|| epoll::wait(&self.epoll, spare_capacity(&mut events), None))?;
            let mut in_pods = HostChanges::default();
            for key in events.iter().map(|event| event.data.u64()) {
                match key.checked_sub(SOURCES.len() as u64) {
                    Some(namespace) => drop(in_pods.namespaces.insert(namespace)),
                    None => drop(self.version(SOURCES[key as usize])),
                }
            }
            if !in_pods.namespaces.is_empty() {
                self.tell(Topic::Namespaces, &in_pods);
            }
        }
    }

    /// Watches the calling thread's namespace. Listeners hear of it by this id.
    pub(crate) fn watch_namespace(&self, id: u64) -> io::Result<NamespaceWatch> {
        let key = id.saturating_add(SOURCES.len() as u64);
        // The watch's owner reads the notifications, so each is announced only once.
        let open = |source| self.subscribe(source, key, EventFlags::IN | EventFlags::ET);
        Ok(NamespaceWatch([
            open(Source::Nftables)?,
            open(Source::Routing)?,
        ]))
    }

    /// A number that changes with what the source announces; none if it announces nothing. Waiting notifications are read first, so
    /// a change counts as soon as it was made.
    pub(super) fn version(&self, source: Source) -> Option<u64> {
        let subscription =
            self.subscriptions[source as usize].get_or_init(|| self.open_source(source));
        let Subscription { socket, version } = subscription.as_ref()?;
        let mut version = locked(version);
        let mut changes = HostChanges::default();
        let mut has_changed = false;
        drain(socket, |message| {
            has_changed |= match source {
                Source::Links => {
                    changes.note_link(message);
                    true
                }
                Source::Routing => !message.is_some_and(is_pods_route),
                Source::Ipsec => true,
                Source::Nftables => self.rule_filter().matters(message),
            }
        });
        if has_changed {
            *version += 1;
            self.tell(topic_of(source), &changes);
        }
        if source == Source::Nftables && std::mem::take(&mut self.rule_filter().has_nat_change) {
            self.tell(Topic::Nat, &changes);
        }
        Some(*version)
    }

    pub(super) fn rule_filter(&self) -> MutexGuard<'_, RuleFilter> {
        locked(&self.rule_filter)
    }

    fn open_source(&self, source: Source) -> Option<Subscription> {
        let socket = self.subscribe(source, source as u64, EventFlags::IN);
        // A kernel may well have no IPsec.
        if let Err(reason) = &socket
            && source != Source::Ipsec
        {
            warn!(%reason, ?source, "cannot subscribe to the kernel's notifications, so the agent needs some seconds to notice other \
                programs' changes; restart berth-agent to try again");
        }
        Some(Subscription {
            socket: socket.ok()?,
            version: Mutex::default(),
        })
    }

    fn subscribe(&self, source: Source, key: u64, flags: EventFlags) -> io::Result<Socket> {
        let socket = source.subscribe()?;
        epoll::add(&self.epoll, &socket, EventData::new_u64(key), flags)?;
        Ok(socket)
    }

    fn tell(&self, topic: Topic, changes: &HostChanges) {
        for (wanted, listener) in locked(&self.listeners).iter() {
            if *wanted == topic {
                listener(changes);
            }
        }
    }
}

impl fmt::Debug for Monitor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Monitor")
    }
}

impl NamespaceWatch {
    /// Discards the notifications so far. Returns false if they keep coming.
    pub fn clear(&self) -> bool {
        self.0.iter().all(|socket| drain(socket, |_| ()))
    }
}

fn topic_of(source: Source) -> Topic {
    match source {
        Source::Links => Topic::Links,
        Source::Routing | Source::Ipsec => Topic::Routing,
        Source::Nftables => Topic::Rules,
    }
}
