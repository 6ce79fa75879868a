//! Replaces outdated server pods when the StatefulSet's own rollout is stuck.
//!
//! The chart's admission policy blocks the rollout until all servers are ready. So if a server is
//! broken, the update that would repair it never reaches it. The rollout is also stuck if there are
//! fewer nodes than servers, and this module then replaces all the pods.

use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use tokio::time::Instant;
use tracing::info;

use super::apis::{Apis, delete};
use super::record::{Members, Record};
use super::{is_ready, node_of};
use crate::failure::{Failure, with_timeout};

const REVISION: &str = "controller-revision-hash";
/// How long a pod must remain the next one to replace before it is actually deleted. No server is
/// ready during a leader election, so the wait is longer than an election takes.
const REPLACE_AFTER: Duration = Duration::from_secs(20);

/// Deletes outdated server pods that the StatefulSet controller would not replace by itself.
#[derive(Default)]
pub struct Rollout {
    /// The uid of the pod that is to be replaced next, and the time at which it was first chosen.
    candidate: Option<(Option<String>, Instant)>,
}

impl Rollout {
    pub async fn reconcile(&mut self, apis: &Apis, cached_pods: &[Pod]) -> Result<(), Failure> {
        let before = self.candidate.take();
        let set = apis.stateful_set().await?;
        let is_due = |revision: &&str| cached_pods.iter().any(|pod| is_outdated(pod, revision));
        let Some(revision) = set.as_ref().and_then(wanted_revision).filter(is_due) else {
            return Ok(());
        };
        let pods = with_timeout(apis.pods.list(&apis.selector)).await?.items;
        let members = Record::read(apis).await?.members();
        let Some(pod) = next_to_replace(&pods, revision, &members) else {
            return Ok(());
        };
        let same = before.filter(|(uid, _)| *uid == pod.uid());
        let since = same.map_or_else(Instant::now, |(_, since)| since);
        if since.elapsed() < REPLACE_AFTER && !is_spare(pod, &members) && !cannot_start(pod) {
            self.candidate = Some((pod.uid(), since));
            return Ok(());
        }
        delete(&apis.pods, pod).await?;
        info!(
            server = pod.name_any(),
            "deleted an outdated server's pod, so that the rollout goes on"
        );
        Ok(())
    }
}

/// Returns the revision that the StatefulSet is rolling out, or `None` while its status lags behind
/// its spec.
fn wanted_revision(set: &StatefulSet) -> Option<&str> {
    let status = set.status.as_ref()?;
    let is_current = status.observed_generation == set.metadata.generation;
    status.update_revision.as_deref().filter(|_| is_current)
}

fn is_outdated(pod: &Pod, revision: &str) -> bool {
    let own = pod.labels().get(REVISION);
    own.is_some_and(|own| own != revision) && pod.metadata.deletion_timestamp.is_none()
}

/// Returns true if the pod is a spare server: it has no node and is not a raft member, so the
/// cluster does not need it.
fn is_spare(pod: &Pod, members: &Members) -> bool {
    node_of(pod).is_none() && !members.contains(&pod.name_any())
}

/// Returns true if one of the pod's containers is not running, because it lacks its image or
/// configuration or has crashed.
fn cannot_start(pod: &Pod) -> bool {
    let containers = pod
        .status
        .iter()
        .flat_map(|status| &status.container_statuses);
    let mut states = containers
        .flatten()
        .filter_map(|status| status.state.as_ref());
    states.any(|state| state.running.is_none())
}

/// Chooses the outdated server pod to delete next. If an already updated server is not ready, the
/// new revision may be broken, so this normally returns `None`.
fn next_to_replace<'a>(pods: &'a [Pod], revision: &str, members: &Members) -> Option<&'a Pod> {
    let (spare, needed): (Vec<_>, Vec<_>) = pods.iter().partition(|pod| is_spare(pod, members));
    if let Some(pod) = spare.iter().find(|pod| is_outdated(pod, revision)) {
        return Some(pod);
    }
    let unready = Vec::from_iter(needed.iter().filter(|pod| !is_ready(pod)));
    // If no server is ready, replace an outdated one that cannot start. The updated servers may
    // need its vote to form a majority, and the new revision may be what lets it start.
    let broken = needed
        .iter()
        .find(|pod| is_outdated(pod, revision) && cannot_start(pod));
    if broken.is_some() && unready.len() == needed.len() {
        return broken.copied();
    }
    if let Some(first) = unready.first() {
        return unready
            .iter()
            .all(|pod| is_outdated(pod, revision))
            .then_some(first);
    }
    // All needed servers are ready. Replace them here only if a spare server has no node, because
    // the StatefulSet's own rollout would wait for that spare forever. Learners go first, so that
    // the new revision is tried on them before the voter gets it.
    if spare.is_empty() || members.voters.is_empty() {
        return None;
    }
    let is_restarting = needed
        .iter()
        .any(|pod| pod.metadata.deletion_timestamp.is_some());
    let outdated = needed.into_iter().filter(|pod| is_outdated(pod, revision));
    outdated
        .min_by_key(|pod| members.voters.contains(&pod.name_any()))
        .filter(|_| !is_restarting)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn next(servers: [(&str, &str); 3]) -> Option<String> {
        next_with_voters(servers, &[0, 1, 2])
    }

    /// A server whose readiness is empty has no node.
    fn next_with_voters(servers: [(&str, &str); 3], voters: &[u8]) -> Option<String> {
        let members = Members {
            voters: voters.iter().map(|at| format!("berth-{at}")).collect(),
            ..Members::default()
        };
        let pods = servers.iter().enumerate().map(|(at, (revision, ready))| {
            let state = if *ready == "Crashed" { "waiting" } else { "running" };
            let pod = json!({
                "metadata": {"name": format!("berth-{at}"), "labels": {REVISION: revision}},
                "spec": {"containers": [], "nodeName": (!ready.is_empty()).then_some("node")},
                "status": {"conditions": [{"type": "Ready", "status": ready}], "containerStatuses": [{"state": {state: {}}}]},
            });
            serde_json::from_value(pod).expect("a pod")
        });
        next_to_replace(&Vec::from_iter(pods), "new", &members).map(Pod::name_any)
    }

    /// Promise: a sole voter is upgraded last, beside servers without a node. Controls: a failing learner or a missing voter stops that.
    #[test]
    fn a_sole_voter_is_upgraded() {
        let old = ("old", "True");
        let spare = ("new", "");
        let next_of = |second| next_with_voters([old, second, spare], &[0]);
        assert_eq!(next_of(("old", "")).as_deref(), Some("berth-1"));
        assert_eq!(next_of(old).as_deref(), Some("berth-1"));
        assert_eq!(next_of(("new", "True")).as_deref(), Some("berth-0"));
        assert_eq!(next_of(spare).as_deref(), Some("berth-0"));
        assert_eq!(next_of(("new", "False")), None);
        assert_eq!(next([old, old, spare]), None);
        assert_eq!(next_with_voters([old, old, spare], &[]), None);
    }

    /// Promise: an outdated server that is down is replaced. Controls: ready ones stay, and a revision that fails does not spread.
    #[test]
    fn only_an_outdated_server_that_is_down_is_replaced() {
        let (up, down, failing) = (("old", "True"), ("old", "False"), ("new", "False"));
        assert_eq!(next([up, down, up]).as_deref(), Some("berth-1"));
        assert_eq!(next([up, up, up]), None);
        assert_eq!(next([up, up, failing]), None);
        assert_eq!(next([down, down, failing]), None);
        let crashed = ("old", "Crashed");
        assert_eq!(next([crashed, down, failing]).as_deref(), Some("berth-0"));
    }
}
