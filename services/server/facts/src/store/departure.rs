//! Tells a node that is taken away on purpose from one that has failed. Only findings go by this; it proves nothing about pods.

use super::list::{List, said};
use super::{Facts, PodFact};
use berth_domain::Ledger;
use berth_domain::id::NodeName;

/// Why a node may fall silent without a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Departure {
    /// The Node is deleted, or out of service.
    Deleted,
    /// The Node is cordoned, and has only the pods that a drain leaves.
    Drained,
}

impl Facts {
    /// The node's departure by the last lists, however old, so that an operator's restart does not undo it.
    pub fn departure(&self, ledger: &Ledger, node: &str) -> Option<Departure> {
        let name = said(node);
        let row = NodeName::said(node)
            .ok()
            .and_then(|name| ledger.node_named(&name));
        let state = self.state();
        let lists = || {
            state
                .real_clusters()
                .filter_map(|(_, known)| known.current.as_ref())
        };
        let Some((list, fact)) = lists().find_map(|list| Some((list, list.nodes.get(&name)?)))
        else {
            // A machine that an administrator registered may never have had a Node, and a list that is still to come may have it.
            let had_node = row.is_some_and(|row| row.joined)
                && lists().count() == state.real_clusters().count();
            let is_deleted = lists().any(|list| list.has_lost_node(&name, |_| had_node));
            return is_deleted.then_some(Departure::Deleted);
        };
        if fact.out_of_service {
            return Some(Departure::Deleted);
        }
        // Kubernetes notices a stopped machine before its session ends.
        let lacks_only_agent =
            fact.ready && row.is_none_or(|row| ledger.open_session(row.id).is_none());
        (fact.cordoned && !lacks_only_agent && list.is_drained(&name)).then_some(Departure::Drained)
    }
}

impl List {
    fn is_drained(&self, node: &str) -> bool {
        let keys = self.scheduled.get(node).into_iter().flatten();
        keys.filter_map(|key| self.pods.get(key))
            .all(|pod| outlasts_a_drain(pod))
    }
}

fn outlasts_a_drain(pod: &PodFact) -> bool {
    pod.is_terminating || matches!(pod.owner.split_once('/'), Some(("DaemonSet" | "Node", _)))
}
