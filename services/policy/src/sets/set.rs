//! One peer set. It keeps no list of its members: only one encoded snapshot, and its newest changes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use berth_proto::v1::PeerSetChange;

use super::SetKey;
use crate::cluster::Cluster;
use crate::node::Member;
use crate::watcher::WatcherId;

/// A set remembers as many changes as it has members, within these bounds. Beyond that a snapshot is no more work.
const LOG_MIN: usize = 64;
const LOG_MAX: usize = 4_096;
/// At most 36 KiB, so that a watcher that does not read holds little memory.
const MEMBERS_PER_CHANGE: usize = 2_048;

#[derive(Debug)]
pub struct Set {
    pub key: SetKey,
    pub watchers: BTreeSet<WatcherId>,
    /// Counts its changes.
    pub version: u64,
    members: usize,
    /// The newest changes: true = added.
    log: VecDeque<(Member, bool)>,
    /// With its version, which the log reaches back to. Clones share the bytes.
    snapshot: Option<(u64, Vec<PeerSetChange>)>,
    /// From a version to the newest. Most watchers ask for the same.
    last_delta: Option<(u64, Vec<PeerSetChange>)>,
}

impl Set {
    pub fn new(key: SetKey) -> Self {
        Self {
            key,
            watchers: BTreeSet::new(),
            version: 0,
            members: 0,
            log: VecDeque::new(),
            snapshot: None,
            last_delta: None,
        }
    }

    /// The log has every change after this version.
    pub fn oldest(&self) -> u64 {
        self.version - self.log.len() as u64
    }

    pub fn record(&mut self, member: Member, is_added: bool) {
        self.version += 1;
        self.members = self
            .members
            .saturating_add_signed(if is_added { 1 } else { -1 });
        self.log.push_back((member, is_added));
        let excess = self
            .log
            .len()
            .saturating_sub(self.members.clamp(LOG_MIN, LOG_MAX));
        self.log.drain(..excess);
        let oldest = self.oldest();
        self.snapshot.take_if(|(version, _)| *version < oldest);
        self.last_delta = None;
    }

    pub fn snapshot(&mut self, cluster: &Cluster, id: u64) -> (u64, Vec<PeerSetChange>) {
        if let Some(snapshot) = &self.snapshot {
            return snapshot.clone();
        }
        let members = self.key.1.scan(cluster).into_iter();
        let members: Vec<_> = members.map(|member| (member, true)).collect();
        self.members = members.len();
        let mut changes = self.encode(id, &members);
        if changes.is_empty() {
            changes.push(self.encode_one(id, &[]));
        }
        changes[0].reset = true;
        self.snapshot.insert((self.version, changes)).clone()
    }

    pub fn delta(&mut self, id: u64, known: u64) -> Vec<PeerSetChange> {
        if known == self.version {
            return Vec::new();
        }
        if let Some((_, changes)) = self.last_delta.as_ref().filter(|(from, _)| *from == known) {
            return changes.clone();
        }
        // A member's changes alternate, so two of them cancel out.
        let mut net = BTreeMap::new();
        for (member, is_added) in self.log.range((known - self.oldest()) as usize..) {
            if net.remove(member).is_none() {
                net.insert(*member, *is_added);
            }
        }
        let changes = self.encode(id, &Vec::from_iter(net));
        self.last_delta = Some((known, changes.clone()));
        changes
    }

    fn encode(&self, id: u64, members: &[(Member, bool)]) -> Vec<PeerSetChange> {
        let chunks = members.chunks(MEMBERS_PER_CHANGE);
        chunks.map(|some| self.encode_one(id, some)).collect()
    }

    fn encode_one(&self, id: u64, members: &[(Member, bool)]) -> PeerSetChange {
        let has_ports = self.key.1.port.is_some();
        let [removed, added] = [false, true].map(|wanted| {
            let (mut ipv4, mut ipv6) = (Vec::new(), Vec::new());
            for (member, _) in members.iter().filter(|(_, is_added)| *is_added == wanted) {
                member.encode(has_ports, &mut ipv4, &mut ipv6);
            }
            (ipv4, ipv6)
        });
        PeerSetChange {
            id,
            has_ports,
            reset: false,
            removed_ipv4: removed.0.into(),
            removed_ipv6: removed.1.into(),
            added_ipv4: added.0.into(),
            added_ipv6: added.1.into(),
        }
    }
}
