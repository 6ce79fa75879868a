//! The stream's pure parts without their threads and timers, for the simulation.

use super::backlog::Backlog;
use super::changes::Tracker;
use super::wire;
use berth_domain::Ledger;
use berth_domain::event::EventGroup;
use berth_domain::id::Revision;
use berth_proto::v1::NetworkUpdate;
use prost::Message;

/// gRPC's flag and length before each message.
const FRAME_HEADER_BYTES: usize = 5;

/// One leader's feed.
pub struct RouteFeed {
    tracker: Tracker,
    backlog: Backlog,
}

impl RouteFeed {
    /// Begins where this ledger is.
    pub fn new(ledger: &Ledger) -> Self {
        let tracker = Tracker::new(ledger);
        let backlog = Backlog::new(tracker.head(), ledger);
        Self { tracker, backlog }
    }

    /// `groups` lead up to `ledger`.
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

    /// What brings a node from this position to `ledger`.
    pub fn updates(&self, origin: &str, revision: Revision, ledger: &Ledger) -> Vec<NetworkUpdate> {
        let messages = self.backlog.since(origin, revision).unwrap_or_else(|| {
            let tracker = Tracker::new(ledger);
            let mut messages = wire::snapshot(
                tracker.head(),
                &tracker.everything(ledger),
                wire::Encoding::Plain,
            );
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
