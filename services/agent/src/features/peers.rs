//! Finds out whether the node reaches other nodes and the pods: it probes a few peers in each round, and looks routes up.

mod diagnose;
mod probes;
mod unrouted;

use berth_datapath::{Error, Problem, Uplink};

use super::{Feature, Parts};
use crate::cluster::{Report, mirror};
use crate::runner::{Cause, Reconciler, Signal, Triggers};
use diagnose::Facts;
use probes::Probes;
use unrouted::Unrouted;

pub(super) const FEATURE: Feature = Feature {
    reconcilers: |parts| {
        vec![Box::new(Peers {
            parts,
            probes: Probes::default(),
            unrouted: Unrouted::default(),
        })]
    },
    remove: || Ok(()),
};

struct Peers {
    parts: &'static Parts,
    probes: Probes,
    unrouted: Unrouted,
}

impl Reconciler for Peers {
    fn task(&self) -> &'static str {
        "probe other nodes"
    }

    fn triggers(&self) -> Triggers {
        Triggers::default().on(Signal::Cluster, self.parts.cluster.check_now.subscribe())
    }

    fn reconcile(&mut self, _: &Cause) -> Result<Vec<Problem>, Error> {
        let Parts {
            cluster,
            links,
            session,
            ..
        } = self.parts;
        let mut problems = Vec::from_iter(self.unrouted.check(cluster, links));
        let mut report = Report::default();
        if cluster.is_needed() {
            match Uplink::find(&cluster.settings) {
                Ok(uplink) => problems.extend(self.probe(&uplink, &mut report)),
                Err(reason) => problems.push(Problem::new("NoUplink", reason.to_string())),
            }
        }
        let before = cluster
            .report
            .send_replace(Some(report.clone()))
            .unwrap_or_default();
        if report.off_link != before.off_link {
            links.keep_up_now();
        }
        if report != before {
            session.renew_soon();
        }
        Ok(problems)
    }
}

impl Peers {
    fn probe(&mut self, uplink: &Uplink, report: &mut Report) -> Vec<Problem> {
        let cluster = self.parts.cluster;
        let pods = self.parts.links.summary();
        let (settings, ranges) = (&cluster.settings, cluster.ranges());
        let port = settings.overlay.as_ref().map_or(0, |overlay| overlay.port);
        let networks = self
            .parts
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
        self.probes.run(&facts.targets(), mtu);
        report.off_link = facts.off_link(&self.probes, &pods.subnets, &ranges.shared);
        facts.problems(&self.probes, &report.off_link)
    }
}
