//! Reports, for each NetworkPolicy, where it is not enforced and why.

use super::NetworkPolicies;
use super::enforcement::{Enforcement, Gap, SETTLE_MS, UNCHOSEN};
use super::nodes::Status;
use berth_conventions::kind::Kind;
use berth_conventions::reason::Reason;
use berth_domain::id::{Namespace, PodName};
use berth_policy::{Direction, ENTRIES_MAX, Pod, Policy};
use berth_proto::v1::NetworkPolicyMode;
use berthd_facts::{Facts, Lookup};
use berthd_leader::trouble::{Subject, Trouble};
use berthd_replica::failure::Failure;
use std::collections::{BTreeMap, HashSet};

/// The maximum number of pods that are examined. A sample is enough, because each reported problem
/// names only one pod as an example.
const PODS_MAX: usize = 5_000;

const NO_NODE: &str = "no node enforces NetworkPolicies. Berth cannot enforce them as an IPAM-only plugin: make berth-cni the main plugin, \
 or set the Helm value network.policy=off if another plugin enforces them";

impl NetworkPolicies {
    /// Returns the current NetworkPolicy problems of all clusters.
    pub async fn troubles(&self) -> Result<Vec<Trouble>, Failure> {
        let mut troubles = self.node_troubles();
        troubles.extend(self.policy_troubles().await?);
        Ok(troubles)
    }

    /// Returns one problem for each node that still applies a previous pod's NetworkPolicy
    /// permissions to an address that a new pod now has. The message names the first such address.
    fn node_troubles(&self) -> Vec<Trouble> {
        let reuses = self.0.reuses.lock();
        let mut firsts = Vec::from_iter(reuses.iter());
        firsts.dedup_by(|next, kept| next.node == kept.node);
        let troubles = firsts.into_iter().map(|reuse| Trouble {
            reason: Reason::StalePolicyPeer,
            subject: Subject::node(&reuse.node),
            message: reuse.to_string(),
        });
        troubles.collect()
    }

    async fn policy_troubles(&self) -> Result<Vec<Trouble>, Failure> {
        let facts = self.0.reads.facts().clone();
        let mut lists = facts.policy_lists();
        lists.retain(|list| list.mode != NetworkPolicyMode::Off && !list.policies.is_empty());
        if lists.is_empty() {
            return Ok(Vec::new());
        }
        let found = self.query_blocking(move |ledger, nodes| {
            let all = lists.iter().flat_map(|list| {
                Enforcement {
                    list,
                    ledger,
                    nodes,
                }
                .troubles(&facts)
            });
            all.collect()
        });
        found.await
    }
}

impl Enforcement<'_> {
    fn troubles(&self, facts: &Facts) -> Vec<Trouble> {
        let mut policies: BTreeMap<&str, Vec<Policy>> = BTreeMap::new();
        for fact in &self.list.policies {
            policies
                .entry(&fact.namespace)
                .or_default()
                .push(Policy::new(fact));
        }
        let mut found = Found::default();
        let everywhere = match self.list.mode {
            NetworkPolicyMode::Unspecified => Some(UNCHOSEN),
            // Report nothing until Berth has assigned its first address, because the agents may
            // still be starting.
            _ if self.ledger.allocations_len() == 0 => None,
            _ => (self.nodes.is_empty() && self.list.synced_ms_ago >= SETTLE_MS).then_some(NO_NODE),
        };
        for policy in policies.values().flatten() {
            if let Some(cause) = everywhere {
                found.add(policy, Reason::NotEnforced, cause.into());
            } else if !policy.problems.is_empty() {
                found.add(
                    policy,
                    Reason::InvalidRule,
                    format!("{}; correct the policy", policy.problems.join("; ")),
                );
            }
        }
        if everywhere.is_none() {
            self.find_gaps(facts, &policies, &mut found);
            self.find_truncated(facts, &policies, &mut found);
        }
        let trouble = |((namespace, name, reason), message)| Trouble {
            reason,
            subject: Subject {
                kind: Kind::NetworkPolicy,
                cluster: self.list.cluster.to_string(),
                namespace,
                name,
            },
            message,
        };
        found.0.into_iter().map(trouble).collect()
    }

    fn find_gaps(&self, facts: &Facts, policies: &BTreeMap<&str, Vec<Policy>>, found: &mut Found) {
        let is_sound = |(node, status): &(&String, &Status)| {
            status
                .report
                .as_ref()
                .is_none_or(|report| report.unenforced.is_empty())
                && self.node_gap(node).is_none()
        };
        let sound: HashSet<&str> = self
            .nodes
            .iter()
            .filter(is_sound)
            .map(|(node, _)| node.as_str())
            .collect();
        let wants_node = |node: &str| !sound.contains(node) && self.exempt_pool(node).is_none();
        for pod in facts.policy_pods(
            &self.list.cluster,
            wants_node,
            |name| policies.contains_key(name),
            PODS_MAX,
        ) {
            let Some(Gap { reason, cause }) = self.gap(&pod) else {
                continue;
            };
            if !self.is_running(facts, &pod) || self.is_on_other_network(facts, &pod) {
                continue;
            }
            let namespace_policies = policies.get(pod.namespace.as_str()).into_iter().flatten();
            for policy in namespace_policies.filter(|policy| {
                Direction::ALL
                    .iter()
                    .any(|direction| policy.selects(&pod, *direction))
            }) {
                found.add(
                    policy,
                    reason.clone(),
                    format!(
                        "this policy may not be enforced for pod {}: {cause}",
                        pod.name
                    ),
                );
            }
        }
    }

    /// Returns false if the pod is not really running, so that its policies need not be enforced.
    /// That is the case if it still waits for the agent of a new node, or if its node has left the
    /// cluster.
    fn is_running(&self, facts: &Facts, pod: &Pod) -> bool {
        if self
            .nodes
            .get(&pod.node)
            .is_some_and(|node| node.is_watching)
        {
            return true;
        }
        let cluster = &self.list.cluster;
        let (Ok(namespace), Ok(name)) = (Namespace::new(&pod.namespace), PodName::new(&pod.name))
        else {
            return true;
        };
        let rows = self.ledger.pod_allocations(cluster, &namespace, &name);
        let mut nodes = rows.iter().filter_map(|row| self.ledger.node(row.node));
        let has_address = nodes.any(|node| node.name.matches_lenient(&pod.node))
            || matches!(facts.pod(cluster, &namespace, &name), Lookup::Known(fact, _) if fact.has_address);
        has_address && facts.departure(self.ledger, &pod.node).is_none()
    }

    fn find_truncated(
        &self,
        facts: &Facts,
        policies: &BTreeMap<&str, Vec<Policy>>,
        found: &mut Found,
    ) {
        for (namespace, policies) in policies {
            for direction in Direction::ALL {
                if policies
                    .iter()
                    .map(|policy| policy.entries(direction))
                    .sum::<usize>()
                    <= ENTRIES_MAX
                {
                    continue;
                }
                for pod in facts.policy_pods(
                    &self.list.cluster,
                    |_| true,
                    |name| name == *namespace,
                    PODS_MAX,
                ) {
                    for policy in berth_policy::policies_over_limit(policies, &pod, direction) {
                        found.add(policy, Reason::TooManyRules, format!(
                            "this policy's {direction} rules allow nothing for pod {}, because the pod's policies exceed the limit of \
                             {ENTRIES_MAX} peers, prefixes and ports; merge or remove some",
                            pod.name
                        ));
                    }
                }
            }
        }
    }
}

/// Collects one message for each policy and reason, because a Kubernetes object gets one event per
/// reason.
#[derive(Default)]
struct Found(BTreeMap<(String, String, Reason), String>);

impl Found {
    /// Adds a message for this policy and reason. Of several messages, the alphabetically first is
    /// kept, so that the event does not depend on the order of the pods.
    fn add(&mut self, policy: &Policy, reason: Reason, message: String) {
        let key = (policy.namespace.clone(), policy.name.clone(), reason);
        if self.0.get(&key).is_none_or(|known| message < *known) {
            self.0.insert(key, message);
        }
    }
}
