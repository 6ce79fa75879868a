//! A model with watching nodes, which ask for updates only when the model says so.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use berth_policy::{Direction, Model, NodeState, PodKey, WatcherId};
use berth_proto::v1::PolicyUpdate;

use crate::naive::Port;

#[derive(Default)]
pub struct Rig {
    pub model: Model,
    pub nodes: BTreeMap<WatcherId, (String, NodeState)>,
    last_id: u64,
}

impl Rig {
    pub fn watch(&mut self, node: &str) -> WatcherId {
        self.last_id += 1;
        let id = WatcherId(self.last_id);
        self.model.watch(id, node);
        self.nodes.insert(id, (node.into(), NodeState::default()));
        id
    }

    pub fn unwatch(&mut self, id: WatcherId) {
        self.model.unwatch(id);
        self.nodes.remove(&id);
    }

    pub fn pull(&mut self, id: WatcherId) -> Vec<PolicyUpdate> {
        let updates = self.model.updates(id, 1);
        for (place, update) in updates.iter().enumerate() {
            assert_eq!(update.synced, place + 1 == updates.len());
            self.nodes.get_mut(&id).expect("a watcher").1.apply(update);
        }
        updates
    }

    pub fn take_woken(&mut self) -> BTreeSet<WatcherId> {
        &self.model.take_urgent() | &self.model.take_due()
    }

    /// Returns all that was sent.
    pub fn settle(&mut self) -> Vec<PolicyUpdate> {
        self.take_woken()
            .into_iter()
            .flat_map(|id| self.pull(id))
            .collect()
    }
}

/// As a back end must judge it.
pub fn allows(
    state: &NodeState,
    pod: &PodKey,
    direction: Direction,
    peer: IpAddr,
    (protocol, port): Port,
) -> bool {
    let rules = match direction {
        Direction::Ingress => &state.pods[pod].ingress,
        Direction::Egress => &state.pods[pod].egress,
    };
    rules
        .as_ref()
        .is_none_or(|rules| state.allows(rules, peer, protocol as u8, port))
}
