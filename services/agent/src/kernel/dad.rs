//! Duplicate address detection for warm (pre-allocated) addresses. They are probed in advance, so
//! that an ADD does not have to wait for a probe.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tracing::{debug, info};

use crate::clock::boot_time_ms;
use crate::kernel::neighbour::{self, Probe};
use crate::session::Session;
use parking_lot::Mutex;

/// A warm (pre-allocated) address is probed again once its last probe is this old. The age is
/// checked at each session renewal.
const REPROBE_AFTER_MS: u64 = 30_000;
/// The maximum age of a usable probe result. If the result is older, the ADD probes the address
/// itself.
const PROBE_TTL_MS: u64 = 60_000;

#[derive(Debug)]
pub struct Dad {
    /// How long a probe waits for an answer. `None` if probing is disabled.
    pub wait: Option<Duration>,
    pub cache: ProbeCache,
}

/// Maps each warm address to the time (in ms since boot) of the last probe that found it unused.
#[derive(Debug, Default)]
pub struct ProbeCache(Mutex<BTreeMap<IpAddr, u64>>);

/// Keeps probing the node's warm (pre-allocated) addresses in the background, so that the cached
/// results stay fresh.
pub async fn run(dad: &Dad, session: &Session) {
    let Some(wait) = dad.wait else {
        return;
    };
    let probe = Probe {
        wait,
        ..Probe::default()
    };
    let mut state = session.state.subscribe();
    // Run after each change of the session's state, because every renewal brings a new list of warm
    // addresses.
    while state.changed().await.is_ok() {
        let probed_at_ms = boot_time_ms();
        let due = dad.cache.due(&session.warm_pool.on_links(), probed_at_ms);
        if due.is_empty() {
            continue;
        }
        let asked =
            spawn_blocking(move || neighbour::who_has(&due, probe).map(|found| (due, found)));
        match asked.await {
            Ok(Ok((mut free, found))) => {
                free.retain(|address| found.iter().all(|(taken, _)| taken != address));
                // If a pod got one of the addresses during the probe, do not cache the result for
                // that address. It will need a new probe when it returns to the pool.
                let lent = session.warm_pool.on_links();
                free.retain(|address| lent.contains(address));
                dad.cache.record_unused(&free, probed_at_ms);
                debug!(
                    free = free.len(),
                    ?found,
                    "probed the warm addresses for conflicts"
                );
            }
            Ok(Err(reason)) => {
                info!(%reason, "cannot probe the warm addresses for conflicts in advance; each is probed when a pod gets it")
            }
            Err(_) => {}
        }
    }
}

impl ProbeCache {
    /// Returns true if a recent probe found all of these addresses unused. Removes them from the
    /// cache, because a pod is about to use them.
    pub fn take(&self, addresses: &[IpAddr], now_ms: u64) -> bool {
        let mut probed_at_ms = self.0.lock();
        let is_new = |at_ms: u64| now_ms.saturating_sub(at_ms) < PROBE_TTL_MS;
        let known: Vec<Option<u64>> = addresses.iter().map(|at| probed_at_ms.remove(at)).collect();
        !known.is_empty() && known.into_iter().all(|at_ms| at_ms.is_some_and(is_new))
    }

    /// Returns the addresses in `lent` that need a new probe. Also drops cached results that have
    /// expired, or whose address is no longer in `lent`.
    fn due(&self, lent: &[IpAddr], now_ms: u64) -> Vec<IpAddr> {
        let mut probed_at_ms = self.0.lock();
        probed_at_ms
            .retain(|at, at_ms| lent.contains(at) && now_ms.saturating_sub(*at_ms) < PROBE_TTL_MS);
        let is_old = |at: &&IpAddr| {
            let at_ms = probed_at_ms.get(at);
            at_ms.is_none_or(|at_ms| now_ms.saturating_sub(*at_ms) >= REPROBE_AFTER_MS)
        };
        lent.iter().filter(is_old).copied().collect()
    }

    fn record_unused(&self, free: &[IpAddr], now_ms: u64) {
        self.0.lock().extend(free.iter().map(|at| (*at, now_ms)));
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::ProbeCache;

    /// Promise: an address is good for one pod, while the link's answer is new; an older one, one that a pod has had since, and one beside another that
    /// was not asked about, is asked about again.
    #[test]
    fn an_answer_is_good_once_and_for_a_minute() {
        let [a, b, c] = [7, 8, 9].map(|last| IpAddr::from([198, 51, 100, last]));
        let cache = ProbeCache::default();
        assert_eq!(cache.due(&[a, b], 1_000), [a, b]);
        cache.record_unused(&[a, b], 1_000);
        assert_eq!(cache.due(&[a, b, c], 30_000), [c]);
        assert!(cache.take(&[a], 60_000));
        assert!(!cache.take(&[a], 60_000), "a pod had it");
        assert!(!cache.take(&[b], 61_000), "too old");
        cache.record_unused(&[b], 61_000);
        assert!(!cache.take(&[b, c], 61_000), "nobody was asked about one");
        cache.record_unused(&[a], 61_000);
        assert_eq!(cache.due(&[a], 91_000), [a], "asked again in time");
        assert!(cache.take(&[a], 91_000), "and good until then");
        assert!(!cache.take(&[], 91_000));
    }
}
