//! Finds out whether the agent's pod is being stopped because its DaemonSet was deleted. If so, and
//! if Berth runs beside another pod network, the node is handed back to that network.
//!
//! Deleting Berth's manifest removes this pod's ServiceAccount and roles first, and the DaemonSet
//! later. By the time the pod is stopped, the API server refuses the pod's new requests. An open
//! watch keeps working, because its permissions are checked only when it begins. So this module
//! opens watches on the DaemonSet in advance. If a new request is refused, the module uses the last
//! watch event instead.

use std::cell::Cell;
use std::convert::Infallible;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use berth_operator_node::Node;
use berth_operator_node::removal::Verdict;
use futures::StreamExt;
use k8s_openapi::api::apps::v1::DaemonSet;
use kube::Api;
use kube::api::{WatchEvent, WatchParams};
use kube::core::{ObjectMeta, PartialObjectMeta};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};

use crate::failure::{FORBIDDEN, Failure};
use crate::pauses::Backoff;
use crate::{chain, cluster};

const AGENTS: &str = "berth-agent";
const UNAUTHORIZED: u16 = 401;
/// The lifetimes of the two watches on the DaemonSet. The lifetimes differ, so that one watch is
/// open while the other is being renewed.
const WATCH_SECONDS: [u32; 2] = [289, 233];
/// The timeout of each request that is made after the stop signal. It is short because the kubelet
/// kills the pod 10 s after that signal.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// How long to wait before checking a second time that the DaemonSet is deleted. Some tools replace
/// a DaemonSet by deleting it and at once creating it again. If the replacement takes longer than
/// this, it is mistaken for a deletion.
const CONFIRM_AFTER: Duration = Duration::from_secs(3);

/// Waits for `stopped`, and then checks whether the agents' DaemonSet was deleted. If it was, this
/// notifies the pod's `install` container, so that the node is handed back to the other pod
/// network. The check is skipped if Berth is the only network.
pub async fn report_when_stopped(
    node: &Node,
    kubeconfig: Option<&Path>,
    stopped: impl Future<Output = ()>,
) {
    let mut stopped = pin!(stopped);
    if node.beside_cidrs.is_none() {
        return stopped.await;
    }
    let opened = tokio::select! {
        opened = async { (Verdict::open(node).await, cluster::client(kubeconfig).await) } => opened,
        () = &mut stopped => return,
    };
    let (Ok(verdict), Ok(kubernetes)) = opened else {
        warn!("cannot watch for Berth's deletion; remove Berth with `kubectl berth uninstall`");
        return stopped.await;
    };
    let sets = Api::<PartialObjectMeta<DaemonSet>>::default_namespaced(kubernetes);
    let is_seen_deleted = Cell::new(false);
    let decide = async {
        stopped.await;
        if ask_if_deleted(&sets, &is_seen_deleted).await == Some(false) {
            return false;
        }
        sleep(CONFIRM_AFTER).await;
        ask_if_deleted(&sets, &is_seen_deleted).await == Some(true)
    };
    let is_deleted = tokio::select! {
        is_deleted = decide => is_deleted,
        never = follow(&sets, WATCH_SECONDS[0], &is_seen_deleted) => match never {},
        never = follow(&sets, WATCH_SECONDS[1], &is_seen_deleted) => match never {},
    };
    if is_deleted {
        info!("the DaemonSet {AGENTS} is deleted");
        if let Err(error) = verdict.report_deleted() {
            warn!(%error, "cannot hand this node back; run `kubectl berth uninstall`");
        }
    }
}

/// Returns whether the DaemonSet is deleted, or `None` if that cannot be determined.
async fn ask_if_deleted(
    sets: &Api<PartialObjectMeta<DaemonSet>>,
    is_seen_deleted: &Cell<bool>,
) -> Option<bool> {
    let answer = timeout(ANSWER_WITHIN, sets.get_opt(AGENTS)).await.ok()?;
    match answer.map_err(Failure::from) {
        Ok(found) => Some(found.is_none_or(|set| is_terminating(&set.metadata))),
        Err(failure) if failure.has_status(UNAUTHORIZED) || failure.has_status(FORBIDDEN) => {
            is_seen_deleted.get().then_some(true)
        }
        Err(_) => None,
    }
}

fn is_terminating(metadata: &ObjectMeta) -> bool {
    metadata.deletion_timestamp.is_some()
}

/// Watches the DaemonSet forever. After each event, sets `is_seen_deleted` to whether the DaemonSet
/// is deleted or being deleted.
async fn follow(
    sets: &Api<PartialObjectMeta<DaemonSet>>,
    seconds: u32,
    is_seen_deleted: &Cell<bool>,
) -> Infallible {
    // Disable bookmarks. If they are enabled, Kubernetes 1.34 ends a metadata-only watch right
    // after its first event.
    let named = WatchParams::default()
        .disable_bookmarks()
        .fields(&format!("metadata.name={AGENTS}"))
        .timeout(seconds);
    let mut pauses = Backoff::new();
    let mut has_watched = false;
    loop {
        let began = Instant::now();
        match sets.watch(&named, "0").await {
            Ok(events) => {
                if !std::mem::replace(&mut has_watched, true) {
                    info!("watching the DaemonSet {AGENTS}");
                }
                let mut events = pin!(events);
                while let Some(Ok(event)) = events.next().await {
                    match event {
                        WatchEvent::Added(set) | WatchEvent::Modified(set) => {
                            is_seen_deleted.set(is_terminating(&set.metadata));
                        }
                        WatchEvent::Deleted(_) => is_seen_deleted.set(true),
                        WatchEvent::Bookmark(_) | WatchEvent::Error(_) => {}
                    }
                }
            }
            Err(error) => debug!(
                reason = chain(&error),
                "cannot watch the DaemonSet {AGENTS}"
            ),
        }
        sleep(pauses.next_delay(began.elapsed())).await;
    }
}
