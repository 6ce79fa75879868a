//! Tracks releases that the old node's agent has not confirmed. If that agent renewed its session
//! recently, the address may still be active on its node, even though the sandbox was reported as
//! gone.
//!
//! No other pod gets the address until the agent confirms that it is blocked, or the agent's lease
//! runs out. The ledger has already recorded the release, so a new leader does not repeat this
//! wait.

use berth_domain::id::{Generation, SessionEpoch};
use std::collections::BTreeMap;

/// Maps each released but unconfirmed allocation, by its generation, to the session of its node's
/// agent.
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

    /// Treats a session's releases as confirmed, except those in `open`, whose addresses are still
    /// active on the node. `None` means that the agent is too old to report this, so all of them
    /// count as confirmed.
    pub fn say(&mut self, session: SessionEpoch, open: Option<&[Generation]>) {
        let is_open = |generation: &Generation| open.is_some_and(|open| open.contains(generation));
        self.all
            .retain(|generation, by| *by != session || is_open(generation));
    }

    pub fn keep(&mut self, is_known: impl Fn(SessionEpoch) -> bool) {
        self.all.retain(|_, session| is_known(*session));
    }
}
