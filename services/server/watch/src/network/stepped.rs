//! A version of the network stream without threads and timers, which the simulator drives step by
//! step.

use super::backlog::Backlog;
use super::changes::Tracker;
use super::wire;
use berth_domain::Ledger;
use berth_domain::event::EventGroup;
use berth_domain::id::Revision;
use berth_proto::v1::NetworkUpdate;
use prost::Message;

/// The size of the header that gRPC puts before each message: a compression flag and the length.
const FRAME_HEADER_BYTES: usize = 5;

/// The network stream of one simulated leader.
pub struct RouteFeed {
    tracker: Tracker,
    backlog: Backlog,
}

impl RouteFeed {
    /// Creates a feed that starts at the ledger's current revision.
    pub fn new(ledger: &Ledger) -> Self {
        let tracker = Tracker::new(ledger);
        let backlog = Backlog::new(tracker.head(), ledger);
        Self { tracker, backlog }
    }

    /// Adds these event groups to the feed. `ledger` must be the state after they were applied.
    pub fn follow(&mut self, groups: &[EventGroup], ledger: &Ledger) {
        if groups
            .iter()
            .try_for_each(|group| self.tracker.follow(group))
            .is_err()
        {
            *self = Self::new(ledger);
        }
        self.backlog.push(ledger.revision(), &self.tracker.take());
    }

    /// Returns the updates that bring a node from this origin and revision to the state of
    /// `ledger`.
    pub fn updates(&self, origin: &str, revision: Revision, ledger: &Ledger) -> Vec<NetworkUpdate> {
        let messages = self.backlog.since(origin, revision).unwrap_or_else(|| {
            let tracker = Tracker::new(ledger);
            let mut messages = wire::snapshot(tracker.head(), &tracker.full_state(ledger));
            messages.push(wire::synced(tracker.head()));
            messages
        });
        let decoded = messages
            .iter()
            .map(|message| NetworkUpdate::decode(&message[FRAME_HEADER_BYTES..]));
        decoded
            .map(|update| update.expect("it was just encoded"))
            .collect()
    }
}
