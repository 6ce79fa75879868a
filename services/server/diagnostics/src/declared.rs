//! Reports problems with Berth's own custom resources in Kubernetes.

use crate::finding::{Finding, Subject};
use berth_conventions::kind::Kind;
use berth_conventions::reason::Reason;
use berth_domain::id::ClusterName;
use berth_proto::v1::DeclaredState;
use berthd_facts::declared::Declared;
use berthd_facts::{Facts, NamedPod};
use std::cell::LazyCell;

/// A custom resource that Berth refuses is only reported after this time. It may depend on another
/// object, which often arrives moments later from the same `kubectl apply`.
const REFUSED_FOR_MS: u64 = 10_000;
/// A custom resource that is not applied for another reason, such as a pending deletion, is only
/// reported after this time. A deletion waits for the object's pods, which have 30 s to terminate
/// by default.
const UNSETTLED_FOR_MS: u64 = 60_000;
/// The maximum number of pods that one message names.
const PODS_NAMED_MAX: usize = 3;

/// Reports the custom resources that Berth has not applied.
///
/// Also reports pods that have lost their custom resource. That happens if a workload is installed
/// again while the deletion of its old resource is still in progress.
pub(crate) fn findings(facts: &Facts) -> Vec<Finding> {
    let pods = LazyCell::new(|| facts.pods().unwrap_or_default());
    let mut found = Vec::new();
    for cluster in facts.clusters_with_source() {
        for object in facts.unsettled(&cluster) {
            let grace_ms = match object.fact.state() {
                DeclaredState::Refused => REFUSED_FOR_MS,
                _ => UNSETTLED_FOR_MS,
            };
            // Report the object only if the operator has sent an update since the object's grace
            // period ended. Older data does not show that the problem has lasted that long.
            if !object.is_gone && !facts.has_reported_since(&cluster, object.since_ms + grace_ms) {
                continue;
            }
            let concerned = pods.iter().filter(|pod| {
                pod.cluster == cluster && !pod.fact.is_terminating && object.concerns(pod, true)
            });
            if object.is_gone {
                let newcomers = concerned.filter(|pod| object.is_newcomer(pod));
                found.extend(newcomers.map(|pod| deleted(&object, pod)));
            } else {
                found.push(refused(&cluster, &object, concerned));
            }
        }
    }
    found
}

fn refused<'a>(
    cluster: &ClusterName,
    object: &Declared,
    pods: impl Iterator<Item = &'a NamedPod>,
) -> Finding {
    let mut names = Vec::from_iter(pods.map(|pod| format!("{}/{}", pod.namespace, pod.name)));
    names.sort();
    if names.len() > PODS_NAMED_MAX {
        let more = names.split_off(PODS_NAMED_MAX).len();
        names.push(format!("and {more} more"));
    }
    let mut message = object.describe_problem();
    if !names.is_empty() {
        message += &format!(". It concerns these pods: {}", names.join(", "));
        if object.fact.state() == DeclaredState::Refused
            && !object.fact.is_edited
            && matches!(object.kind, Kind::IPClaim | Kind::IPClaimTemplate)
        {
            message += ". If a pod of the same install was faster and has the address, restart it";
        }
    }
    let subject = Subject {
        kind: object.kind.clone(),
        ..Subject::pod(cluster, &object.namespace, &object.name)
    };
    Finding::new(Reason::ObjectRefused, subject, message)
}

fn deleted(object: &Declared, pod: &NamedPod) -> Finding {
    let message = format!(
        "{}/{} was installed while {object} was being deleted, and that object is gone now; apply it again, for instance with \
         `helm upgrade`. To avoid this, use `helm uninstall --wait`",
        pod.namespace, pod.name
    );
    let subject = Subject::pod(&pod.cluster, &pod.namespace, &pod.name);
    Finding::new(Reason::ObjectDeleted, subject, message)
}
