//! Distinguishes a node that is being removed on purpose from one that has failed. The result only
//! affects which problems are reported. It does not prove that the node's pods have stopped.

use super::list::{List, normalize_node_name};
use super::{Facts, PodFact};
use berth_conventions::kind::Kind;
use berth_domain::Ledger;
use berth_domain::id::NodeName;

/// A deliberate action that explains why a node has stopped reporting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Departure {
    /// The Node has been deleted or marked as out of service.
    Deleted,
    /// The Node is cordoned and has been drained. Only pods that a drain does not evict are left on
    /// it.
    Drained,
}

impl Facts {
    /// Returns the names of the cordoned Nodes, in order. Stale Kubernetes state is used too.
    pub fn cordoned_nodes(&self) -> Vec<String> {
        let state = self.state();
        let lists = state
            .real_clusters()
            .filter_map(|(_, known)| known.current.as_ref());
        let nodes = lists.flat_map(|list| list.nodes.values());
        let mut names = Vec::from_iter(
            nodes
                .filter(|node| node.cordoned)
                .map(|node| node.name.clone()),
        );
        names.sort();
        names
    }

    /// Returns how `node` is being removed, or `None` if there is no sign of a deliberate removal.
    /// Stale Kubernetes state is used too, so that a restart of the operator does not change the
    /// answer.
    pub fn departure(&self, ledger: &Ledger, node: &str) -> Option<Departure> {
        let name = normalize_node_name(node);
        let row = NodeName::parse_lenient(node)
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
            // The node is in no list. Conclude that its Node was deleted only if both of these
            // hold:
            // - The node registered itself. A machine that an administrator registered may never
            //   have had a Node.
            // - All clusters have a complete list. A list that is still loading may yet contain the
            //   Node.
            let had_node = row.is_some_and(|row| row.joined)
                && lists().count() == state.real_clusters().count();
            let is_deleted = lists().any(|list| list.has_lost_node(&name, |_| had_node));
            return is_deleted.then_some(Departure::Deleted);
        };
        if fact.out_of_service {
            return Some(Departure::Deleted);
        }
        // If the Node is still Ready but its agent has no session, then only the agent is down,
        // which is a fault. Had the machine been stopped, Kubernetes would have marked the Node as
        // not Ready before the session expired.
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
    pod.is_terminating || matches!(Kind::of(&pod.owner), Kind::DaemonSet | Kind::Node)
}
