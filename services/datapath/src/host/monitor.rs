//! Receives the kernel's netlink notifications for the whole agent, and passes them to listeners.
//! It subscribes to a kind of notification only when a caller first needs it.

use std::fmt;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::OnceLock;

use netlink_sys::Socket;
use parking_lot::{Mutex, MutexGuard};
use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::io::retry_on_intr;
use tracing::warn;

use crate::kernel::monitor::{HostChanges, RuleFilter, Source, drain, is_pods_route};

/// The kinds of kernel notification. Each kind's index in this array is also its key in the epoll
/// instance. Higher keys are used for the pods' network namespaces.
const SOURCES: [Source; 4] = [
    Source::Links,
    Source::Routing,
    Source::Ipsec,
    Source::Nftables,
];

/// A kind of change in the kernel that a listener can subscribe to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    /// Changes to interfaces, including their addresses, qdiscs, filters and forwarding settings.
    Links,
    /// Changes to routing rules, IPsec policies, and routes other than those of pods.
    Routing,
    /// Changes to other programs' nftables tables and base chains, and to the chains and sets that
    /// were read with `Depth::Watched`.
    Rules,
    /// Changes to other programs' nftables tables and base chains, and to the NAT chains and sets
    /// that were read with `Depth::WatchedNat`.
    Nat,
    /// Changes that another program has made to Berth's own nftables tables, such as a flush.
    OwnTables,
    /// Changes to routes and rules inside the network namespaces of watched pods.
    Namespaces,
}

type Listener = Box<dyn Fn(&HostChanges) + Send>;

/// Receives the kernel's change notifications for one network namespace. All threads that use it
/// must run in that namespace.
pub struct Monitor {
    epoll: OwnedFd,
    /// One lazily opened subscription for each kind of notification. It holds `None` if the kernel
    /// refused the subscription.
    subscriptions: [OnceLock<Option<Subscription>>; 4],
    rule_filter: Mutex<RuleFilter>,
    listeners: Mutex<Vec<(Topic, Listener)>>,
}

struct Subscription {
    socket: Socket,
    /// A counter that is incremented whenever a relevant change is reported.
    version: Mutex<u64>,
}

/// A subscription to changes in a pod's network namespace. Its sockets keep that namespace alive.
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

    /// Registers `listener` to be called after each change of this kind. The listener must not
    /// block.
    pub fn listen(&self, topic: Topic, listener: impl Fn(&HostChanges) + Send + 'static) {
        self.listeners.lock().push((topic, Box::new(listener)));
        for source in SOURCES.into_iter().filter(|source| {
            topic_of(*source) == topic
                || *source == Source::Nftables && matches!(topic, Topic::Nat | Topic::OwnTables)
        }) {
            self.version(source);
        }
    }

    /// Waits for kernel notifications in a loop, and calls the listeners. It returns only if an
    /// error occurs.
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
                self.notify_listeners(Topic::Namespaces, &in_pods);
            }
        }
    }

    /// Subscribes to changes in the calling thread's network namespace. Listeners receive `id` when
    /// that namespace changes.
    pub(crate) fn watch_namespace(&self, id: u64) -> io::Result<NamespaceWatch> {
        let key = id.saturating_add(SOURCES.len() as u64);
        // Use edge-triggered epoll, so that each notification wakes the monitor only once. The
        // monitor does not read these sockets. The owner of the watch does.
        let open = |source| self.subscribe(source, key, EventFlags::IN | EventFlags::ET);
        Ok(NamespaceWatch([
            open(Source::Nftables)?,
            open(Source::Routing)?,
        ]))
    }

    /// Returns a counter that increases whenever `source` reports a relevant change, or `None` if
    /// the subscription failed. It first processes all queued notifications, so the counter
    /// reflects every change that has been made so far.
    pub(super) fn version(&self, source: Source) -> Option<u64> {
        let subscription =
            self.subscriptions[source as usize].get_or_init(|| self.open_source(source));
        let Subscription { socket, version } = subscription.as_ref()?;
        let mut version = version.lock();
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
                Source::Nftables => self.rule_filter().is_relevant(message),
            }
        });
        if has_changed {
            *version += 1;
            self.notify_listeners(topic_of(source), &changes);
        }
        if source == Source::Nftables && std::mem::take(&mut self.rule_filter().has_nat_change) {
            self.notify_listeners(Topic::Nat, &changes);
        }
        if source == Source::Nftables && std::mem::take(&mut self.rule_filter().has_damage) {
            self.notify_listeners(Topic::OwnTables, &changes);
        }
        Some(*version)
    }

    pub(super) fn rule_filter(&self) -> MutexGuard<'_, RuleFilter> {
        self.rule_filter.lock()
    }

    fn open_source(&self, source: Source) -> Option<Subscription> {
        let socket = self.subscribe(source, source as u64, EventFlags::IN);
        // Do not warn about IPsec, because many kernels are built without it.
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

    fn notify_listeners(&self, topic: Topic, changes: &HostChanges) {
        for (wanted, listener) in self.listeners.lock().iter() {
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
    /// Discards all queued notifications. Returns false if more keep arriving, so that the queue
    /// could not be emptied.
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
