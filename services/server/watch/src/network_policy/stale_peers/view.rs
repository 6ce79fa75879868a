//! The leader's record of which peer sets (the addresses that policies allow) one node has in its
//! kernel.

use super::{ACKNOWLEDGED_WITHIN, Entry};
use berth_domain::id::ClusterName;
use berth_policy::{WatcherId, peer_addresses};
use berth_proto::v1::{HeldPeers, PolicyUpdate};
use std::collections::BTreeMap;
use std::net::IpAddr;
use tokio::time::Instant;

/// The maximum number of peer addresses stored for one node, which limits the memory needed for
/// 5,000 nodes. A node with more is assumed to have every address.
const LISTED_MAX: usize = 512;

#[derive(Default)]
pub(super) struct View {
    pub stream: Option<WatcherId>,
    pub cluster: Option<ClusterName>,
    /// The IDs of the node's peer sets. If an update has removed a set, the value is that update's
    /// serial number.
    sets: BTreeMap<u64, Option<u64>>,
    older_sets: Option<OlderSets>,
    /// The serial number of the latest update that the node must acknowledge.
    sent: u64,
    /// The serial number of the latest update sent to the node. Updates after `sent` and up to this
    /// one did not change the node's peer sets.
    unchanged_until: u64,
    /// The node has applied all removals up to this serial number.
    applied: u64,
    /// When we began to wait for an acknowledgement from the node, or `None` if none is
    /// outstanding.
    owed_since: Option<Instant>,
    sent_revision: u64,
    /// The node's rules contain no allocation newer than this ledger revision. It advances with
    /// `sent_revision`, but only as long as the node keeps acknowledging its updates.
    revision: u64,
}

/// The sets of allowed addresses that a node had before its current stream began. They may come
/// from an earlier leader, so this leader may not know which policies they belong to.
#[derive(Default)]
struct OlderSets {
    /// The addresses in these sets in ascending order, or `None` if they are unknown.
    members: Option<Vec<IpAddr>>,
    /// The serial number at which these sets were inferred from the node's pods. Later removals are
    /// checked against `View::sets` instead.
    inferred_at: Option<u64>,
    /// The serial number of the snapshot that replaces these sets.
    dropped_at: Option<u64>,
}

impl View {
    pub fn new(serial: u64) -> Self {
        Self {
            applied: serial,
            ..Self::default()
        }
    }

    pub(crate) fn set_held(&mut self, held: &HeldPeers, revision: u64) {
        let members = held.addresses.iter().flat_map(peer_addresses::decode);
        let members = Vec::from_iter(members.take(LISTED_MAX + 1));
        self.revision = self.revision.max(revision);
        self.older_sets = Some(OlderSets {
            members: (members.len() <= LISTED_MAX).then_some(members),
            ..OlderSets::default()
        });
    }

    /// Assumes that the node's rules may allow any address that was allocated up to `revision`.
    /// This does not override a list of addresses that the node has reported.
    pub(crate) fn assume_any_peers(&mut self, revision: u64) {
        self.older_sets.get_or_insert_default();
        self.revision = self.revision.max(revision);
    }

    /// Records that the policies of the node's pods use the peer sets `ids`. Only has an effect if
    /// the node has rules from an earlier stream, and we don't know which addresses those allow.
    pub(crate) fn infer_sets(&mut self, ids: Vec<u64>, serial: u64) {
        match &mut self.older_sets {
            Some(OlderSets {
                members: Some(_), ..
            })
            | None => return,
            Some(_) if ids.is_empty() => self.older_sets = None,
            Some(older) => older.inferred_at = Some(serial),
        }
        self.sets.extend(ids.into_iter().map(|id| (id, None)));
    }

    /// Records that these updates were sent to the node. Returns `serial` if they change its peer
    /// sets and so must be acknowledged, and 0 otherwise.
    pub(crate) fn sent(&mut self, serial: u64, updates: &[PolicyUpdate], now: Instant) -> u64 {
        self.unchanged_until = serial;
        if !updates.iter().any(changes_sets) {
            if self.owed_since.is_none() {
                self.applied = serial;
            }
            return 0;
        }
        updates
            .iter()
            .for_each(|update| self.follow(update, serial));
        self.sent = serial;
        if now < *self.owed_since.get_or_insert(now) + ACKNOWLEDGED_WITHIN {
            self.revision = self.revision.max(self.sent_revision);
        }
        serial
    }

    fn follow(&mut self, update: &PolicyUpdate, serial: u64) {
        self.sent_revision = update.revision;
        if update.begins_snapshot {
            let older = self
                .older_sets
                .iter_mut()
                .map(|older_sets| &mut older_sets.dropped_at);
            for dropped_at in self.sets.values_mut().chain(older) {
                *dropped_at = Some(serial);
            }
        }
        self.sets
            .extend(update.removed_sets.iter().map(|id| (*id, Some(serial))));
        self.sets
            .extend(update.sets.iter().map(|change| (change.id, None)));
    }

    pub fn acknowledged(&mut self, serial: u64, now: Instant) {
        if serial <= self.applied || serial > self.sent {
            return;
        }
        let is_latest = serial == self.sent;
        self.applied = if is_latest {
            self.unchanged_until
        } else {
            serial
        };
        self.owed_since = (!is_latest).then_some(now);
        self.revision = self.revision.max(self.sent_revision);
        let is_dropped = |dropped_at: Option<u64>| dropped_at.is_some_and(|at| at <= serial);
        self.sets.retain(|_, dropped_at| !is_dropped(*dropped_at));
        self.older_sets
            .take_if(|older| is_dropped(older.dropped_at));
    }

    pub fn admits(&self, entry: &Entry) -> bool {
        if entry.serial <= self.applied || entry.holder.generation > self.revision {
            return false;
        }
        match (&entry.set, &self.older_sets) {
            (Some((cluster, id)), _) => self.has_set(cluster, *id),
            (None, Some(older)) => {
                older.inferred_at.is_none_or(|at| entry.serial <= at)
                    && self.may_hold(entry.address)
            }
            (None, None) => false,
        }
    }

    pub(crate) fn may_hold(&self, address: IpAddr) -> bool {
        let members = self
            .older_sets
            .as_ref()
            .and_then(|older| older.members.as_ref());
        members.is_none_or(|members| members.binary_search(&address).is_ok())
    }

    pub(crate) fn has_set(&self, cluster: &ClusterName, id: u64) -> bool {
        self.sets.contains_key(&id) && self.cluster.as_ref() == Some(cluster)
    }

    pub(crate) fn has_older_sets(&self) -> bool {
        let older = self.older_sets.as_ref();
        older.is_some_and(|sets| !sets.members.as_ref().is_some_and(Vec::is_empty))
    }

    pub(crate) fn has_peers(&self) -> bool {
        !self.sets.is_empty() || self.has_older_sets()
    }
}

fn changes_sets(update: &PolicyUpdate) -> bool {
    update.begins_snapshot
        || update.revoked.is_some()
        || !update.sets.is_empty()
        || !update.removed_sets.is_empty()
}
