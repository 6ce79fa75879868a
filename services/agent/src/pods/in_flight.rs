//! Tracks the ADDs that are still running. A DEL for the same attachment cancels them, because a
//! runtime that sends a DEL has given up on the sandbox.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;

use tokio::task::AbortHandle;

use crate::pods::record::Key;
use parking_lot::Mutex;

/// The ADDs that are still running, numbered in order of arrival.
#[derive(Clone, Debug, Default)]
pub struct InFlight(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    next: u64,
    running: BTreeMap<u64, (Key, AbortHandle)>,
}

impl InFlight {
    /// Runs `work` as a separate task, so that it finishes and records its result even if the
    /// caller disconnects. Returns `None` if a DEL cancelled it.
    pub async fn run<T: Send + 'static>(
        &self,
        key: Key,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let number = {
            let mut inner = self.0.lock();
            inner.next += 1;
            inner.next
        };
        let all = self.clone();
        let task = {
            // Hold the lock until the task is registered, so that it cannot finish and unregister
            // itself before that.
            let mut inner = self.0.lock();
            let task = tokio::spawn(async move {
                let outcome = work.await;
                all.0.lock().running.remove(&number);
                outcome
            });
            inner.running.insert(number, (key, task.abort_handle()));
            task
        };
        task.await.ok()
    }

    pub fn has(&self, key: &Key) -> bool {
        let inner = self.0.lock();
        let mut running = inner.running.values();
        running.any(|(running, _)| running == key)
    }

    /// Cancels the running ADDs for this container and interface, whatever network name they used.
    pub fn end(&self, key: &Key) {
        self.0.lock().running.retain(|_, (running, task)| {
            let ends = key.may_refer_to(running);
            if ends {
                task.abort();
            }
            !ends
        });
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::InFlight;
    use crate::pods::record::Key;

    fn key(container: &str) -> Key {
        Key {
            cluster: String::new(),
            network: String::new(),
            container_id: container.into(),
            interface: String::new(),
        }
    }

    /// Promise: a DEL ends the ADD that it overtakes and no other, and what has ended is forgotten.
    #[tokio::test]
    async fn a_del_ends_its_own_add() {
        let in_flight = InFlight::default();
        assert_eq!(in_flight.run(key("a"), ready(1)).await, Some(1));
        let other = in_flight.clone();
        let ended = tokio::spawn(async move { other.run(key("a"), pending::<()>()).await });
        while in_flight.0.lock().running.is_empty() {
            tokio::task::yield_now().await;
        }
        in_flight.end(&key("b"));
        assert_eq!(in_flight.0.lock().running.len(), 1);
        in_flight.end(&key("a"));
        assert_eq!(ended.await.expect("it ends"), None);
        assert!(in_flight.0.lock().running.is_empty());
    }
}
