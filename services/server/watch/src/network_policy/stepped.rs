//! A version of the NetworkPolicy feed without its thread and timers, which the simulator drives
//! step by step.

use super::hub::Hub;
use berth_domain::Ledger;
use berth_domain::event::EventGroup;
use berth_policy::WatcherId;
use berth_proto::v1::{PolicyUpdate, WatchPoliciesRequest};
use berthd_facts::Facts;
use std::sync::Arc;
use tokio::time::Instant;

/// The NetworkPolicy streams of one simulated leader.
pub struct PolicyFeed(Hub);

impl PolicyFeed {
    /// Creates a feed that starts at the ledger's current revision.
    pub fn new(ledger: &Ledger, facts: &Facts) -> Self {
        facts.start_policy_journal(Arc::default());
        let mut hub = Hub::default();
        hub.load(ledger, Instant::now());
        hub.stale_peers.take_over(ledger, 1, Instant::now());
        Self(hub)
    }

    /// Opens a node's stream, and returns its ID.
    pub fn open(&mut self, request: WatchPoliciesRequest, ledger: &Ledger) -> WatcherId {
        self.0.open(request, ledger.revision()).0
    }

    /// Closes a node's stream.
    pub fn close(&mut self, id: WatcherId) {
        self.0.close(id);
    }

    /// Runs one iteration of the feed with these event groups. `ledger` must be the state after
    /// they were applied.
    pub fn follow(&mut self, groups: &[EventGroup], ledger: &Ledger, facts: &Facts) {
        let hub = &mut self.0;
        let now = Instant::now();
        if groups
            .iter()
            .try_for_each(|group| hub.follow(group, now))
            .is_err()
        {
            hub.load(ledger, now);
        }
        let ready = hub.ready(now, |node| facts.policy_cluster_of(node));
        for changes in facts.take_policy_changes() {
            hub.apply_changes(changes);
        }
        for (id, cluster) in ready {
            hub.attach(id, cluster);
        }
        hub.check_held_peers(ledger);
        hub.take_due();
        hub.stale_peers.review();
    }

    /// Returns the updates that the node still needs, or `None` if it must open a new stream.
    pub fn updates(&mut self, id: WatcherId) -> Option<Vec<PolicyUpdate>> {
        (!self.0.must_restart(id)).then(|| self.0.updates(id, Instant::now()))
    }
}
