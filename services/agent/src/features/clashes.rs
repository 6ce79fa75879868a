//! Keeps comparing the node's routes and name servers with Berth's subnets.

use std::time::Duration;

use berth_datapath::clashes::{Clashes, Subnets, Use};

use super::Parts;
use crate::runner::Reconciler;

/// The time between comparisons. They do not follow the kernel's notifications, because a routing
/// daemon may change routes constantly. The runner waits longer if the tables are large.
const INTERVAL: Duration = Duration::from_secs(10);

pub(super) fn reconcilers(parts: &'static Parts) -> Vec<Reconciler> {
    let cluster = parts.cluster;
    let mut clashes = Clashes::default();
    let task = "compare the node's routes and name servers with the subnets";
    let compare = Reconciler::new(task, move |round| {
        let ranges = cluster.ranges();
        let mirror = cluster.mirror();
        // An outdated state may lack the nodes and pods to which harmless routes lead.
        if !mirror.is_current {
            return Ok(());
        }
        let subnets = Subnets::new(&mirror.state, &cluster.settings, &ranges);
        drop(mirror);
        let use_of = |address| Use::of(&cluster.mirror().state, address);
        round.problems = clashes.check(parts.host, &subnets, use_of)?;
        Ok(())
    });
    vec![compare.every(INTERVAL)]
}
