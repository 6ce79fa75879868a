//! Measures how long each part of the planner's input has been unchanged. These durations are all
//! that the operator keeps in memory between reconcile rounds. If a restart loses them, they start
//! again at zero, which only makes the planner wait longer.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use crate::data::Inventory;
use crate::facts::{Facts, Lock, Server};

/// Remembers when each observed state began.
#[derive(Default)]
pub struct Ages {
    /// Maps the hash of a state to the time at which it was first observed.
    since: BTreeMap<u64, Duration>,
}

/// Collects the states that are observed during one reconcile round, each with the time at which it
/// was first seen.
struct Round {
    previous: BTreeMap<u64, Duration>,
    current: BTreeMap<u64, Duration>,
    now: Duration,
}

impl Round {
    fn age_of(&mut self, state: impl Hash) -> Duration {
        let mut hasher = DefaultHasher::new();
        state.hash(&mut hasher);
        let key = hasher.finish();
        let since = self.previous.get(&key).copied().unwrap_or(self.now);
        self.current.insert(key, since);
        self.now.saturating_sub(since)
    }
}

impl Ages {
    /// Fills in all ages in `facts`. `now` is the time on a monotonic clock.
    pub fn measure(&mut self, facts: &mut Facts, now: Duration) {
        let mut round = Round {
            previous: std::mem::take(&mut self.since),
            current: BTreeMap::new(),
            now,
        };
        for (name, node) in &mut facts.nodes {
            node.age = round.age_of((name, node.is_ready, node.is_usable(), node.is_silent()));
        }
        for server in &mut facts.servers {
            if let Some(pod) = &mut server.pod {
                pod.age = round.age_of((&pod.uid, &pod.node));
            }
            let pod = server.pod.as_ref();
            let pod = pod.map(|pod| (&pod.uid, &pod.node, pod.is_ready, pod.is_outdated));
            let state = server.disk.as_ref().map(|disk| disk.state as u8);
            server.age = round.age_of((&server.name, pod, server.claim_uid(), state));
            let node = server.node();
            let exists = node.is_some_and(|name| facts.nodes.contains_key(name));
            server.node_age = round.age_of(("node", &server.name, node, exists));
        }
        let has_leader = facts.leader.is_some();
        let voters = has_leader.then_some(&facts.record.voters);
        let holder = match &facts.lock {
            Lock::Free => None,
            Lock::Operator(order) => Some(&order.cluster),
            Lock::Person(progress) => Some(progress),
        };
        facts.cluster_age = round.age_of(("cluster", voters, holder));
        let has_ready_server = facts.servers.iter().any(Server::is_ready);
        facts.lock_age = round.age_of(("lock", holder, has_ready_server));
        let inventory = Inventory::of(facts);
        let places = inventory.data.iter();
        let places = places.map(|data| (data.node, data.folder, data.damage.is_some()));
        let hosts = facts.record.hosts.values();
        let hosts = hosts.map(|host| facts.nodes.get(&host.node).map(|node| node.is_silent()));
        let state = (voters, Vec::from_iter(places), Vec::from_iter(hosts));
        facts.loss_age = round.age_of(state);
        self.since = round.current;
    }
}
