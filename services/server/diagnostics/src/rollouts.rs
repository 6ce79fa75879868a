//! Reports Deployments with static addresses that are stuck, because their strategy `Recreate`
//! waits for a pod on a dead node.

use crate::finding::{Finding, Subject};
use berth_conventions::kind::Kind;
use berth_conventions::reason::Reason;
use berth_domain::Ledger;
use berthd_allocator::hand_over::no_surge_command;
use berthd_allocator::request::{AddressRequest, Pod};
use berthd_facts::annotations::secondary_networks;
use berthd_facts::{Facts, NamedPod};
use std::collections::BTreeMap;

pub(crate) fn findings(ledger: &Ledger, facts: &Facts) -> Vec<Finding> {
    let workload = |pod: &NamedPod| (pod.namespace.to_string(), pod.fact.owner.clone());
    let mut found = Vec::new();
    for cluster in facts.clusters_with_source() {
        let mut old = facts.stranded_pods(&cluster);
        old.retain(|pod| pod.fact.is_terminating && may_be_static(ledger, facts, pod));
        if old.is_empty() {
            continue;
        }
        let mut awaited = BTreeMap::from_iter(old.iter().map(|pod| (workload(pod), pod)));
        for pod in facts.pods_needing_address(|fact| !fact.is_terminating) {
            if pod.cluster == cluster {
                awaited.remove(&workload(&pod));
            }
        }
        for candidate in facts.workloads(&cluster, |candidate| {
            candidate.recreates && candidate.replicas > 0
        }) {
            found.extend(
                awaited
                    .remove(&(candidate.namespace, candidate.name))
                    .map(stuck),
            );
        }
    }
    found
}

/// Returns true if the pod may have a static address. That is assumed for every pod with secondary
/// networks, because we cannot tell what it requests on those without seeing its sandbox.
fn may_be_static(ledger: &Ledger, facts: &Facts, pod: &NamedPod) -> bool {
    let request = AddressRequest::of_pod(&Pod::reported(pod.clone(), facts), ledger);
    request.claim.get().is_some() || secondary_networks(&pod.fact.annotations) > 0
}

fn stuck(old: &NamedPod) -> Finding {
    let (kind, name) = Kind::split(&old.fact.owner);
    let namespace = &old.namespace;
    let message = format!(
        "{kind} {namespace}/{name} starts no pod, because its strategy Recreate waits for the pod {} on the unreachable node {}; \
         set maxSurge: 0 instead: `{}`",
        old.name,
        old.fact.node,
        no_surge_command(namespace.as_str(), name)
    );
    let subject = Subject {
        kind,
        ..Subject::pod(&old.cluster, namespace, name)
    };
    Finding::new(Reason::RolloutStuck, subject, message)
}
