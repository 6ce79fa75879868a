//! Looks for other programs' rules that drop pods' packets, or change their source.

use std::collections::BTreeSet;

use berth_datapath::firewall::{self, Firewall, Scope};
use berth_datapath::{Error, Problem, SourceWatch};

use super::{Feature, Parts};
use crate::runner::{Cause, Reconciler, Signal, Triggers};

pub(super) const FEATURE: Feature = Feature {
    reconcilers: |parts| {
        let drops = Drops(parts, Firewall::default());
        vec![
            Box::new(drops),
            Box::new(Sources(parts, SourceWatch::default())),
        ]
    },
    remove: firewall::remove,
};

struct Drops(&'static Parts, Firewall);

struct Sources(&'static Parts, SourceWatch);

impl Reconciler for Drops {
    fn task(&self) -> &'static str {
        "check the node's firewall"
    }

    fn triggers(&self) -> Triggers {
        Triggers::default().on(Signal::Cluster, self.0.cluster.check_now.subscribe())
    }

    fn reconcile(&mut self, _: &Cause) -> Result<Vec<Problem>, Error> {
        let Self(
            Parts {
                host,
                cluster,
                links,
                ..
            },
            firewall,
        ) = self;
        let has_overlay = cluster.settings.overlay.is_some();
        let subnets = if has_overlay {
            cluster.overlay_subnets()
        } else {
            let named = BTreeSet::from_iter(cluster.settings.pod_cidrs.clone());
            Vec::from_iter(&links.summary().subnets | &named)
        };
        let scope = Scope {
            subnets,
            shared: cluster.ranges().shared,
            may_open: has_overlay,
        };
        let is_node = |address| {
            cluster
                .mirror()
                .state
                .node_addresses()
                .any(|own| own == address)
        };
        firewall.check(host, &scope, is_node)
    }
}

impl Reconciler for Sources {
    fn task(&self) -> &'static str {
        "check whether the node translates the pods' addresses"
    }

    fn reconcile(&mut self, _: &Cause) -> Result<Vec<Problem>, Error> {
        let Self(parts, watch) = self;
        Ok(watch.check(parts.host, &parts.links.summary().own_sources))
    }
}
