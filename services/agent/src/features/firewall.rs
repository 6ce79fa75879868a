//! Detects firewall rules of other programs that drop pods' packets or change their source address.

use std::collections::BTreeSet;

use berth_datapath::SourceWatch;
use berth_datapath::firewall::{Firewall, Scope};

use super::Parts;
use crate::runner::{Cause, Reconciler};

pub(super) fn reconcilers(parts: &'static Parts) -> Vec<Reconciler> {
    let Parts {
        host,
        cluster,
        links,
        ..
    } = parts;
    let mut firewall = Firewall::default();
    let drops = Reconciler::new("check the node's firewall", move |round| {
        let is_node = |address| {
            cluster
                .mirror()
                .state
                .node_addresses()
                .any(|own| own == address)
        };
        round.problems = firewall.check(host, &scope(parts), is_node)?;
        Ok(())
    });
    let mut watch = SourceWatch::default();
    let sources = Reconciler::new("check the pods' source addresses", move |round| {
        round.problems = watch.check(host, &links.summary().own_sources);
        Ok(())
    });
    vec![
        drops
            .on(Cause::Cluster, cluster.check_now.subscribe())
            .on_damaged_tables(),
        sources,
    ]
}

fn scope(parts: &Parts) -> Scope {
    let cluster = parts.cluster;
    let has_overlay = cluster.settings.overlay.is_some();
    let subnets = if has_overlay {
        cluster.overlay_subnets()
    } else {
        let named = BTreeSet::from_iter(cluster.settings.pod_cidrs.clone());
        Vec::from_iter(&parts.links.summary().subnets | &named)
    };
    Scope {
        subnets,
        shared: cluster.ranges().shared,
        may_open: has_overlay,
    }
}
