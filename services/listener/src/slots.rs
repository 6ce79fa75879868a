//! Limits the number of connections on a port. When the port is full, it closes the least recently
//! used connection to make room for a new one.

use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

/// Limits the number of connections on one port, and tracks which of them may be closed to make
/// room.
pub(crate) struct Slots {
    permits: Arc<Semaphore>,
    /// The connections that may be closed to make room, least recently used first. Sending on a
    /// connection's channel closes it.
    evictable: Mutex<BTreeMap<u64, oneshot::Sender<()>>>,
    uses: AtomicU64,
}

/// One connection's place within a port's connection limit. Dropping it frees the place.
pub struct Slot {
    slots: Arc<Slots>,
    last_use: AtomicU64,
    _permit: OwnedSemaphorePermit,
}

impl Slots {
    pub(crate) fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self {
            permits: Arc::new(Semaphore::new(capacity)),
            evictable: Mutex::default(),
            uses: AtomicU64::new(0),
        })
    }

    pub(crate) fn is_full(&self) -> bool {
        self.permits.available_permits() == 0
    }

    /// Takes a slot for a new connection. Also returns a receiver that fires if this connection is
    /// later evicted and must close.
    ///
    /// If the port is full, the least recently used connection is evicted to make room. If no
    /// connection may be evicted, this waits until one ends.
    pub(crate) async fn take(self: &Arc<Self>) -> (Slot, oneshot::Receiver<()>) {
        if self.is_full()
            && let Some((_, evict)) = self.evictable().pop_first()
        {
            // Ignore a failure to send. The connection has then already ended, so its slot is free
            // anyway.
            evict.send(()).unwrap_or_default();
        }
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        let (evict, evicted) = oneshot::channel();
        let slot = Slot {
            slots: Arc::clone(self),
            last_use: AtomicU64::new(self.enqueue(evict)),
            // The semaphore is never closed, so acquiring a permit cannot fail.
            _permit: permit.expect("open"),
        };
        (slot, evicted)
    }

    fn enqueue(&self, evict: oneshot::Sender<()>) -> u64 {
        let number = self.uses.fetch_add(1, Ordering::Relaxed);
        self.evictable().insert(number, evict);
        number
    }

    fn evictable(&self) -> MutexGuard<'_, BTreeMap<u64, oneshot::Sender<()>>> {
        self.evictable.lock()
    }
}

impl Slot {
    /// Marks this connection as one that is never closed to make room for another.
    pub fn keep(&self) {
        self.dequeue();
    }

    /// Marks this connection as just used, so that it is the last to be closed to make room.
    pub(crate) fn touch(&self) {
        if let Some(evict) = self.dequeue() {
            let number = self.slots.enqueue(evict);
            self.last_use.store(number, Ordering::Relaxed);
        }
    }

    fn dequeue(&self) -> Option<oneshot::Sender<()>> {
        let number = self.last_use.load(Ordering::Relaxed);
        self.slots.evictable().remove(&number)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.dequeue();
    }
}

#[cfg(test)]
mod tests {
    use super::Slots;
    use futures::FutureExt;

    /// Promise: a full port closes the connection that has been quiet longest, and never a kept one.
    #[tokio::test]
    async fn the_quietest_connection_makes_room() {
        let slots = Slots::new(3);
        let (kept, mut kept_evicted) = slots.take().await;
        let (used, mut used_evicted) = slots.take().await;
        let (quiet, mut quiet_evicted) = slots.take().await;
        kept.keep();
        used.touch();
        let mut next = Box::pin(slots.take());
        assert!(next.as_mut().now_or_never().is_none());
        assert!(quiet_evicted.try_recv().is_ok());
        assert!(kept_evicted.try_recv().is_err() && used_evicted.try_recv().is_err());
        drop(quiet);
        next.await;
    }
}
