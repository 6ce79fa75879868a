//! Stores the agents' confirmations that they have cut off (fenced) old pods. Agents repeat them in
//! every session renewal, so a new leader has them all within one renewal interval.

use super::Sessions;
use berth_domain::id::{Generation, NodeName, SessionEpoch};
use berth_domain::row::TunnelledNetwork;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// An agent's report on the pods that it has blocked, and the nodes that it has probed. This is the
/// decoded form of the protobuf message with the same name.
#[derive(Clone, Debug, Default)]
pub struct FenceReport {
    pub blocked: BTreeSet<Generation>,
    pub tunnelled: Vec<TunnelledNetwork>,
    pub can_drop: bool,
    pub dropped: BTreeSet<Generation>,
    /// Maps the name of each probed node to whether it answered.
    pub probes: BTreeMap<String, bool>,
}

/// An agent's most recent report on the old pods that it has cut off from the network.
#[derive(Debug)]
pub(super) struct LastReport {
    pub report: Arc<FenceReport>,
    /// The time since which all of the agent's reports have had the current value of `can_drop`.
    since_ms: u64,
}

impl Sessions {
    /// Stores an agent's report on the old pods that it has cut off, replacing its previous report.
    /// Returns the nodes that the agent should probe.
    pub fn report_fences(&self, session: SessionEpoch, report: Arc<FenceReport>) -> Vec<NodeName> {
        let now_ms = self.clock.now_ms();
        let mut state = self.state();
        let alike = state
            .fences
            .get(&session)
            .filter(|last| last.report.can_drop == report.can_drop);
        let since_ms = alike.map_or(now_ms, |last| last.since_ms);
        state
            .fences
            .insert(session, LastReport { report, since_ms });
        state.silent_nodes.keys().cloned().collect()
    }

    pub(crate) fn fence_report(&self, session: SessionEpoch) -> Option<Arc<FenceReport>> {
        Some(Arc::clone(&self.state().fences.get(&session)?.report))
    }

    /// Returns true if the agent has been reporting for a while that it cannot drop old pods'
    /// packets. A short time does not count, because a starting agent must first load its routes.
    pub(crate) fn has_long_been_unable_to_drop(&self, session: SessionEpoch) -> bool {
        let now_ms = self.clock.now_ms();
        let is_lasting = |last: &LastReport| {
            !last.report.can_drop && now_ms >= last.since_ms + self.times.ttl_ms / 3
        };
        self.state().fences.get(&session).is_some_and(is_lasting)
    }

    /// Returns true if the session's renewal is overdue. Time only counts while this server was the
    /// leader and its process was running.
    pub(crate) fn is_overdue(&self, session: SessionEpoch) -> bool {
        self.time_left(session).is_some() && !self.is_recently_renewed(session)
    }

    /// Records that a recovery is currently in progress.
    pub(crate) fn note_recovery(&self) {
        let now_ms = self.clock.now_ms();
        let mut state = self.state();
        state.reopened_by_ms = now_ms + self.times.ttl_ms / 3;
        state.recovered_at_ms = state.served_ms(now_ms).unwrap_or(0);
    }

    /// Returns true if a long lease from before the last recovery may still be valid. A new leader
    /// measures this from the start of its own term.
    pub fn may_have_old_leases(&self) -> bool {
        let served_ms = self.served_ms().unwrap_or(0);
        served_ms < self.state().recovered_at_ms + self.times.with_long_lease().life_ms()
    }

    /// Returns true shortly after a recovery. A recovery ends all sessions, so a running agent may
    /// not have a new one yet.
    pub(crate) fn is_just_recovered(&self) -> bool {
        self.clock.now_ms() < self.state().reopened_by_ms
    }
}
