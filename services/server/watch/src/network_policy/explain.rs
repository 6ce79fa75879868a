//! Explains which NetworkPolicies select a pod, and whether they are enforced for it.

use super::NetworkPolicies;
use super::enforcement::{Enforcement, other_network_note};
use berth_domain::id::{ClusterName, Namespace, PodName};
use berth_policy::{Direction, Pod, Policy};
use berth_proto::v1::ExplainPodResponse;
use berthd_facts::Facts;
use berthd_replica::failure::Failure;

impl NetworkPolicies {
    /// Adds the pod's NetworkPolicies to the reply of `berthctl explain`. Adds nothing if no policy
    /// selects the pod, or if this replica has no report about it.
    pub async fn explain(
        &self,
        cluster: &ClusterName,
        key: (Namespace, PodName),
        explained: &mut ExplainPodResponse,
    ) -> Result<(), Failure> {
        let facts = self.0.reads.facts().clone();
        let known = facts
            .policy_pod(cluster, &key)
            .filter(|(fact, _)| !fact.no_address);
        let list = facts
            .policy_lists()
            .into_iter()
            .find(|list| list.cluster == *cluster);
        let Some(((fact, _), list)) = known.zip(list) else {
            return Ok(());
        };
        let pod = fact.to_pod(&key);
        let found = self.query_blocking(move |ledger, nodes| {
            Enforcement {
                list: &list,
                ledger,
                nodes,
            }
            .explain(&facts, &pod)
        });
        let ([ingress, egress], findings) = found.await?;
        explained.ingress_policies = ingress;
        explained.egress_policies = egress;
        explained.findings.extend(findings);
        Ok(())
    }
}

impl Enforcement<'_> {
    /// Returns the names of the policies that select the pod, for ingress and for egress, and
    /// sentences that describe their effect.
    fn explain(&self, reported: &Facts, pod: &Pod) -> ([Vec<String>; 2], Vec<String>) {
        let facts = self
            .list
            .policies
            .iter()
            .filter(|fact| fact.namespace == pod.namespace);
        let mut policies: Vec<_> = facts.map(|fact| Policy::new(fact)).collect();
        policies.sort_by(|policy, other| policy.name.cmp(&other.name));
        let selecting = Direction::ALL.map(|direction| {
            let selecting = policies
                .iter()
                .filter(|policy| policy.selects(pod, direction));
            selecting.map(ToString::to_string).collect::<Vec<_>>()
        });
        if selecting.iter().all(Vec::is_empty) {
            return (selecting, Vec::new());
        }
        if self.is_on_other_network(reported, pod) {
            return (
                selecting,
                vec![other_network_note(pod, "ingress and egress")],
            );
        }
        let sentence = |(direction, names): (Direction, &Vec<String>)| {
            if names.is_empty() {
                format!("No NetworkPolicy limits its {direction}.")
            } else {
                format!(
                    "NetworkPolicies limit its {direction}: {}. `berthctl trace` shows what they allow.",
                    names.join(", ")
                )
            }
        };
        let sentences = Direction::ALL.into_iter().zip(&selecting).map(sentence);
        let findings = sentences
            .chain(self.cluster_notes())
            .chain(self.pod_note(pod, &policies))
            .collect();
        (selecting, findings)
    }
}
