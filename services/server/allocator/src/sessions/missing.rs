//! Tracks the sandboxes that a node's agent reports as missing, so that their addresses can be
//! garbage-collected safely.
//!
//! A static address is released once the agent has reported its sandbox as missing for 30 seconds
//! without interruption. For a dynamic address, the pod must also have been gone from Kubernetes
//! for that long. If the agent or the operator is uncertain, it reports nothing, and the address
//! stays allocated.

use berth_domain::command::FactsVersion;
use berth_domain::id::{AttachmentKey, Generation, SessionEpoch};
use berth_domain::row::Allocation;
use std::collections::BTreeMap;
use std::sync::Arc;

/// How long a sandbox must be reported as missing before its addresses are released. This time
/// spans at least two checks by the agent. They are so far apart that an incomplete listing, a
/// stale cache or a restart cannot affect both.
pub(crate) const AGREED_AFTER_MS: u64 = 30_000;

/// A sandbox that an agent currently reports as missing.
#[derive(Clone, Debug)]
pub struct Missed {
    /// The sandbox's allocation in the ledger.
    pub allocation: Arc<Allocation>,
    /// The version of the Kubernetes state in which no pod has the allocation's UID, or `None` if
    /// the pod may still exist.
    pub without_pod: Option<FactsVersion>,
}

/// A sandbox that has been reported as missing for long enough to be released.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gone {
    /// The session of the agent that reported the sandbox as missing.
    pub session: SessionEpoch,
    /// The allocation to release.
    pub allocation: Arc<Allocation>,
    /// Set if the pod has also been gone from Kubernetes for long enough. It is the version of the
    /// state that shows this.
    pub without_pod: Option<FactsVersion>,
}

/// The sandboxes that each session's agent reports as missing.
#[derive(Debug, Default)]
pub(super) struct Missing {
    rows: BTreeMap<SessionEpoch, BTreeMap<Arc<AttachmentKey>, Row>>,
    gone: Vec<Gone>,
}

#[derive(Debug)]
struct Row {
    allocation: Arc<Allocation>,
    /// The time since which the agent has reported the sandbox as missing.
    since_ms: u64,
    /// The time since which the pod has been gone from Kubernetes, if it is.
    without_pod_since_ms: Option<u64>,
}

// === impl Missing ===

impl Missing {
    /// Replaces the list of sandboxes that a session's agent reports as missing. A sandbox that is
    /// no longer listed has been found again, so its timer is dropped.
    pub fn replace(&mut self, session: SessionEpoch, missed: Vec<Missed>, now_ms: u64) {
        let mut before = self.rows.remove(&session).unwrap_or_default();
        let mut rows = BTreeMap::new();
        for Missed {
            allocation,
            without_pod,
        } in missed
        {
            let known = before
                .remove(&allocation.key)
                .filter(|row| row.allocation.generation == allocation.generation);
            let row = Row {
                since_ms: known.as_ref().map_or(now_ms, |row| row.since_ms),
                without_pod_since_ms: without_pod.map(|_| {
                    known
                        .and_then(|row| row.without_pod_since_ms)
                        .unwrap_or(now_ms)
                }),
                allocation,
            };
            let is_agreed = |since_ms: u64| now_ms >= since_ms + AGREED_AFTER_MS;
            let without_pod =
                without_pod.filter(|_| row.without_pod_since_ms.is_some_and(is_agreed));
            if is_agreed(row.since_ms) && (row.allocation.claim.is_some() || without_pod.is_some())
            {
                self.gone.push(Gone {
                    session,
                    allocation: Arc::clone(&row.allocation),
                    without_pod,
                });
            }
            rows.insert(Arc::clone(&row.allocation.key), row);
        }
        if !rows.is_empty() {
            self.rows.insert(session, rows);
        }
    }

    /// Returns true if this session's agent currently reports the sandbox of this allocation as
    /// missing.
    pub fn has(&self, session: SessionEpoch, generation: Generation) -> bool {
        let mut rows = self
            .rows
            .get(&session)
            .into_iter()
            .flat_map(BTreeMap::values);
        rows.any(|row| row.allocation.generation == generation)
    }

    /// Drops the reports of all sessions that are no longer open.
    pub fn keep(&mut self, is_open: impl Fn(SessionEpoch) -> bool) {
        self.rows.retain(|session, _| is_open(*session));
        self.gone.retain(|gone| is_open(gone.session));
    }

    pub(crate) fn take_gone(&mut self) -> Vec<Gone> {
        std::mem::take(&mut self.gone)
    }
}
