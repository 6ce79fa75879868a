//! Periodically repairs the routes to pods on other nodes. Updates from the servers are applied
//! immediately, and do not wait for this.

use berth_conventions::reason::Reason;
use berth_datapath::{Error, Overlay, Problem};
use tracing::info;

use super::Parts;
use crate::cluster::{Cluster, routes};
use crate::runner::{Reconciler, Round};

pub(super) fn reconcilers(parts: &'static Parts) -> Vec<Reconciler> {
    let cluster = parts.cluster;
    let mut count = 0;
    let repair = Reconciler::new("check the routes to other nodes", move |round| {
        routes::repair(cluster, count);
        count += 1;
        round.problems = problems(cluster);
        let routes = cluster.routes();
        let unguarded = routes.overlay.iter().filter_map(Overlay::guard_problem);
        round.problems.extend(unguarded.cloned());
        Ok(())
    });
    let removal = Reconciler::new("remove the overlay of an earlier run", |round| {
        remove_old(parts, round)
    });
    vec![
        repair
            .after(cluster.wait_until_needed(parts.links))
            .on_damaged_tables(),
        removal,
    ]
}

pub(super) fn problems(cluster: &Cluster) -> Vec<Problem> {
    let routes = cluster.routes();
    let failure = routes
        .error
        .clone()
        .map(|error| Problem::new(Reason::OverlayFailed, error));
    // If the overlay uses direct routes, it needs the VXLAN device only to reach nodes on another
    // link. Any such unreachable node is reported separately, so do not report the missing device
    // here.
    let needs_device = cluster
        .settings
        .overlay
        .iter()
        .any(|wanted| !wanted.direct_routes);
    let device = routes.overlay.iter().filter_map(Overlay::device_problem);
    Vec::from_iter(
        failure
            .into_iter()
            .chain(device.filter(|_| needs_device).cloned()),
    )
}

/// Removes the overlay that an earlier run created, if the overlay is now disabled. Its stale
/// routes would misdirect packets. If overlay pods are still running, reports a problem instead.
fn remove_old(parts: &Parts, round: &mut Round) -> Result<(), Error> {
    let is_off = parts.cluster.settings.overlay.is_none();
    if is_off && parts.links.summary().has_overlay_pods {
        let message = "this node has overlay pods, but its agent runs without an overlay, so their routes are not updated; start the \
            agent with --overlay vxlan (Helm value network.mode=overlay), or drain the node";
        round.problems = vec![Problem::new(Reason::OverlayMismatch, message.into())];
        return Ok(());
    }
    round.problems.clear();
    round.interval = None;
    if is_off && Overlay::remove()? {
        info!("the overlay is off; removed the VXLAN device and routes of an earlier run");
    }
    Ok(())
}
