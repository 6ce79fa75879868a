//! Keeps the eBPF fast path (DataPath V2) consistent with the links, routes and firewall rules that
//! other programs configure. Also implements the commands that inspect and remove it.

use std::path::Path;
use std::time::Duration;

use berth_datapath::{
    Error, HOOK_PODS_AFTER, Node, Prover, Topic, Tracker, resample, serve_handovers,
};
use tokio::time::sleep;
use tracing::warn;

use super::Parts;
use super::health::limits;
use crate::kernel::links::Links;
use crate::runner::{Cause, Reconciler};

/// How often to check that the fast path bypasses no firewall rule. Polling is needed, because the
/// kernel sends no notification for changes to iptables-legacy or ipsets.
const PROVE_EVERY: Duration = Duration::from_secs(2);
/// How often to update conntrack's entries for the connections on the fast path.
const TRACK_EVERY: Duration = Duration::from_secs(1);

pub(super) fn reconcilers(parts: &'static Parts) -> Vec<Reconciler> {
    let mut all = vec![follow_links(parts)];
    if let Some(bpf_dir) = &parts.cluster.settings.bpf_dir
        && parts.links.summary().has_fast_path
    {
        hook_soon(parts.links);
        all.extend([
            follow_routing(parts.links),
            follow_rules(parts, bpf_dir),
            track(parts.links, bpf_dir),
        ]);
    }
    all
}

/// Creates the reconciler that adapts the eBPF fast path as soon as a link gets a new qdisc, filter
/// or setting. It also reports anything that limits the fast path. It checks only the links that
/// changed, because the periodic repair checks all links.
fn follow_links(parts: &'static Parts) -> Reconciler {
    let links = parts.links;
    let reconciler = Reconciler::new("adapt DataPath V2 to the node's interfaces", |round| {
        if let Cause::Host(changes) = &round.cause {
            links.change(|node| node.observe_links(&changes.settings))?;
        }
        let problems = Vec::from_iter(links.summary().fast_path_problem);
        round.problems = limits::as_notes_if(parts.is_auto, problems);
        Ok(())
    })
    .every(None);
    if !links.summary().has_fast_path {
        return reconciler;
    }
    reconciler
        .on(Cause::Pods, links.changed())
        .on_host(Topic::Links)
}

/// Creates the reconciler that adapts the fast path to the node's routes, routing rules and IPsec
/// policies. It also polls, because the kernel sends no notification for routes that are deleted
/// together with their link.
fn follow_routing(links: &'static Links) -> Reconciler {
    let reconciler = Reconciler::new("adapt DataPath V2 to the node's routing", |_| {
        let traffic = links.read(Node::fast_traffic);
        let found = traffic.steering();
        links.change(|node| node.set_steering(&traffic, found))
    });
    reconciler.on_host(Topic::Routing)
}

/// Creates the reconciler that keeps the fast path from bypassing other programs' netfilter rules.
fn follow_rules(parts: &'static Parts, bpf_dir: &'static Path) -> Reconciler {
    let links = parts.links;
    let mut prover = Prover::default();
    let reconciler = Reconciler::new("adapt DataPath V2 to the node's firewall", move |round| {
        if matches!(round.cause, Cause::Pods) && !links.summary().needs_proof {
            return Ok(());
        }
        let bypass = links.read(Node::bypass);
        let unproven = prover.find_unproven(parts.host, &bypass);
        links.change(|node| node.set_unproven(bypass, unproven))?;
        if prover.take_change() {
            resample(bpf_dir)?;
        }
        Ok(())
    });
    reconciler
        .every(PROVE_EVERY)
        .on(Cause::Pods, links.changed())
        .on_host(Topic::Rules)
}

/// Creates the reconciler that keeps conntrack's entries alive for connections on the fast path,
/// whose packets bypass conntrack.
fn track(links: &'static Links, bpf_dir: &'static Path) -> Reconciler {
    let mut tracker = Tracker::new(bpf_dir);
    let task = "tell conntrack of fast connections, which needs the module nf_conntrack_netlink and room below nf_conntrack_max";
    let reconciler = Reconciler::new(task, move |_| {
        // Hold the node's lock while moving connections to the fast path. Another thread may be
        // changing how a pod's packets are forwarded, and we must not undo that change.
        let served = links.read(|_| serve_handovers(bpf_dir));
        tracker.track().and(served)
    });
    reconciler.every(TRACK_EVERY)
}

/// Attaches the fast path to new pods after a short delay. Called after each ADD, and at startup
/// for existing pods. Until then, their packets use ordinary kernel routing.
pub fn hook_soon(links: &'static Links) {
    if !links.summary().has_fast_path {
        return;
    }
    tokio::spawn(async move {
        sleep(HOOK_PODS_AFTER).await;
        if let Err(reason) = links.with(Node::hook_new_pods).await {
            warn!(%reason, "cannot enable DataPath V2 for a new pod, which uses ordinary kernel routing for now; retrying");
        }
    });
}

/// Builds the output of `berth-agent inspect`. `limits` explains why the node does not use all of
/// DataPath V2, and is empty if it does.
pub fn inspect(bpf_dir: &Path, limits: &str, lists_all: bool) -> Result<String, Error> {
    let forwarding = match berth_datapath::describe_fast_path(bpf_dir, lists_all) {
        // Service load balancing can be active even if forwarding has fallen back to kernel
        // routing. Show the reason, and go on to the Services.
        Err(reason) if berth_datapath::services::is_in_use(bpf_dir) => reason.to_string(),
        Err(reason) if berth_datapath::services::NatTable::exists().unwrap_or(false) => {
            reason.to_string()
        }
        Err(_) if !limits.is_empty() => return Ok(limits.to_owned()),
        described => described?,
    };
    let services = berth_datapath::services::describe(bpf_dir, lists_all)?;
    let hint = if lists_all {
        ""
    } else {
        "\nTo list every pod, flow and Service, add --all."
    };
    Ok(format!(
        "{limits}{}\n\n{services}{hint}",
        forwarding.trim_end()
    ))
}

/// Implements `berth-agent --remove-data-path`, and returns the message to print.
pub fn remove(bpf_dir: &Path) -> Result<&'static str, Error> {
    Ok(if berth_datapath::remove_fast_path(bpf_dir)? {
        "Removed the programs and maps of DataPath V2."
    } else {
        "Nothing to remove: this node has no programs or maps of DataPath V2."
    })
}
