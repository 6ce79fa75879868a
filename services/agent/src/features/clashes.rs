//! Periodically checks whether the node's routes or name servers clash with Berth's subnets.

use std::time::Duration;

use berth_datapath::clashes::{Clashes, Subnets, Use};

use super::Parts;
use crate::runner::Reconciler;

/// The minimum time between checks. The pause is longer if large routing tables make a check slow.
/// We poll instead of reacting to the kernel's notifications, because a routing daemon might change
/// routes constantly.
const INTERVAL: Duration = Duration::from_secs(10);

pub(super) fn reconcilers(parts: &'static Parts) -> Vec<Reconciler> {
    let cluster = parts.cluster;
    let mut clashes = Clashes::default();
    let task = "compare the node's routes and name servers with the subnets";
    let compare = Reconciler::new(task, move |round| {
        let ranges = cluster.ranges();
        let mirror = cluster.mirror();
        // Skip the check while our copy of the cluster's state is outdated. A harmless route to a
        // new node or pod could otherwise be reported as a clash.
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
