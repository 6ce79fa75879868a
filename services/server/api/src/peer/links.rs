//! The outgoing connections (links) to all other replicas. The raft thread queues messages, and a
//! task for each link sends them.

use super::link::Link;
use super::{Address, Dialer, LocalMember, Replica};
use berth_domain::id::{Endpoint, MemberId};
use berth_raft::transport::Transport;
use bytes::Bytes;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::mpsc;
use tokio::task::AbortHandle;

/// The number of message batches that can be queued for one link. This covers about a quarter of a
/// second. A longer queue is unnecessary, because raft retransmits dropped messages.
pub(super) const QUEUE_BATCHES_MAX: usize = 256;

/// The outgoing connections to all other replicas. Clones share the same connections.
#[derive(Clone, Default)]
pub struct Links {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    /// The link to each other member, by member ID. The raft thread reads this map on every send,
    /// and it is only written when the membership changes.
    outgoing: RwLock<BTreeMap<u64, Outgoing>>,
    dropped: AtomicU64,
}

struct Outgoing {
    address: Address,
    queue: mpsc::Sender<Vec<Bytes>>,
    task: AbortHandle,
}

/// What a link needs to connect to another replica, to identify this one, and to report failures.
#[derive(Clone)]
pub(super) struct Context {
    pub local_member: LocalMember,
    pub dialer: Dialer,
    pub replica: Arc<dyn Replica>,
}

/// The transport through which the raft thread sends messages. It never blocks, and drops messages
/// if a link's queue is full.
pub struct PeerTransport {
    links: Links,
}

// === impl Links ===

impl Links {
    /// Updates the links to match `addresses`. It opens links to new members, reopens those whose
    /// address has changed, and closes the rest. Must be called from within the tokio runtime.
    pub fn update(
        &self,
        local_member: &LocalMember,
        dialer: &Dialer,
        replica: &Arc<dyn Replica>,
        addresses: &[Address],
    ) {
        let context = Context {
            local_member: local_member.clone(),
            dialer: dialer.clone(),
            replica: Arc::clone(replica),
        };
        let mut outgoing = self.shared.outgoing.write();
        outgoing.retain(|_, link| addresses.contains(&link.address));
        for address in addresses {
            if address.member != local_member.member && !address.endpoint.as_str().is_empty() {
                outgoing
                    .entry(address.member.0)
                    .or_insert_with(|| Outgoing::open(context.clone(), address.clone()));
            }
        }
    }

    /// Returns the transport that the raft driver uses to send messages over these links.
    pub fn transport(&self) -> PeerTransport {
        PeerTransport {
            links: self.clone(),
        }
    }

    /// Returns how many raft messages have been dropped since startup, because a queue was full or
    /// the receiver was unknown.
    pub fn dropped(&self) -> u64 {
        self.shared.dropped.load(Ordering::Relaxed)
    }

    /// Returns the peer endpoint of a member, or `None` if there is no link to it.
    pub fn endpoint(&self, member: MemberId) -> Option<Endpoint> {
        let outgoing = self.shared.outgoing.read();
        outgoing
            .get(&member.0)
            .map(|link| link.address.endpoint.clone())
    }

    /// Returns the members to which this replica currently has a link.
    pub fn members(&self) -> Vec<MemberId> {
        let outgoing = self.shared.outgoing.read();
        outgoing.keys().copied().map(MemberId).collect()
    }

    fn put(&self, to: u64, messages: Vec<Bytes>) {
        let count = messages.len() as u64;
        let outgoing = self.shared.outgoing.read();
        let put = outgoing
            .get(&to)
            .is_some_and(|link| link.queue.try_send(messages).is_ok());
        if !put {
            self.shared.dropped.fetch_add(count, Ordering::Relaxed);
        }
    }
}

// === impl Outgoing ===

impl Outgoing {
    fn open(context: Context, address: Address) -> Self {
        let (queue, batches) = mpsc::channel(QUEUE_BATCHES_MAX);
        let link = Link::new(context, address.clone(), batches);
        let task = tokio::spawn(link.run()).abort_handle();
        Self {
            address,
            queue,
            task,
        }
    }
}

impl Drop for Outgoing {
    fn drop(&mut self) {
        self.task.abort();
    }
}

// === impl PeerTransport ===

impl Transport for PeerTransport {
    fn send(&mut self, to: u64, messages: Vec<Bytes>) {
        self.links.put(to, messages);
    }
}
