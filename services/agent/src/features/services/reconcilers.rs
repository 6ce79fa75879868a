//! The periodic tasks that keep Service load balancing correct between updates from the servers.

use std::collections::BTreeSet;
use std::time::Duration;

use berth_datapath::Topic;
use berth_datapath::services::{Diversions, Resets, Services};
use tokio::time::sleep;
use tracing::info;

use super::{health_ports, table};
use crate::features::Parts;
use crate::features::health::limits;
use crate::runner::{Cause, Reconciler, USUAL_INTERVAL};
use crate::watch::CURRENT_FOR_MS;

/// The eBPF programs must leave some Service traffic to kube-proxy. This is how often the agent
/// checks which traffic that is.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often to check for TCP connections to deleted backends, which are then reset.
const RESET_EVERY: Duration = Duration::from_millis(200);

pub(in crate::features) fn reconcilers(parts: &'static Parts) -> Vec<Reconciler> {
    let services = parts.services;
    if !services.may_translate() && !services.is_responsible && !services.replaces_kube_proxy() {
        return socket_reconcilers(parts);
    }
    let mut all = vec![
        table::choose(parts),
        table::write(parts),
        health_ports::reconciler(&parts.services.health),
    ];
    all.extend(socket_reconcilers(parts));
    all
}

/// Creates the reconcilers of the eBPF programs.
fn socket_reconcilers(parts: &'static Parts) -> Vec<Reconciler> {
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
        log_expiry(parts, kernel),
        node_rules.every(CHECK_INTERVAL),
        pod_rules.every(CHECK_INTERVAL).on_host(Topic::Namespaces),
        disconnect_udp(parts, kernel),
        reset_tcp(parts, kernel),
    ]
}

/// Creates the reconciler that reports why Service load balancing could not be started.
fn fallback(parts: &'static Parts) -> Reconciler {
    Reconciler::new(
        "report why Services are not translated at the socket",
        |round| {
            let proxies = parts.services.proxies();
            let is_taken_over = parts.is_auto && (proxies.has_kube_proxy || proxies.has_table);
            let problems = Vec::from_iter(parts.services.fallback.clone());
            round.problems = limits::as_notes_if(is_taken_over, problems);
            Ok(())
        },
    )
}

/// Creates the reconciler that removes deleted pods from the eBPF maps, and retries entries that
/// did not fit into them.
fn upkeep(parts: &'static Parts, kernel: &'static Services) -> Reconciler {
    let Parts { links, streams, .. } = parts;
    let task =
        "enable DataPath V2's Service load balancing for some pods, which use kube-proxy for now";
    Reconciler::new(task, |round| {
        let freshness = super::freshness(parts.services);
        // Hold the node's lock while writing, so that an older list of pods never replaces a newer
        // one.
        let listed = links.read(|node| kernel.set_pods(node.attachments(), freshness));
        if streams.services.is_current() {
            kernel.retry();
        } else if streams.services.age_ms() >= Some(CURRENT_FOR_MS) && streams.routes.is_current() {
            // The Service data is outdated, so it does not tell us which backends were deleted. The
            // route updates are current, so treat a backend as deleted if its address has been
            // released. A failure is ignored, because the next round tries again.
            drop(kernel.disconnect_udp_from(|backend| parts.cluster.is_unused(backend)));
        }
        let is_taken_over = parts.is_auto && kernel.has_proxy();
        round.problems = limits::as_notes_if(is_taken_over, kernel.problems());
        listed
    })
}

/// Creates the reconciler that logs when the eBPF programs stop or resume translating Services.
fn log_expiry(parts: &'static Parts, kernel: &'static Services) -> Reconciler {
    let mut had_expired = false;
    let reconciler = Reconciler::new("decide whether kube-proxy should take over", move |_| {
        let has_expired = kernel.has_expired();
        let proxy = if parts.services.replaces_kube_proxy() {
            "the Service table"
        } else {
            "kube-proxy"
        };
        if has_expired && !had_expired {
            info!(
                "this node's Services are outdated; {proxy} handles them until they are current again"
            );
        } else if had_expired && !has_expired {
            info!("DataPath V2 handles Services again");
        }
        had_expired = has_expired;
        Ok(())
    });
    // Delay the first round, so that a normal start, where the Services arrive promptly, logs no
    // switch to kube-proxy.
    reconciler
        .every(CHECK_INTERVAL)
        .after(sleep(CHECK_INTERVAL))
}

/// Creates the reconciler that disconnects UDP sockets from deleted Service backends. It runs twice
/// after each change. The second run catches a socket whose `connect` had chosen the old backend
/// just before the change.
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
    // Do not start before the first snapshot of Services, because every backend would appear to be
    // deleted.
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
