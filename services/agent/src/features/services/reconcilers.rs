//! What keeps the translation of Services right between the stream's updates.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_datapath::Topic;
use berth_datapath::services::{self, Diversions, Resets, Services};
use tokio::time::sleep;
use tracing::info;

use crate::features::Parts;
use crate::features::health::limits;
use crate::runner::{Cause, Reconciler, USUAL_INTERVAL};
use crate::watch::CURRENT_FOR_MS;

const LOOK_EVERY: Duration = Duration::from_secs(1);
const RESET_EVERY: Duration = Duration::from_millis(200);

pub(in crate::features) fn reconcilers(parts: &'static Parts) -> Vec<Reconciler> {
    let Some(kernel) = &parts.services.kernel else {
        return Vec::from_iter(parts.services.fallback.is_some().then(|| fallback(parts)));
    };
    let mut diversions = Diversions::default();
    let node_rules = Reconciler::new("check which calls must be left to kube-proxy", move |_| {
        kernel.find_diversions(&mut diversions)
    });
    let pod_rules =
        Reconciler::new(
            "check which pods must be left to kube-proxy",
            |round| match &round.cause {
                Cause::Host(changes) => kernel.check_pods(&changes.namespaces),
                _ => kernel.check_pods(&BTreeSet::new()),
            },
        );
    vec![
        upkeep(parts, kernel),
        find_kube_proxy(kernel),
        node_rules.every(LOOK_EVERY),
        pod_rules.every(LOOK_EVERY).on_host(Topic::Namespaces),
        disconnect_udp(parts, kernel),
        reset_tcp(parts, kernel),
    ]
}

/// Reports why Services are not translated at all.
fn fallback(parts: &'static Parts) -> Reconciler {
    Reconciler::new("look for kube-proxy", |round| {
        let is_taken_over = parts.is_auto && services::has_kube_proxy(parts.host).unwrap_or(false);
        let problems = Vec::from_iter(parts.services.fallback.clone());
        round.problems = limits::as_notes_if(is_taken_over, problems);
        Ok(())
    })
}

/// Forgets deleted pods, and writes what did not fit.
fn upkeep(parts: &'static Parts, kernel: &'static Services) -> Reconciler {
    let Parts { links, streams, .. } = parts;
    let task =
        "enable DataPath V2's Service load balancing for some pods, which use kube-proxy for now";
    Reconciler::new(task, |round| {
        let freshness = super::freshness(parts.services);
        // Under the links' lock, so that an older list never replaces a newer one.
        let listed = links.read(|node| kernel.set_pods(node.attachments(), freshness));
        if freshness.is_current {
            kernel.retry();
        } else if streams.services.age_ms() >= Some(CURRENT_FOR_MS) && streams.routes.is_current() {
            // No operator reports deleted backends, but the ledger still releases their addresses. The next round tries again.
            drop(kernel.disconnect_udp_from(|backend| parts.cluster.is_unused(backend)));
        }
        let is_taken_over = parts.is_auto && kernel.has_kube_proxy();
        round.problems = limits::as_notes_if(is_taken_over, kernel.problems());
        listed
    })
}

/// Tells the programs whether kube-proxy can take over, and logs who has the Services.
fn find_kube_proxy(kernel: &'static Services) -> Reconciler {
    let mut had_expired = false;
    let reconciler = Reconciler::new("decide whether kube-proxy should take over", move |_| {
        let has_expired = kernel.find_kube_proxy()?;
        if has_expired && !had_expired {
            info!(
                "this node's Services are outdated; kube-proxy handles them until they are current again"
            );
        } else if had_expired && !has_expired {
            info!("DataPath V2 handles Services again");
        }
        had_expired = has_expired;
        Ok(())
    });
    // The first round waits, so that a start with a prompt stream logs nothing.
    reconciler.every(LOOK_EVERY).after(sleep(LOOK_EVERY))
}

/// The reconciler looks a second time after each change, for a `connect` that had just chosen the old backend.
fn disconnect_udp(parts: &Parts, kernel: &'static Services) -> Reconciler {
    let reconciler = Reconciler::new("disconnect UDP sockets from deleted backends", |round| {
        let is_new = matches!(round.cause, Cause::Signal);
        round.interval = is_new.then_some(USUAL_INTERVAL);
        let sockets = kernel.disconnect_udp()?;
        if sockets > 0 {
            info!(
                sockets,
                "disconnected UDP sockets from Service backends that are no longer serving"
            );
        }
        Ok(())
    });
    // Before the first snapshot, no backend seems to serve.
    let mut is_stranded = parts.services.udp_is_stranded.subscribe();
    let reconciler = reconciler.on(Cause::Signal, is_stranded.clone());
    reconciler.after(async move { drop(is_stranded.changed().await) })
}

fn reset_tcp(parts: &'static Parts, kernel: &'static Services) -> Reconciler {
    let Parts {
        streams, cluster, ..
    } = parts;
    let mut resets = Resets::default();
    let reconciler = Reconciler::new("reset TCP connections to deleted backends", move |_| {
        let is_released = |backend| streams.routes.is_current() && cluster.is_unused(backend);
        let connections = kernel.reset_tcp(&mut resets, is_released)?;
        if connections > 0 {
            info!(
                connections,
                "reset TCP connections to Service backends that are gone"
            );
        }
        Ok(())
    });
    reconciler.every(RESET_EVERY)
}
