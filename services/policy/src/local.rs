//! Lets a node compute a pod's NetworkPolicy rules itself. This is needed if the leader (the server
//! that normally computes them) does not know the pod yet.

use std::sync::Arc;

use berth_proto::v1::{PodFact, PodLookup, PolicyPod};

use crate::pod::Pod;
use crate::pod_policy::PodPolicy;
use crate::policy::{Direction, Policy};
use crate::rules::Selection;
use crate::sets::SetKey;

/// Computes the same NetworkPolicy rules for `pod` that the leader would send. The rules may refer
/// to peer sets that the node does not have, and such sets match nothing.
///
/// If `lookup` does not contain a pod with this UID, we cannot tell which policies select it. All
/// traffic is then blocked in each direction for which its namespace has a policy.
pub fn local_rules(pod: &PolicyPod, lookup: PodLookup) -> PodPolicy {
    let policies = Vec::from_iter(lookup.policies.iter().map(Policy::new));
    let is_same = |fact: &PodFact| pod.uid.is_empty() || fact.uid == pod.uid;
    let found = lookup.pod.filter(is_same).map(|fact| Pod {
        namespace: fact.namespace,
        name: fact.name,
        uid: fact.uid,
        node: fact.node,
        labels: Arc::new(fact.labels.into_iter().collect()),
        ports: fact.ports,
        unconfined: fact.unconfined,
    });
    let [ingress, egress] = Direction::ALL.map(|direction| match &found {
        Some(found) => Selection::new(&policies, found, direction).compile(SetKey::usual_id),
        None => {
            let is_restricted = policies.iter().any(|policy| policy.restricts(direction));
            is_restricted.then(Default::default)
        }
    });
    PodPolicy {
        pod: pod.clone(),
        ingress,
        egress,
        unconfined: found
            .map(|found_pod| found_pod.unconfined)
            .unwrap_or_default(),
    }
}
