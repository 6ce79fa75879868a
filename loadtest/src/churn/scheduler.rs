//! Chooses nodes for simulated pods. Like the Kubernetes scheduler, it respects each node's pod
//! limit but ignores how full the subnets are.

use std::collections::BTreeMap;

use super::Pod;
use super::plan::{Kind, Replica};
use crate::scenario::Churn;

pub(super) struct Scheduler {
    nodes: Vec<Node>,
    pods_per_node: usize,
    next_pod: u64,
    next_drained: usize,
}

struct Node {
    zone: usize,
    is_cordoned: bool,
    /// The pods on this node, keyed by pod number. This includes pods that are starting or
    /// stopping.
    pods: BTreeMap<u64, Replica>,
}

impl Scheduler {
    pub(super) fn new(churn: &Churn) -> Self {
        let node = |zone| Node {
            zone,
            is_cordoned: false,
            pods: BTreeMap::new(),
        };
        Self {
            nodes: churn.zones().into_iter().map(node).collect(),
            pods_per_node: churn.pods_per_node().unwrap_or(u32::MAX) as usize,
            next_pod: 0,
            next_drained: 0,
        }
    }

    /// Places a new pod on the first node that has room. The search starts at the node with index
    /// `near + offset`. A static pod must stay in the same zone as the node `near`. Returns `None`
    /// if no node has room.
    pub(super) fn place(&mut self, replica: Replica, near: usize, offset: usize) -> Option<Pod> {
        let zone = self.nodes[near].zone;
        let node = self.find(near + offset, |node| {
            node.pods.len() < self.pods_per_node
                && (replica.kind != Kind::Static || node.zone == zone)
        })?;
        let number = self.next_pod;
        self.next_pod += 1;
        self.nodes[node].pods.insert(number, replica);
        Some(Pod {
            number,
            node,
            replica,
        })
    }

    pub(super) fn remove(&mut self, pod: &Pod) {
        self.nodes[pod.node].pods.remove(&pod.number);
    }

    /// Cordons the next schedulable node, and returns it with the replicas that run on it.
    pub(super) fn cordon(&mut self) -> Option<(usize, Vec<Replica>)> {
        // Keep at least one node schedulable. Slow drains overlap, and could otherwise cordon every
        // node of a small cluster.
        self.nodes.iter().filter(|node| !node.is_cordoned).nth(1)?;
        let node = self.find(self.next_drained, |_| true)?;
        self.next_drained = node + 1;
        self.nodes[node].is_cordoned = true;
        Some((node, self.nodes[node].pods.values().copied().collect()))
    }

    pub(super) fn uncordon(&mut self, node: usize) {
        self.nodes[node].is_cordoned = false;
    }

    fn find(&self, from: usize, fits: impl Fn(&Node) -> bool) -> Option<usize> {
        let from = from % self.nodes.len();
        let mut all = (from..self.nodes.len()).chain(0..from);
        all.find(|at| !self.nodes[*at].is_cordoned && fits(&self.nodes[*at]))
    }
}
