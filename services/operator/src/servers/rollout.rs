//! Lets a rollout begin with the server that is down. The chart's admission policy holds the rollout until all servers are ready,
//! so without this a change that repairs a server would never reach it.

use std::convert::Infallible;
use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::{Api, ResourceExt};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::LOOK_EVERY;
use super::mover::delete;
use crate::chain;
use crate::failure::{Failure, within};

const REVISION: &str = "controller-revision-hash";
/// Longer than an election, during which no server is ready.
const UNREADY_FOR: Duration = Duration::from_secs(20);

/// Replaces outdated servers that are not ready, in one namespace.
pub struct Rollout {
    selector: ListParams,
    sets: Api<StatefulSet>,
    pods: Api<Pod>,
    /// The uid of the pod that is next, and since when.
    candidate: Option<(Option<String>, Instant)>,
}

impl Rollout {
    /// For the StatefulSet and the pods with these labels.
    pub fn new(kubernetes: &kube::Client, namespace: &str, selector: &str) -> Self {
        Self {
            selector: ListParams::default().labels(selector),
            sets: Api::namespaced(kubernetes.clone(), namespace),
            pods: Api::namespaced(kubernetes.clone(), namespace),
            candidate: None,
        }
    }

    /// Needs only the API server, so it also works while no Berth server does.
    pub async fn run(mut self) -> Infallible {
        loop {
            if let Err(failure) = self.reconcile().await {
                let failure = chain(&failure);
                warn!(failure, "cannot check the servers' rollout; trying again");
            }
            sleep(LOOK_EVERY).await;
        }
    }

    async fn reconcile(&mut self) -> Result<(), Failure> {
        let before = self.candidate.take();
        let sets = within(self.sets.list(&self.selector)).await?.items;
        let Some(revision) = sets.first().and_then(wanted_revision) else {
            return Ok(());
        };
        let pods = within(self.pods.list(&self.selector)).await?.items;
        let Some(pod) = next_to_replace(&pods, revision) else {
            return Ok(());
        };
        let same = before.filter(|(uid, _)| *uid == pod.uid());
        let since = same.map_or_else(Instant::now, |(_, since)| since);
        if since.elapsed() < UNREADY_FOR {
            self.candidate = Some((pod.uid(), since));
            return Ok(());
        }
        delete(&self.pods, pod).await?;
        info!(
            server = pod.name_any(),
            "deleted an outdated server's pod that was not ready, so that the rollout updates it first"
        );
        Ok(())
    }
}

/// None while the StatefulSet's status is behind its spec.
fn wanted_revision(set: &StatefulSet) -> Option<&str> {
    let status = set.status.as_ref()?;
    let is_current = status.observed_generation == set.metadata.generation;
    status.update_revision.as_deref().filter(|_| is_current)
}

/// None while an updated server is not ready, because the new revision may be the broken one.
fn next_to_replace<'a>(pods: &'a [Pod], revision: &str) -> Option<&'a Pod> {
    let mut unready = pods.iter().filter(|pod| !is_ready(pod));
    let is_outdated = |pod: &Pod| {
        pod.labels()
            .get(REVISION)
            .is_some_and(|own| own != revision)
    };
    let is_replaceable = |pod: &Pod| is_outdated(pod) && pod.metadata.deletion_timestamp.is_none();
    let is_safe = unready.clone().all(is_replaceable);
    unready.next().filter(|_| is_safe)
}

fn is_ready(pod: &Pod) -> bool {
    let conditions = pod.status.iter().flat_map(|status| &status.conditions);
    conditions
        .flatten()
        .any(|one| one.type_ == "Ready" && one.status == "True")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn next(servers: [(&str, &str); 3]) -> Option<String> {
        let pods = servers.iter().enumerate().map(|(at, (revision, ready))| {
            let pod = json!({
                "metadata": {"name": format!("berth-{at}"), "labels": {REVISION: revision}},
                "status": {"conditions": [{"type": "Ready", "status": ready}]},
            });
            serde_json::from_value(pod).expect("a pod")
        });
        next_to_replace(&Vec::from_iter(pods), "new").map(Pod::name_any)
    }

    /// Promise: an outdated server that is down is replaced. Controls: ready ones stay, and a revision that fails does not spread.
    #[test]
    fn only_an_outdated_server_that_is_down_is_replaced() {
        let (up, down, failing) = (("old", "True"), ("old", "False"), ("new", "False"));
        assert_eq!(next([up, down, up]).as_deref(), Some("berth-1"));
        assert_eq!(next([up, up, up]), None);
        assert_eq!(next([up, up, failing]), None);
        assert_eq!(next([down, down, failing]), None);
    }
}
