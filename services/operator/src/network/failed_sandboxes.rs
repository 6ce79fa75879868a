//! Watches the kubelets' events about pod sandboxes whose network setup failed, and forwards them
//! to Berth's servers. Only these events show a failure of any plugin in the CNI configuration, not
//! just of Berth's.
//!
//! The module keeps one long watch of its own. A `Follower` would open a new watch every few
//! seconds, which is costly because the API server does not cache events. A `Cache` would need
//! permission to list all events.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use berth_proto::v1::WorkloadFact;
use berth_proto::v1::facts_report::Report;
use futures::StreamExt;
use k8s_openapi::api::core::v1::Event;
use kube::api::{WatchEvent, WatchParams};
use kube::{Api, ResourceExt};
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::failure::Failure;
use crate::follower::FollowerUpdate;
use crate::runner::Runner;

/// The client-side time limit of one watch. The API server normally ends the watch slightly
/// earlier.
const ENDED_WITHIN: Duration = Duration::from_secs(300);
/// The pause between two watches. It is also how long a watch must stay open before it counts as
/// successful.
const PAUSE: Duration = Duration::from_secs(10);

/// Runs forever, reporting each pod's latest sandbox failure to the servers.
pub async fn report(
    kubernetes: &kube::Client,
    runner: &Runner,
    sender: &mpsc::Sender<FollowerUpdate>,
) -> Infallible {
    let events = Api::all(kubernetes.clone());
    let mut before = BTreeSet::new();
    let mut task = runner.task("watch events for pods that get no network");
    loop {
        let mut seen = BTreeSet::new();
        // If the API server rejects a watch, it does so immediately. So record success once the
        // watch has stayed open for `PAUSE`.
        let time_limit = async {
            sleep(PAUSE).await;
            task.record(Ok::<_, Failure>(()));
            sleep(ENDED_WITHIN - PAUSE).await;
        };
        let outcome = tokio::select! {
            outcome = watch(&events, sender, &mut seen) => outcome,
            () = time_limit => Ok(()),
        };
        task.record(outcome.map_err(Failure::from));
        let gone = before
            .difference(&seen)
            .map(|(namespace, uid)| fact(namespace, uid, None));
        drop(sender.send(FollowerUpdate::Facts(gone.collect())).await);
        before = seen;
        sleep(PAUSE).await;
    }
}

/// Watches the sandbox failure events, starting with the existing ones, and reports those about the
/// network. The namespace and uid of each affected pod are added to `seen`.
async fn watch(
    events: &Api<Event>,
    sender: &mpsc::Sender<FollowerUpdate>,
    seen: &mut BTreeSet<(String, String)>,
) -> kube::Result<()> {
    let parameters = WatchParams::default().fields("reason=FailedCreatePodSandBox");
    let mut changes = events.watch(&parameters, "0").await?.boxed();
    while let Some(change) = changes.next().await {
        if let WatchEvent::Added(event) | WatchEvent::Modified(event) = change?
            && let Some(namespace) = event.namespace()
            && let Some(uid) = event.involved_object.uid
            && let Some(message) = event.message.filter(|text| text.contains("network"))
        {
            drop(
                sender
                    .send(FollowerUpdate::Facts(vec![fact(
                        &namespace,
                        &uid,
                        Some(message),
                    )]))
                    .await,
            );
            seen.insert((namespace, uid));
        }
    }
    Ok(())
}

fn fact(namespace: &str, uid: &str, message: Option<String>) -> Report {
    Report::Workload(WorkloadFact {
        namespace: namespace.into(),
        name: format!("FailedSandbox/{uid}"),
        gone: message.is_none(),
        sandbox_failure: Some(message.unwrap_or_default()),
        ..WorkloadFact::default()
    })
}
