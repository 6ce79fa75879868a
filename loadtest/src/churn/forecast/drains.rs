//! Tracks the expected number of Deployment pods on each node, as node drains move these pods
//! around.

use std::collections::{BTreeSet, VecDeque};

use crate::scenario::Churn;

pub(super) struct Nodes {
    /// The zone of each node.
    pub(super) zones: Vec<usize>,
    /// The number of schedulable nodes in each zone.
    schedulable: Vec<f64>,
    /// The schedulable nodes, in the order in which they will be drained.
    queue: VecDeque<usize>,
    /// The drained nodes, as pairs of (time at which the node will be uncordoned, node index).
    cordoned: BTreeSet<(u64, usize)>,
    /// The number of Deployment pods on a schedulable node is `own_pods[node] + common_pods`. With
    /// this split, a drain can add pods to every schedulable node just by increasing `common_pods`.
    own_pods: Vec<f64>,
    common_pods: f64,
}

/// The effect of one drain on one zone.
#[derive(Clone, Default)]
pub(super) struct Eviction {
    pub(super) drained_nodes: f64,
    /// The number of Deployment pods on the zone's drained nodes.
    pub(super) pods: f64,
    /// The number of Deployment pods that move to the zone's nodes.
    pub(super) arriving_pods: f64,
    /// The number of schedulable nodes in this zone after the drain, as a fraction of all
    /// schedulable nodes.
    pub(super) remaining_share: f64,
}

impl Nodes {
    /// Assigns the initial pods to the nodes round-robin, as `Plan` does in a real load test. Also
    /// returns the number of initial pods in each zone. That number includes the pods with static
    /// addresses, which never leave their zone.
    pub(super) fn new(churn: &Churn) -> (Self, Vec<f64>) {
        let zones = churn.zones();
        let sets = churn.stateful_sets();
        let statics: u64 = sets.iter().map(|set| u64::from(set.replicas)).sum();
        let deployments = churn.deployments();
        let replicas: u64 = deployments
            .iter()
            .map(|deployment| u64::from(deployment.replicas))
            .sum();
        let mut schedulable = vec![0.0; churn.cidrs.len()];
        let mut zone_pods = schedulable.clone();
        let mut own_pods = Vec::new();
        for (node, zone) in (0..).zip(&zones) {
            let on_node = |pods: u64| pods.saturating_sub(node).div_ceil(churn.nodes.into()) as f64;
            schedulable[*zone] += 1.0;
            zone_pods[*zone] += on_node(statics + replicas);
            own_pods.push(on_node(statics + replicas) - on_node(statics));
        }
        let nodes = Self {
            queue: (0..zones.len()).collect(),
            zones,
            schedulable,
            cordoned: BTreeSet::new(),
            own_pods,
            common_pods: 0.0,
        };
        (nodes, zone_pods)
    }

    /// Drains the next `count` nodes at `at_ms`, and keeps them cordoned until `until_ms`. One node
    /// always stays schedulable. Returns the effect on each zone.
    pub(super) fn drain(&mut self, count: usize, at_ms: u64, until_ms: u64) -> Vec<Eviction> {
        while let Some(&(due_ms, node)) = self.cordoned.first()
            && due_ms <= at_ms
        {
            self.cordoned.pop_first();
            self.own_pods[node] = -self.common_pods;
            self.schedulable[self.zones[node]] += 1.0;
            self.queue.push_back(node);
        }
        let mut evictions = vec![Eviction::default(); self.schedulable.len()];
        for node in self.queue.drain(..count.min(self.queue.len() - 1)) {
            let zone = self.zones[node];
            self.cordoned.insert((until_ms, node));
            self.schedulable[zone] -= 1.0;
            evictions[zone].drained_nodes += 1.0;
            evictions[zone].pods += self.own_pods[node] + self.common_pods;
        }
        // In a real load test, `Scheduler` picks a random node for each evicted pod. If that node
        // is cordoned, the pod goes to the next schedulable node instead. Here, that is the first
        // node in `queue`.
        let evicted: f64 = evictions.iter().map(|eviction| eviction.pods).sum();
        let per_node = evicted / self.zones.len() as f64;
        self.common_pods += per_node;
        for (eviction, schedulable) in evictions.iter_mut().zip(&self.schedulable) {
            eviction.arriving_pods = per_node * schedulable;
            eviction.remaining_share = schedulable / self.queue.len() as f64;
        }
        let next = self.queue[0];
        let redirected = per_node * self.cordoned.len() as f64;
        self.own_pods[next] += redirected;
        evictions[self.zones[next]].arriving_pods += redirected;
        evictions
    }
}
