//! Repairs the pods' links, and withdraws the routes of addresses that the node no longer holds.

pub mod dhcp;

use std::net::IpAddr;

use berth_datapath::{Held, Node, cleanup};
use tracing::warn;

use crate::cluster::Cluster;
use crate::kernel::links::Links;
use crate::pods::Pods;
use crate::session::Session;
use crate::session::state::Right;

/// Restores what was flushed and removes orphans, for ever.
pub async fn run(
    links: &'static Links,
    cluster: &'static Cluster,
    session: &'static Session,
    pods: &'static Pods,
) {
    // The first check says which subnets are behind a router. The sender lives as long as the agent.
    drop(cluster.report.subscribe().wait_for(Option::is_some).await);
    let removal = links.with(|node| match node.is_used() {
        true => Ok(()),
        false => cleanup::remove_subnet_routes(),
    });
    if let Err(reason) = removal.await {
        warn!(%reason, "cannot remove the routes of an earlier run with --pod-cidr; if the node has any, reboot it");
    }
    loop {
        round(links, cluster, session, pods).await;
        links.upkeep_is_due().await;
    }
}

/// One round, which like all others waits for the first health check.
pub async fn round(
    links: &'static Links,
    cluster: &'static Cluster,
    session: &'static Session,
    pods: &'static Pods,
) {
    drop(cluster.report.subscribe().wait_for(Option::is_some).await);
    let round = links.with(move |node| {
        dhcp::clear_enis(node, links, session, pods);
        if node.is_used() {
            node.set_cluster(cluster.subnets());
            let mut held = held(cluster, session, pods);
            hold_back(cluster, node, held.as_mut());
            let repaired = node.keep_up(held.as_ref());
            links.unrouted.send_replace(node.unrouted()?);
            repaired?;
            links.arrivals.announce(node, held.as_ref());
            links.shaping.update(node.shaping()?);
        }
        links.look_for_enis(node)
    });
    if let Err(reason) = round.await {
        warn!(%reason, "cannot check and repair the pods' interfaces and routes; retrying");
    }
}

fn held(cluster: &Cluster, session: &Session, pods: &Pods) -> Option<Held> {
    // The servers' list is applied a moment before its session counts. Fenced addresses must keep their routes meanwhile.
    if !session.state.borrow().has_opened() {
        return None;
    }
    let has_session = session.right() != Right::None;
    let attachments = pods.attachments();
    let all = attachments.iter().map(|(key, one)| {
        let has_moved = |address: &IpAddr| cluster.has_moved(*address, one.generation);
        let may_send = (has_session || !one.is_fenced()) && !one.addresses.iter().any(has_moved);
        (key.owner(), may_send)
    });
    attachments.is_synced().then(|| all.collect())
}

/// Other links send until the stream has their address elsewhere. A target waits until the stream has it here.
fn hold_back(cluster: &Cluster, node: &Node, held: Option<&mut Held>) {
    let Some(held) = held else { return };
    for request in node.requests().filter(|one| one.is_standby) {
        if let Some(may_send) = held.get_mut(&request.owner) {
            *may_send &= request.ips().all(|address| cluster.is_here(address));
        }
    }
}
