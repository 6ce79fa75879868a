//! Checks that this node can reach other nodes and their pods. Each round probes a few other nodes,
//! and looks up routes in the kernel.

mod diagnose;
mod probes;
mod unrouted;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use berth_conventions::reason::Reason;
use berth_datapath::{Mac, Overlay, Problem, Uplink};

use super::Parts;
use crate::cluster::{Cluster, Report, mirror};
use crate::runner::{Cause, Reconciler};
use diagnose::PeerSnapshot;
use probes::Probes;
use unrouted::Unrouted;

pub(super) fn reconcilers(parts: &'static Parts) -> Vec<Reconciler> {
    let Parts { cluster, links, .. } = parts;
    let mut probes = Probes::default();
    let mut unrouted = Unrouted::default();
    let peers = Reconciler::new("probe other nodes", move |round| {
        round.problems = Vec::from_iter(unrouted.check(cluster, links));
        let mut report = Report::default();
        if cluster.is_needed() {
            round
                .problems
                .extend(match Uplink::find(&cluster.settings) {
                    Ok(uplink) => probe(parts, &mut probes, &uplink, &mut report),
                    Err(reason) => vec![Problem::new(Reason::NoUplink, reason.to_string())],
                });
        }
        let before = cluster
            .report
            .send_replace(Some(report.clone()))
            .unwrap_or_default();
        if report.off_link != before.off_link {
            links.request_repair();
        }
        if report != before {
            parts.session.renew_soon();
        }
        Ok(())
    });
    vec![peers.on(Cause::Cluster, cluster.check_now.subscribe())]
}

/// Probes the named nodes immediately, whether or not they have pods. Fails with a message about
/// the first node that a pod with this MTU could not reach. Blocks the thread.
pub(super) fn check_now(cluster: &Cluster, names: &[String], mtu: u32) -> Result<(), String> {
    let uplink = Uplink::find(&cluster.settings).map_err(|error| error.to_string())?;
    let facts = {
        let routes = cluster.routes();
        let mirror = cluster.mirror();
        let known = mirror
            .state
            .nodes
            .iter()
            .filter(|(_, peer)| names.contains(&peer.name) && !peer.addresses.is_empty());
        let peers = BTreeMap::from_iter(known.map(|(node, peer)| (*node, peer.clone())));
        let is_planned = routes
            .overlay
            .iter()
            .all(|overlay| overlay.subnets().is_some());
        if !is_planned || peers.len() < names.len() {
            return Err(
                "berth-agent has not received the list of nodes yet; see its log if this lasts"
                    .into(),
            );
        }
        PeerSnapshot::for_peers(
            peers,
            &cluster.settings,
            &uplink,
            routes.overlay.as_ref().map(Overlay::paths),
        )
    };
    let probes = Probes::probe_all(&facts.targets(), mtu);
    let problems = facts.problems(&probes, &BTreeSet::new());
    problems
        .into_iter()
        .next()
        .map_or(Ok(()), |problem| Err(problem.message))
}

/// Probes the named nodes by ARP, and returns for each name whether the node answered. Nodes that
/// cannot be probed are left out. Blocks the thread.
pub fn probe_nodes(cluster: &Cluster, names: &BTreeSet<String>) -> HashMap<String, bool> {
    let Ok(uplink) = Uplink::find(&cluster.settings) else {
        return HashMap::new();
    };
    let paths = cluster.routes().overlay.as_ref().map(Overlay::paths);
    let peers = {
        let mirror = cluster.mirror();
        let named = mirror
            .state
            .nodes
            .iter()
            .filter(|(_, peer)| names.contains(&peer.name));
        BTreeMap::from_iter(named.map(|(node, peer)| (*node, peer.clone())))
    };
    let targets =
        PeerSnapshot::for_peers(peers.clone(), &cluster.settings, &uplink, paths).targets();
    let mut answers = HashMap::new();
    for (node, answer) in probes::probe_responders(&targets) {
        let peer = &peers[&node];
        // For a broadcast probe, accept the answer only if it came from the probed node's MAC. It
        // could also come from a router with proxy ARP, or from another host that now has the
        // address.
        let is_its_own = |mac: Mac| {
            targets[&node].mac.is_some() || peer.macs.is_empty() || peer.macs.contains(&mac)
        };
        answers.insert(peer.name.clone(), answer.map(Mac).is_some_and(is_its_own));
    }
    answers
}

fn probe(parts: &Parts, probes: &mut Probes, uplink: &Uplink, report: &mut Report) -> Vec<Problem> {
    let cluster = parts.cluster;
    let pods = parts.links.summary();
    let settings = &cluster.settings;
    let ranges = cluster.ranges();
    let port = settings.overlay.as_ref().map_or(0, |overlay| overlay.port);
    let networks = parts
        .host
        .networks()
        .ok()
        .filter(|_| !uplink.addresses.is_empty());
    report.endpoint =
        networks.map(|own| mirror::endpoint(&uplink.addresses, port, &own.lans(), &own.macs));
    let facts = {
        // Hold the routes lock, so that the overlay's paths match the cluster's state. Take a copy,
        // so that updates are not blocked while the probes run.
        let routes = cluster.routes();
        let (paths, subnets) = match &routes.overlay {
            Some(overlay) => (Some(overlay.paths()), overlay.subnets().unwrap_or_default()),
            None => (None, ranges.subnets().collect()),
        };
        PeerSnapshot::new(&cluster.mirror().state, settings, uplink, paths, subnets)
    };
    // Limit the probe's size to what the path supports. During a migration to the overlay, pods
    // created before it still have an MTU that is too large for the tunnel.
    let largest = if settings.overlay.is_some() {
        uplink.overlay_mtu(ranges.subnets().any(|subnet| subnet.addr().is_ipv6()))
    } else {
        uplink.pod_mtu(false)
    };
    let mtu = pods.mtu.map(|mtu| mtu.min(largest));
    probes.run(&facts.targets(), mtu);
    report.off_link = facts.off_link(probes, &pods.subnets, &ranges.shared);
    facts.problems(probes, &report.off_link)
}
