//! Probes other nodes through the overlay tunnel. Each egress address has a ranked list of nodes
//! that can announce it, and this node probes the nodes ranked higher than itself.
//!
//! The announcing node receives the reply packets for the address, and forwards them through the
//! tunnel to each pod's node. So an announcing node whose tunnel is down loses those packets.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use berth_datapath::Uplink;
use tokio::sync::watch;

use super::{MISSES, PROBE_EVERY, WITNESSES_MAX};
use crate::clock::boot_time_ms;
use crate::cluster::Cluster;
use crate::features::egress_claim::orders;
use crate::features::{Parts, peers};
use crate::runner::Reconciler;

/// The leader counts as unreachable if it has not responded for this long. It normally responds
/// every five seconds.
const SERVERS_SILENT_AFTER_MS: u64 = 15_000;

/// The results of the latest probes through the tunnel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tunnel {
    /// The higher-ranked announcers that do not answer this node's probes.
    pub silent: BTreeSet<String>,
    /// True if this node reaches neither the servers nor another node.
    pub is_cut_off: bool,
}

/// Creates the reconciler that probes the higher-ranked announcers. The election runs in a separate
/// reconciler, because a probe of a dead node blocks for a long time and would delay the election.
pub fn reconciler(parts: &'static Parts, results: watch::Sender<Tunnel>) -> Reconciler {
    let egress = parts.egress_claims;
    let task = "probe the announcers of egress claims";
    let reconciler = Reconciler::new(task, move |round| {
        // For each claim that lists this node as an announcer, collect the higher-ranked
        // announcers.
        let mut earlier = Vec::new();
        for claim in &egress.applied.borrow().claims {
            if let Some(rank) = orders::rank(claim, &egress.node) {
                let announcers = claim.announcers[..rank].iter();
                earlier.push(BTreeSet::from_iter(announcers.map(|it| it.node.clone())));
            }
        }
        round.interval = (!earlier.is_empty()).then_some(PROBE_EVERY);
        let before = results.borrow().silent.clone();
        let probed = earlier.iter().flatten().cloned().collect();
        let silent = find_silent(parts.cluster, probed, &before);
        let answered_at_ms = egress.leader_answered_at_ms.load(Ordering::Relaxed);
        let new = Tunnel {
            is_cut_off: boot_time_ms() > answered_at_ms + SERVERS_SILENT_AFTER_MS
                && earlier.iter().any(|nodes| nodes.is_subset(&silent))
                && is_cut_off(parts.cluster, &silent),
            silent,
        };
        results.send_if_modified(|known| std::mem::replace(known, new) != *known);
        Ok(())
    });
    reconciler.at_least_every(PROBE_EVERY)
}

/// Probes the given nodes up to three times, and returns those that never answer.
///
/// Stops retrying once all remaining nodes are in `known_silent`. Retrying nodes that are known to
/// be down would only delay detecting the next failure. Blocks the thread.
fn find_silent(
    cluster: &Cluster,
    mut silent: BTreeSet<String>,
    known_silent: &BTreeSet<String>,
) -> BTreeSet<String> {
    for miss in 0..MISSES {
        if silent.is_empty() || miss > 0 && silent.is_subset(known_silent) {
            break;
        }
        let answers = peers::probe_nodes(cluster, &silent);
        silent.retain(|node| answers.get(node) == Some(&false));
    }
    silent
}

/// Probes the given nodes once, and returns those that answer. Blocks the thread.
pub fn find_reachable(cluster: &Cluster, mut nodes: BTreeSet<String>) -> BTreeSet<String> {
    let answers = peers::probe_nodes(cluster, &nodes);
    nodes.retain(|node| answers.get(node) == Some(&true));
    nodes
}

/// Returns true if the node has an uplink interface with an IP address. Without such an interface,
/// the overlay tunnel is down. This needs its own check, because the node then cannot even send
/// probes through the tunnel. Blocks the thread.
pub fn has_uplink(cluster: &Cluster) -> bool {
    Uplink::find(&cluster.settings).is_ok_and(|uplink| !uplink.addresses.is_empty())
}

/// Returns true if no other node answers this node's probes. This node is then probably cut off
/// from the network, and cannot forward reply packets to the other nodes.
///
/// If there is only one other node, always returns false, because that node might simply be down.
/// Blocks the thread.
pub fn is_cut_off(cluster: &Cluster, silent: &BTreeSet<String>) -> bool {
    let others = {
        let state = &cluster.mirror().state;
        let others = state
            .nodes
            .values()
            .filter(|peer| peer.vxlan_port != 0 && peer.name != state.own_name);
        Vec::from_iter(others.map(|peer| peer.name.clone()))
    };
    let witnesses = others.iter().filter(|node| !silent.contains(*node));
    let witnesses = BTreeSet::from_iter(witnesses.take(WITNESSES_MAX).cloned());
    let all_miss = |_| {
        let answers = peers::probe_nodes(cluster, &witnesses);
        witnesses
            .iter()
            .all(|node| answers.get(node) == Some(&false))
    };
    others.len() > 1 && (0..MISSES).all(all_miss)
}
