//! Maintains the NetworkPolicy rules that the node computes itself for new pods, until the servers
//! send rules for those pods.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::sync::atomic::Ordering;
use std::time::Duration;

use berth_datapath::Node;
use berth_policy::{PodPolicy, decode_pods, encode_pods, local_rules};
use berth_proto::v1::PolicyPod;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::warn;

use super::Policy;

/// How often to retry the API server lookup for pods that have no rules yet.
const RETRY_EVERY: Duration = Duration::from_secs(2);
/// The rules that the node computed itself for a pod are recomputed once in this many rounds,
/// because the pod's labels and the policies may change.
const ROUNDS_PER_REFRESH: usize = 8;

/// Keeps the locally computed rules up to date, forever. It does not contact the API server as long
/// as the servers have sent rules for all pods.
pub async fn run(policy: &'static Policy) {
    for round in (0..ROUNDS_PER_REFRESH).cycle() {
        sleep(RETRY_EVERY).await;
        let is_refresh = round == 0;
        let pods = pods_to_look_up(policy, is_refresh).await;
        if (is_refresh || !pods.is_empty()) && update(policy, look_up(policy, pods).await).await {
            super::change(policy, Node::repair_filters).await;
        }
    }
}

/// Returns the pods whose local rules are missing, due for a refresh, or no longer needed.
async fn pods_to_look_up(policy: &'static Policy, is_refresh: bool) -> Vec<PolicyPod> {
    let pods = policy.links.with(move |node| {
        let mut pods = node.pods_awaiting_rules();
        pods.retain(|pod| {
            is_refresh
                || !node.local_rules().contains_key(pod)
                || policy.has_rules_from_servers(pod)
        });
        Ok(pods)
    });
    pods.await.unwrap_or_default()
}

async fn look_up(policy: &Policy, mut pods: Vec<PolicyPod>) -> HashMap<PolicyPod, PodPolicy> {
    pods.retain(|pod| !policy.has_rules_from_servers(pod));
    let mut found = HashMap::new();
    for pod in pods {
        let answer = policy.lookup.fetch(&pod).await;
        // Skip a pod that was deleted from Kubernetes, if its namespace has policies. Such a pod
        // keeps its current rules until it terminates.
        if let Some(answer) =
            answer.filter(|lookup| lookup.pod.is_some() || lookup.policies.is_empty())
        {
            let rules = local_rules(&pod, answer);
            found.insert(pod, rules);
        }
    }
    found
}

/// Stores the locally computed rules of a new pod. They reach the kernel when the pod's ADD writes
/// the filters.
pub(super) async fn add(policy: &'static Policy, pod: PolicyPod, rules: PodPolicy) {
    update(policy, HashMap::from([(pod, rules)])).await;
}

/// Stores newly computed local rules, and drops those that are no longer needed. Returns true if
/// anything changed.
async fn update(policy: &'static Policy, found: HashMap<PolicyPod, PodPolicy>) -> bool {
    let changed = policy.links.with(move |node| {
        let mut living: HashSet<_> = node.pods_awaiting_rules().into_iter().collect();
        living.extend(
            policy
                .pods
                .attachments()
                .iter()
                .filter_map(|(_, allocation)| super::pod(allocation.pod.as_ref())),
        );
        let mut all = node.local_rules().clone();
        // The servers' rules win even if they isolate the pod less. A lookup in the container
        // runtime returns the labels that the pod had at its start, and those may have changed.
        all.retain(|pod, _| living.contains(pod) && !policy.has_rules_from_servers(pod));
        all.extend(found);
        let is_changed = all != *node.local_rules();
        if is_changed {
            node.set_local_rules(all);
            policy.has_unsaved_local.store(true, Ordering::Relaxed);
        }
        Ok(is_changed)
    });
    let is_changed = changed.await.unwrap_or(true);
    save(policy).await;
    is_changed
}

pub(super) async fn restore(policy: &'static Policy) {
    if let Some(saved) = super::read_update(&policy.local_file) {
        let pods = decode_pods(&saved).into_iter();
        let by_pod = pods.map(|rules| (rules.pod.clone(), rules));
        update(policy, by_pod.collect()).await;
    }
}

/// Saves the locally computed rules if they have changed. It waits for the disk without holding the
/// node's lock.
pub(super) async fn save(policy: &'static Policy) {
    let turn = policy.saving_local.lock().await;
    if !policy.has_unsaved_local.swap(false, Ordering::Relaxed) {
        return;
    }
    let encode = |node: &mut Node| Ok(encode_pods(node.local_rules().values()));
    let Ok(update) = policy.links.with(encode).await else {
        return;
    };
    let saved = spawn_blocking(move || {
        if let Err(reason) = super::save(&policy.local_file, &update) {
            warn!(%reason, file = %policy.local_file.display(), "cannot save the NetworkPolicy rules of new pods; if the agent restarts, \
                it must look them up again. Check the disk that holds --state-dir");
            drop(fs::remove_file(&policy.local_file));
        }
        drop(turn);
    });
    drop(saved.await);
}
