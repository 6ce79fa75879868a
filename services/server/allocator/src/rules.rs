//! Finds the PodNetworking that applies to a pod.

use crate::term::LedgerView;
use berth_domain::id::{ClusterName, Namespace};
use berth_domain::pod_networking::{Subject, resolve};
use berth_domain::row::PodNetworking;
use berthd_facts::{Facts, PodFact};
use std::sync::Arc;

pub(crate) fn applying_rule(
    cluster: &ClusterName,
    namespace: &Namespace,
    fact: &PodFact,
    view: &LedgerView,
    facts: &Facts,
) -> Option<Arc<PodNetworking>> {
    let mut rules = view.pod_networkings();
    // A rule for all pods would send a load test's to real vSwitches.
    if rules.len() == 0 || cluster.is_load_test() {
        return None;
    }
    let (labels, _) = facts.namespace(cluster, namespace);
    let subject = Subject {
        labels: &fact.labels,
        namespace: &labels,
        owner: &fact.owner,
    };
    let all = view.pod_networkings();
    let id = resolve(all.map(|rule| &**rule), subject).applies?.id;
    rules.find(|rule| rule.id == id).cloned()
}
