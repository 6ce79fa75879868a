//! Finds out whether the node reaches other nodes and the pods: it probes a few peers in each round, and looks routes up.

mod diagnose;
mod probes;
mod unrouted;

use berth_datapath::{Problem, Uplink};

use super::Parts;
use crate::cluster::{Report, mirror};
use crate::runner::{Cause, Reconciler};
use diagnose::Facts;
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
                    Err(reason) => vec![Problem::new("NoUplink", reason.to_string())],
                });
        }
        let before = cluster
            .report
            .send_replace(Some(report.clone()))
            .unwrap_or_default();
        if report.off_link != before.off_link {
            links.keep_up_now();
        }
        if report != before {
            parts.session.renew_soon();
        }
        Ok(())
    });
    vec![peers.on(Cause::Cluster, cluster.check_now.subscribe())]
}

fn probe(parts: &Parts, probes: &mut Probes, uplink: &Uplink, report: &mut Report) -> Vec<Problem> {
    let cluster = parts.cluster;
    let pods = parts.links.summary();
    let (settings, ranges) = (&cluster.settings, cluster.ranges());
    let port = settings.overlay.as_ref().map_or(0, |overlay| overlay.port);
    let networks = parts
        .host
        .networks()
        .ok()
        .filter(|_| !uplink.addresses.is_empty());
    report.endpoint =
        networks.map(|own| mirror::endpoint(&uplink.addresses, port, &own.lans(), &own.macs));
    let facts = {
        // With the lock, the paths belong to this state. The facts are a copy, so that no update waits for the probes.
        let routes = cluster.routes();
        let (paths, subnets) = match &routes.overlay {
            Some(overlay) => (Some(overlay.paths()), overlay.subnets().unwrap_or_default()),
            None => (None, ranges.subnets().collect()),
        };
        Facts::new(&cluster.mirror().state, settings, uplink, (paths, subnets))
    };
    // During a move to the overlay, routed pods have a larger MTU than the tunnel.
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
