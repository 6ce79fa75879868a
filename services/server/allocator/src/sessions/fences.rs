//! What agents confirm about fences. They repeat it in each renewal, so a new leader has it again within one interval.

use super::Sessions;
use berth_domain::id::{Generation, NodeName, SessionEpoch};
use berth_domain::row::TunnelledNetwork;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The message of this name, decoded.
#[derive(Clone, Debug, Default)]
pub struct FenceReport {
    /// The agent has sent none.
    pub is_too_old: bool,
    pub blocked: BTreeSet<Generation>,
    pub tunnelled: Vec<TunnelledNetwork>,
    pub can_drop: bool,
    pub dropped: BTreeSet<Generation>,
    /// Whether each probed node has answered, by name.
    pub probes: BTreeMap<String, bool>,
}

/// An agent's last report.
#[derive(Debug)]
pub(super) struct LastReport {
    pub report: Arc<FenceReport>,
    /// Since when all reports have had this `can_drop`.
    since_ms: u64,
}

impl Sessions {
    /// Replaces what this session's agent reported before, and returns the nodes that it is to probe.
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

    /// Whether the agent has been unable to drop packets for longer than it takes to load its routes.
    pub(crate) fn has_long_been_unable_to_drop(&self, session: SessionEpoch) -> bool {
        let now_ms = self.clock.now_ms();
        let is_lasting = |last: &LastReport| {
            !last.report.can_drop && now_ms >= last.since_ms + self.times.ttl_ms / 3
        };
        self.state().fences.get(&session).is_some_and(is_lasting)
    }

    /// Whether a renewal is overdue. Only the time in which this leader served counts.
    pub(crate) fn is_overdue(&self, session: SessionEpoch) -> bool {
        self.left(session).is_some() && !self.speaks(session)
    }

    /// Records that a recovery is open now.
    pub(crate) fn note_recovery(&self) {
        let now_ms = self.clock.now_ms();
        let mut state = self.state();
        state.reopened_by_ms = now_ms + self.times.ttl_ms / 3;
        state.recovered_at_ms = state.served_ms(now_ms).unwrap_or(0);
    }

    /// Whether a long lease from before the last recovery may still run. A new leader counts from its own beginning.
    pub fn may_have_old_leases(&self) -> bool {
        let served_ms = self.served_ms().unwrap_or(0);
        served_ms < self.state().recovered_at_ms + self.times.with_long_lease().life_ms()
    }

    /// Whether a living agent may still lack a session, because a recovery has ended all of them.
    pub(crate) fn is_just_recovered(&self) -> bool {
        self.clock.now_ms() < self.state().reopened_by_ms
    }
}
