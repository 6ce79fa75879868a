//! Periodically repairs the pods' interfaces, and withdraws the routes of addresses that are no
//! longer allocated on this node.

use std::net::IpAddr;

use berth_datapath::{Error, HeldAttachments, Node, cleanup};

use super::{Parts, enis};
use crate::cluster::Cluster;
use crate::pods::Pods;
use crate::runner::{Cause, Reconciler};
use crate::session::Session;

pub(super) fn reconcilers(parts: &'static Parts) -> Vec<Reconciler> {
    let Parts { links, cluster, .. } = parts;
    let removal = Reconciler::new(
        "remove the routes of an earlier run with --pod-cidr",
        |_| {
            links.read(|node| {
                if node.is_used() {
                    Ok(())
                } else {
                    cleanup::remove_subnet_routes()
                }
            })
        },
    );
    let upkeep = Reconciler::new(
        "check and repair the pods' interfaces and routes",
        |round| {
            links.change(|node| {
                let repaired = repair(parts, node);
                let problems = [
                    node.support_problem(),
                    node.guard_problem(),
                    node.source_check_problem(),
                ];
                round.problems = problems.into_iter().flatten().collect();
                repaired
            })
        },
    )
    .after(cluster.wait_for_report())
    .on_damaged_tables();
    // Only a renewal of the session can write these tables, because they hold the leases.
    let fences = Reconciler::new("restore the fences of ARP and ND replies", |_| {
        let mut fences = parts.kernel.fences.iter();
        if fences.any(|fences| fences.lacks_proxy_rules()) {
            parts.session.renew_soon();
        }
        Ok(())
    });
    vec![
        removal.every(None),
        fences.every(None).on_damaged_tables(),
        upkeep.on(Cause::Signal, links.upkeep_requests.subscribe()),
    ]
}

/// Runs one extra round of repair, and returns when its changes have reached the kernel.
pub async fn round(parts: &'static Parts) {
    parts.cluster.wait_for_report().await;
    // Ignore a failure. The next periodic round retries, and reports the error if it persists.
    drop(parts.links.with(|node| repair(parts, node)).await);
}

/// Restores the pods' routes and rules that another program removed, and removes interfaces that no
/// longer have an allocation.
fn repair(parts: &Parts, node: &mut Node) -> Result<(), Error> {
    let Parts { links, cluster, .. } = parts;
    let cleared = enis::clear(parts, node);
    if node.is_used() {
        node.set_cluster(cluster.subnets());
        let mut held = send_permissions(cluster, parts.session, parts.pods);
        hold_back(cluster, node, held.as_mut());
        let repaired = node.repair(held.as_ref());
        links.unrouted.send_replace(node.unrouted_addresses()?);
        repaired?;
        links.arrivals.announce(node, held.as_ref());
        links.shaping.update(node.shaping()?);
    }
    links.update_missing_enis(node).and(cleared)
}

/// Returns, for each pod interface that has an allocation, whether it may send packets. Returns
/// `None` until the servers have sent the node's allocations.
fn send_permissions(cluster: &Cluster, session: &Session, pods: &Pods) -> Option<HeldAttachments> {
    // Wait until the first session is open. The servers' list of allocations is applied a moment
    // earlier. In that moment, addresses that need a session would wrongly lose their routes.
    if !session.state.borrow().has_opened() {
        return None;
    }
    let has_session = session.is_open();
    let attachments = pods.attachments();
    let all = attachments.iter().map(|(key, allocation)| {
        let has_moved = |address: &IpAddr| cluster.has_moved(*address, allocation.generation);
        let may_send =
            (has_session || !allocation.is_fenced()) && !allocation.addresses.iter().any(has_moved);
        (key.owner(), may_send)
    });
    attachments.is_synced().then(|| all.collect())
}

/// Stops the target pod of a live migration from sending, until the cluster's state places its
/// addresses on this node. All other pods are unaffected: they may send until their addresses are
/// placed on another node.
fn hold_back(cluster: &Cluster, node: &Node, held: Option<&mut HeldAttachments>) {
    let Some(held) = held else { return };
    for request in node.requests().filter(|request| request.is_standby) {
        if let Some(may_send) = held.get_mut(&request.owner) {
            *may_send &= request.ips().all(|address| cluster.is_here(address));
        }
    }
}
