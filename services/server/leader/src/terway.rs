//! Stores the agents' reports about Terway, the CNI plugin that Berth can replace, on their nodes.
//! The reports are only kept in memory, because agents repeat them as long as they find something.

use berth_conventions::annotations::TERWAY_ADDRESSES;
use berth_domain::Ledger;
use berth_domain::id::NodeName;
use berth_proto::v1::TerwayReport;
use berthd_facts::Facts;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long an agent's report about Terway stays valid. Agents repeat it every two seconds.
const VALID_FOR: Duration = Duration::from_secs(15);
/// The maximum number of pods that one message names.
const PODS_NAMED_MAX: usize = 5;

type Reports = BTreeMap<String, (Instant, Arc<TerwayReport>)>;

/// The latest report about Terway from each node. Clones share the same reports.
#[derive(Clone, Default)]
pub struct TerwayReports(Arc<Mutex<Reports>>);

/// Decides whether an agent that has found Terway on its node may open a session. Returns the
/// reason if it may not. Opening a session would register the node and create ENIs.
///
/// `is_running` is true if Terway still runs on the node.
pub fn obstacle(ledger: &Ledger, node: &NodeName, is_running: bool) -> Option<String> {
    match (ledger.node_named(node), is_running) {
        (None, true) => Some(not_imported(node.as_str())),
        (None, false) => Some(format!(
            "Terway has stopped on node {node}, but Berth has not taken its ENIs over, so no pod can start there; run `berthctl import terway \
             --node {node}`. If Terway has left no pods and no ENIs, delete /var/lib/cni/terway on the node instead"
        )),
        (Some(row), true) if row.pool.is_some() => Some(format!(
            "Terway runs on node {node}, which is in one of Berth's pools; stop it with `kubectl label node {node} \
             k8s.aliyun.com/ignore-by-terway=true`"
        )),
        (Some(_), _) => None,
    }
}

fn not_imported(node: &str) -> String {
    format!(
        "Terway still serves pods on node {node}, and Berth does not enforce NetworkPolicies for them; to take them over, begin with \
         `berthctl import terway --node {node} --dry-run`"
    )
}

impl TerwayReports {
    /// Stores a node's report about Terway, replacing its previous one.
    pub fn record(&self, node: &NodeName, report: TerwayReport) {
        self.lock()
            .insert(node.to_string(), (Instant::now(), Arc::new(report)));
    }

    /// Returns the node's latest report about Terway. Returns `None` if there is no recent one,
    /// because the agent is not running or has found no trace of Terway.
    pub fn of(&self, node: &NodeName) -> Option<Arc<TerwayReport>> {
        let (at, report) = self.lock().get(node.as_str())?.clone();
        (at.elapsed() < VALID_FOR).then_some(report)
    }

    /// Returns a message for each node that still runs Terway, or that has pods from Terway which
    /// Berth has not taken over.
    pub fn leftover_warnings(&self, ledger: &Ledger, facts: &Facts) -> BTreeMap<String, String> {
        let mut found = BTreeMap::new();
        // Find Terway's pods by their annotations, which also works for nodes without an agent.
        // Skip this if there are no pools. Such a cluster may keep Terway on purpose, and use Berth
        // only for secondary networks.
        if ledger.node_pools().next().is_some() {
            for pod in
                facts.pods_needing_address(|fact| fact.annotations.contains_key(TERWAY_ADDRESSES))
            {
                let fact = &pod.fact;
                let is_running =
                    !fact.addresses.is_empty() && !fact.no_address && !fact.is_terminating;
                // Only trust an up-to-date report from the operator. An older report may list a pod
                // that Berth took over from Terway and that has since ended. That pod has no
                // allocation any more, so it would look as if Terway still served it.
                let is_current = facts.live_age_ms(&pod.cluster).is_some()
                    || !facts.any_may_predate(facts.now_ms());
                if is_running
                    && is_current
                    && ledger
                        .pod_allocations(&pod.cluster, &pod.namespace, &pod.name)
                        .is_empty()
                {
                    found
                        .entry(fact.node.to_string())
                        .or_insert_with(|| not_imported(&fact.node));
                }
            }
        }
        self.lock().retain(|_, (at, _)| at.elapsed() < VALID_FOR);
        let reports = self.lock().clone();
        for (name, (_, report)) in reports {
            let Ok(node) = NodeName::parse_lenient(&name) else {
                continue;
            };
            let message = obstacle(ledger, &node, report.is_running)
                .or_else(|| unadopted_pods_warning(ledger, &node, &report));
            found.extend(message.map(|message| (name, message)));
        }
        found
    }

    fn lock(&self) -> MutexGuard<'_, Reports> {
        self.0.lock()
    }
}

fn unadopted_pods_warning(
    ledger: &Ledger,
    node: &NodeName,
    report: &TerwayReport,
) -> Option<String> {
    ledger.node_named(node)?.pool?;
    let pods = report
        .sandboxes
        .iter()
        .filter_map(|sandbox| sandbox.pod.as_ref());
    let names = Vec::from_iter(
        pods.take(PODS_NAMED_MAX)
            .map(|pod| format!("{}/{}", pod.namespace, pod.name)),
    );
    (!names.is_empty()).then(|| {
        format!(
            "pods on node {node} still have Terway's interfaces, and ignore NetworkPolicies: {} ({} in all); run `berthctl import terway --node \
             {node}`, and re-create those that remain",
            names.join(", "),
            report.sandboxes.len()
        )
    })
}
