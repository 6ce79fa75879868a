//! The interface through which a replica sends messages to its peers. The driver calls it on the
//! raft thread, so it must never block.

use bytes::Bytes;

/// Sends encoded raft messages to other replicas. Delivery is best effort.
pub trait Transport: Send + 'static {
    /// Queues messages for the replica `to`, keeping their order. Messages may be dropped, because
    /// raft resends them.
    fn send(&mut self, to: u64, messages: Vec<Bytes>);
}
