//! One peer set (the addresses of the pods that a selector matches), as the leading server stores
//! it. There is no list of members, only one encoded snapshot and a log of recent changes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use berth_proto::v1::PeerSetChange;

use super::SetKey;
use crate::cluster::Cluster;
use crate::node::Member;
use crate::watcher::WatcherId;

/// The lower limit on the capacity of a set's change log.
///
/// Between this limit and `LOG_MAX`, the log holds as many changes as the set has members. A longer
/// log would not help, because sending a full snapshot is no more work than sending that many
/// changes.
const LOG_MIN: usize = 64;
/// The upper limit on the capacity of a set's change log.
const LOG_MAX: usize = 4_096;
/// The maximum number of members in one change message. This limits a message to 36 KiB, so that a
/// watcher that stops reading ties up little memory.
const MEMBERS_PER_CHANGE: usize = 2_048;

#[derive(Debug)]
pub struct Set {
    pub key: SetKey,
    pub watchers: BTreeSet<WatcherId>,
    /// A counter that is incremented whenever a member is added or removed.
    pub version: u64,
    members: usize,
    /// The most recent changes. The flag is true if the member was added, and false if it was
    /// removed.
    log: VecDeque<(Member, bool)>,
    /// The cached snapshot and its version. It is kept only while the log has all changes since
    /// that version. Clones share the encoded bytes.
    snapshot: Option<(u64, Vec<PeerSetChange>)>,
    /// The result of the last call to `delta`: the version that a watcher had, and the changes from
    /// that version to the newest. It is cached because most watchers ask for the same version.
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

    /// Returns the oldest version from which the log still has every later change.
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
        let members: Vec<_> = self
            .key
            .1
            .scan(cluster)
            .into_iter()
            .map(|member| (member, true))
            .collect();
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
        // Changes to one member always alternate between adding and removing it. So each pair of
        // changes to the same member cancels out.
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
            let mut ipv4 = Vec::new();
            let mut ipv6 = Vec::new();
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
