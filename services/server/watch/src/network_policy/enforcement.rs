//! Determines whether a pod's NetworkPolicies are really enforced, based on the cluster's policy
//! mode and the nodes' reports.

use super::NetworkPolicies;
use super::nodes::Status;
use berth_conventions::reason::Reason;
use berth_domain::Ledger;
use berth_domain::id::{Namespace, NodeName, PodName};
use berth_policy::{Direction, Pod, Policy};
use berth_proto::v1::NetworkPolicyMode;
use berthd_facts::{Facts, PolicyList};
use berthd_replica::failure::Failure;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::time::Instant;

/// A node must start watching its rules within this time after the operator's first report, or that
/// is reported as a problem. Nodes need a moment to reconnect after a leader change.
pub(super) const SETTLE_MS: u64 = 10_000;

pub(super) const UNCHOSEN: &str = "NetworkPolicies are not enforced; set Berth's Helm value network.policy to enforce, audit or off";

/// The reason why a pod's NetworkPolicies are not enforced, although the cluster is configured to
/// enforce them.
pub(super) struct Gap {
    pub reason: Reason,
    /// A clause that describes the problem with the pod or its node, and what to do about it.
    pub cause: String,
}

/// The leader's current view of one cluster's NetworkPolicies, and of the nodes that enforce them.
pub(super) struct Enforcement<'a> {
    pub list: &'a PolicyList,
    pub ledger: &'a Ledger,
    pub nodes: &'a HashMap<String, Status>,
}

/// Returns the note for a pod that is on another plugin's network, where Berth does not filter its
/// traffic. `side` names the direction: "ingress", "egress" or both.
pub(super) fn other_network_note(pod: &Pod, side: impl std::fmt::Display) -> String {
    format!(
        "Pod {}/{} is on another plugin's network, so its {side} rules are that plugin's to enforce, not Berth's; \
         check that the plugin supports NetworkPolicies.",
        pod.namespace, pod.name
    )
}

impl NetworkPolicies {
    /// Runs a query on a snapshot of the ledger and the nodes' statuses. It runs on a blocking
    /// thread, because the caller's thread may be serving ADDs.
    pub(super) async fn query_blocking<R: Send + 'static>(
        &self,
        query: impl FnOnce(&Ledger, &HashMap<String, Status>) -> R + Send + 'static,
    ) -> Result<R, Failure> {
        let ledger = self.0.reads.read_stale(|ledger, _| ledger.clone()).await?;
        let shared = Arc::clone(&self.0);
        let result = tokio::task::spawn_blocking(move || {
            let nodes = shared.nodes.lock().statuses(Instant::now());
            query(&ledger, &nodes)
        });
        result.await.map_err(|_| Failure::Unavailable {
            reason: "this server is shutting down; try another one".into(),
        })
    }
}

impl Enforcement<'_> {
    /// Returns the name of the node's pool if that pool is exempt from NetworkPolicies.
    pub(crate) fn exempt_pool(&self, node: &str) -> Option<String> {
        let node = self
            .ledger
            .node_named(&NodeName::parse_lenient(node).ok()?)?;
        let pool = self
            .ledger
            .pool_of(node)
            .filter(|pool| pool.network_policy_exempt)?;
        Some(pool.name.to_string())
    }

    /// Returns true if another network plugin carries all of the pod's traffic, so that Berth
    /// cannot filter it.
    pub(crate) fn is_on_other_network(&self, facts: &Facts, pod: &Pod) -> bool {
        let Some(key) = Namespace::new(&pod.namespace)
            .ok()
            .zip(PodName::new(&pod.name).ok())
        else {
            return false;
        };
        let cluster = &self.list.cluster;
        let rows = self.ledger.pod_allocations(cluster, &key.0, &key.1);
        !rows.iter().any(|row| row.pod.uid.as_str() == pod.uid)
            && facts
                .policy_pod(cluster, &key)
                .is_some_and(|(fact, _)| fact.is_on_other_network(self.ledger))
    }

    /// Returns the reason why the pod's node does not enforce policies for it, if there is one.
    /// This does not check whether any policy selects the pod, or whether its pool is exempt.
    pub(crate) fn gap(&self, pod: &Pod) -> Option<Gap> {
        let report = self
            .nodes
            .get(&pod.node)
            .and_then(|status| status.report.as_ref());
        let unenforced = report
            .into_iter()
            .flat_map(|report| &report.unenforced)
            .find(|entry| {
                entry
                    .pod
                    .as_ref()
                    .is_some_and(|other| other.name == pod.name && other.namespace == pod.namespace)
            });
        let pod_gap = unenforced.map(|entry| Gap {
            reason: Reason::PodNotEnforced,
            cause: entry.reason.clone(),
        });
        pod_gap.or_else(|| self.node_gap(&pod.node))
    }

    pub(crate) fn node_gap(&self, node: &str) -> Option<Gap> {
        let Status {
            is_watching,
            report,
        } = self.nodes.get(node).cloned().unwrap_or_default();
        let report = report.unwrap_or_default();
        let (reason, cause) = if !report.error.is_empty() {
            (
                Reason::RulesNotInstalled,
                format!(
                    "node {node} cannot install its NetworkPolicy rules: {}; see berth-agent's log on that node",
                    report.error
                ),
            )
        } else if report.mode() == NetworkPolicyMode::Audit
            && self.list.mode == NetworkPolicyMode::Enforce
        {
            (
                Reason::NotEnforced,
                format!(
                    "node {node} only audits NetworkPolicies; start its berth-agent with --network-policy enforce"
                ),
            )
        } else if !is_watching && self.list.synced_ms_ago >= SETTLE_MS {
            let cause = format!(
                "node {node} is not fetching its NetworkPolicy rules; check that berth-agent runs there with --network-policy, and that \
                 berth-cni is the main plugin"
            );
            (Reason::NotEnforced, cause)
        } else {
            return None;
        };
        Some(Gap { reason, cause })
    }

    /// Returns notes on why the cluster's traffic may not be treated as its policies specify, such
    /// as audit mode or outdated reports from the operator.
    pub(crate) fn cluster_notes(&self) -> Vec<String> {
        let mode = match self.list.mode {
            NetworkPolicyMode::Unspecified => Some(format!("{UNCHOSEN}.")),
            NetworkPolicyMode::Off => {
                Some("Berth does not enforce NetworkPolicies: the Helm value network.policy is off.".into())
            }
            NetworkPolicyMode::Audit => {
                Some("Denied connections are reported but not blocked: the Helm value network.policy is audit.".into())
            }
            NetworkPolicyMode::Enforce => None,
        };
        let stale = "berth-operator has stopped reporting, so policies and labels may be out of date; check that it is running.";
        mode.into_iter()
            .chain(self.list.is_stale.then(|| stale.into()))
            .collect()
    }

    /// Returns a note if policies select this pod but may not be enforced for it, because its pool
    /// is exempt or its node has a problem.
    pub(crate) fn pod_note(&self, pod: &Pod, policies: &[Policy]) -> Option<String> {
        let is_wanted =
            [NetworkPolicyMode::Audit, NetworkPolicyMode::Enforce].contains(&self.list.mode);
        let is_selected = policies.iter().any(|policy| {
            Direction::ALL
                .iter()
                .any(|direction| policy.selects(pod, *direction))
        });
        if !is_wanted || !is_selected || pod.node.is_empty() {
            return None;
        }
        let cause = match self.exempt_pool(&pod.node) {
            Some(pool) => format!("its node's pool {pool} is exempt from NetworkPolicies"),
            None => self.gap(pod)?.cause,
        };
        Some(format!(
            "The NetworkPolicies of pod {}/{} may not be enforced: {cause}.",
            pod.namespace, pod.name
        ))
    }
}
