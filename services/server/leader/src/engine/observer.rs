//! Receives raft's events on the raft thread, and distributes them:
//! - Applied changes go to the history and to the streams that agents watch. On the leader, they
//!   also go to the router.
//! - Changes to the cluster's members go to the connections between servers.
//! - Certificate revocations go to the listeners.

use super::{Registered, Revoked, Stopped as Fault};
use crate::reads::ClientEndpoints;
use berth_actors::Address;
use berth_domain::event::EventGroup;
use berth_domain::id::{MemberId, Principal, Revision};
use berth_domain::row::{Change, Identity, Member};
use berth_raft::driver::event::{Event, Sink, Stopped};
use berthd_allocator::router::{Router, Turn};
use berthd_replica::feed::Applied;
use berthd_replica::history::Feeder;
use berthd_replica::machine::{LedgerMachine, Restored};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use tokio::sync::{broadcast, mpsc, watch};

pub(super) struct RaftObserver {
    pub feeder: Feeder,
    /// Broadcasts the applied changes. Sending fails only if there is no subscriber, as in the
    /// simulator.
    pub applied: broadcast::Sender<Applied>,
    pub router: Address<Router>,
    /// The data of the most recently restored snapshot. It is taken out of here when it is
    /// published.
    pub restored: Arc<Mutex<Option<Restored>>>,
    /// The ledger revision at which the cluster members last changed.
    pub revision: Revision,
    pub members: BTreeMap<MemberId, Arc<Member>>,
    pub endpoints: ClientEndpoints,
    pub registered: watch::Sender<Registered>,
    pub revoked: watch::Sender<Revoked>,
    pub faults: mpsc::UnboundedSender<Fault>,
    pub is_first: bool,
    /// True if this replica was the leader in the last role event passed to the router.
    pub leads: bool,
}

// === impl RaftObserver ===

impl RaftObserver {
    pub fn sink(mut self) -> Sink<LedgerMachine> {
        Box::new(move |events| self.on_events(events))
    }

    fn on_events(&mut self, events: Vec<Event<LedgerMachine>>) {
        // A snapshot that was restored at startup produces no event, so publish it before handling
        // the first events.
        if std::mem::replace(&mut self.is_first, false) {
            let installed =
                |event: &Event<LedgerMachine>| matches!(event, Event::SnapshotInstalled { .. });
            if !events.iter().any(installed) {
                self.take_restored();
            }
        }
        for event in &events {
            match event {
                Event::Applied { index, effect, .. } => {
                    self.feeder.applied(*index, &effect.groups);
                    self.take_changes(&effect.groups);
                    drop(
                        self.applied
                            .send(Applied::Groups(Arc::clone(&effect.groups))),
                    );
                }
                Event::SnapshotInstalled { .. } => {
                    self.take_restored();
                    drop(self.applied.send(Applied::Snapshot));
                }
                Event::Stopped(Stopped::Shutdown) => {}
                Event::Stopped(stopped) => report_fault(&self.faults, stopped),
                Event::Role(_) | Event::Dropped { .. } | Event::MembershipChanged { .. } => {}
            }
        }
        self.notify_router(events);
    }

    /// Forwards raft events to the router. `Applied` events are skipped while this replica is not
    /// the leader. The router does not need them then, because a follower has no actors and a new
    /// leader starts by reading the ledger.
    ///
    /// The role can change within a batch, so it is checked for each event. Entries applied before
    /// the leadership was lost must still reach the journal, where they complete pending commands.
    /// The journal fails the remaining commands when it sees the role change.
    fn notify_router(&mut self, mut events: Vec<Event<LedgerMachine>>) {
        events.retain(|event| {
            if let Event::Role(role) = event {
                self.leads = role.leads();
            }
            self.leads || !matches!(event, Event::Applied { .. })
        });
        if !events.is_empty() {
            self.router.deliver(Turn(events));
        }
    }

    fn take_restored(&mut self) {
        let restored = self.restored.lock().take();
        let Some(Restored {
            place,
            members,
            identities,
        }) = restored
        else {
            return;
        };
        let mut revoked = Revoked::clone(&identities);
        revoked.retain(|_, row| !row.revocations.is_empty());
        self.revoked.send_replace(revoked);
        self.feeder.restored(place);
        self.revision = place.revision;
        self.members = members
            .into_iter()
            .map(|member| (member.id, member))
            .collect();
        self.publish_members();
    }

    fn take_changes(&mut self, groups: &[EventGroup]) {
        let mut is_changed = false;
        let changes = groups.iter().flat_map(|group| {
            let revision = group.revision;
            group.changes.iter().map(move |change| (revision, change))
        });
        for (revision, change) in changes {
            if let Change::Identity { name, after, .. } = change {
                self.take_identity(name, after.as_ref());
            }
            if let Change::Member { id, after, .. } = change {
                is_changed = true;
                self.revision = revision;
                match after {
                    Some(row) => self.members.insert(*id, Arc::clone(row)),
                    None => self.members.remove(id),
                };
            }
        }
        if is_changed {
            self.publish_members();
        }
    }

    /// Updates the published certificate revocations after a client identity has changed.
    ///
    /// Each notification wakes every open connection, so subscribers are notified only if the
    /// revocations have changed. For example, recording a node's new certificate causes no
    /// notification.
    fn take_identity(&self, name: &Principal, row: Option<&Arc<Identity>>) {
        self.revoked.send_if_modified(|revoked| {
            let Some(row) = row.filter(|row| !row.revocations.is_empty()) else {
                return revoked.remove(name).is_some();
            };
            let before = revoked.insert(name.clone(), Arc::clone(row));
            before.is_none_or(|before| before.revocations != row.revocations)
        });
    }

    fn publish_members(&self) {
        let rows: Vec<Arc<Member>> = self.members.values().cloned().collect();
        {
            let mut endpoints = self.endpoints.write();
            for member in &rows {
                endpoints.insert(member.id, member.client_endpoint.clone());
            }
        }
        let revision = self.revision;
        self.registered.send_replace(Registered { revision, rows });
    }
}

/// Reports the error that stopped the replica to the engine's owner, as a single line that includes
/// all its causes.
pub(super) fn report_fault(faults: &mpsc::UnboundedSender<Fault>, error: &dyn Error) {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text.push_str(": ");
        text.push_str(&error.to_string());
        cause = error.source();
    }
    if faults.send(Fault(text)).is_err() {
        tracing::debug!("the engine is gone, nobody hears why");
    }
}
