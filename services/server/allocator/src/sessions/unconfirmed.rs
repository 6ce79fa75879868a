//! Tracks released addresses whose release the old node's agent has not confirmed. The sandbox was
//! reported as gone, but if the agent renewed its session recently, the address may still be active
//! on its node.
//!
//! No other pod gets the address until the agent confirms that it has blocked it, or until the
//! agent's lease runs out. This wait is kept only in memory. The ledger has already recorded the
//! release, so a new leader does not repeat the wait.

use berth_domain::id::{Generation, SessionEpoch};
use std::collections::BTreeMap;

/// The allocations that were released without confirmation from their node's agent. The key is the
/// allocation's generation, and the value is that agent's session.
#[derive(Debug, Default)]
pub(super) struct Unconfirmed {
    all: BTreeMap<Generation, SessionEpoch>,
}

// === impl Unconfirmed ===

impl Unconfirmed {
    pub fn add(&mut self, session: SessionEpoch, generation: Generation) {
        self.all.insert(generation, session);
    }

    pub fn remove(&mut self, generation: Generation) {
        self.all.remove(&generation);
    }

    pub fn session(&self, generation: Generation) -> Option<SessionEpoch> {
        self.all.get(&generation).copied()
    }

    /// Marks all of a session's releases as confirmed, except those in `open`, whose addresses are
    /// still active on the node. `open` is `None` if the renewal has no such list. All releases
    /// then count as confirmed.
    pub fn confirm_except(&mut self, session: SessionEpoch, open: Option<&[Generation]>) {
        let is_open = |generation: &Generation| open.is_some_and(|open| open.contains(generation));
        self.all
            .retain(|generation, by| *by != session || is_open(generation));
    }

    pub fn keep(&mut self, is_known: impl Fn(SessionEpoch) -> bool) {
        self.all.retain(|_, session| is_known(*session));
    }
}
