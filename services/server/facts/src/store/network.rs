//! Stores each Kubernetes cluster's network configuration, and the kubelet's errors for pods whose
//! network setup failed.

use super::list::{FACTS_MAX, List, is_supported};
use super::{Facts, NamedPod};
use berth_domain::id::ClusterName;
use berth_proto::v1;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The networks and addresses that a Kubernetes cluster uses apart from its pod subnets.
#[derive(Clone, Debug)]
pub struct ClusterNetwork {
    pub cluster: ClusterName,
    pub fact: v1::ClusterNetworkFact,
    /// Maps each Node address to the Node's name. Virtual and Windows nodes are left out, because a
    /// virtual Node may show its pod's address as its own.
    pub nodes: BTreeMap<IpAddr, String>,
}

pub(super) struct FailedSandbox {
    since_ms: u64,
    last_ms: u64,
    message: String,
}

impl List {
    pub(super) fn take_failed_sandbox(&mut self, fact: v1::WorkloadFact) {
        let key = (fact.namespace, fact.name);
        let before = self.failed_sandboxes.remove(&key);
        if !fact.gone && self.failed_sandboxes.len() < FACTS_MAX {
            let since_ms = before.map_or(self.last_report_ms, |failure| failure.since_ms);
            let message = fact.sandbox_failure.unwrap_or_default();
            self.failed_sandboxes.insert(
                key,
                FailedSandbox {
                    since_ms,
                    last_ms: self.last_report_ms,
                    message,
                },
            );
        }
    }
}

impl Facts {
    /// Returns the network configuration of each cluster in which Berth is the primary pod network.
    /// Stale data is used too.
    pub fn pod_networks(&self) -> Vec<ClusterNetwork> {
        let state = self.state();
        let lists = Vec::from_iter(state.real_clusters().filter_map(|(cluster, known)| {
            let list = known.current.as_ref()?;
            let fact = list.network.clone().filter(|fact| !fact.is_secondary)?;
            Some((cluster.clone(), fact, list.nodes.clone()))
        }));
        drop(state);
        let found = lists.into_iter().map(|(cluster, fact, nodes)| {
            let nodes = nodes.values().filter(|node| is_supported(node));
            let addresses = nodes.flat_map(|node| {
                let parsed = node.addresses.iter().flat_map(|text| text.parse());
                parsed.map(|address| (address, node.name.clone()))
            });
            ClusterNetwork {
                cluster,
                fact,
                nodes: addresses.collect(),
            }
        });
        found.collect()
    }

    /// Returns true if Berth runs alongside another pod network in this cluster. Stale data is used
    /// too.
    pub fn has_other_network(&self, cluster: &ClusterName) -> bool {
        let state = self.state();
        let known = state.clusters.get(cluster);
        let beside =
            known.and_then(|known| known.current.as_ref()?.network.as_ref()?.beside.as_ref());
        beside.is_some_and(|beside| !beside.cidrs.is_empty())
    }

    /// Returns the kubelet's latest error about setting up the pod's network, but only if the
    /// problem has lasted. The first such error must be at least `for_ms` old. If `must_repeat` is
    /// true, the first and the latest error must also be at least `for_ms` apart.
    pub fn sandbox_failure(
        &self,
        pod: &NamedPod,
        for_ms: u64,
        must_repeat: bool,
    ) -> Option<String> {
        let key = (
            pod.namespace.to_string(),
            format!("FailedSandbox/{}", pod.fact.uid),
        );
        let state = self.state();
        let list = state.clusters.get(&pod.cluster)?.current.as_ref()?;
        let failure = list.failed_sandboxes.get(&key)?;
        let until_ms = if must_repeat {
            failure.last_ms
        } else {
            list.last_report_ms
        };
        (until_ms >= failure.since_ms + for_ms).then(|| failure.message.clone())
    }
}
