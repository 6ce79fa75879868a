//! Repairs the routes to other nodes' pods. The stream's updates do not wait for it.

use std::time::Duration;

use berth_datapath::{Error, Overlay, Problem};
use tracing::info;

use super::{Feature, Parts};
use crate::cluster::routes;
use crate::runner::{Cause, Reconciler, Triggers, USUAL_INTERVAL};

pub(super) const FEATURE: Feature = Feature {
    reconcilers: |parts| {
        vec![
            Box::new(Repair { parts, round: 0 }),
            Box::new(OldOverlay {
                parts,
                has_pods: false,
            }),
        ]
    },
    remove: || Overlay::remove().map(drop),
};

struct Repair {
    parts: &'static Parts,
    round: usize,
}

/// An agent without an overlay removes that of an earlier run, whose routes would lead packets astray.
struct OldOverlay {
    parts: &'static Parts,
    has_pods: bool,
}

impl Reconciler for Repair {
    fn task(&self) -> &'static str {
        "check the routes to other nodes"
    }

    fn triggers(&self) -> Triggers {
        Triggers::default().after(self.parts.cluster.wait_until_needed(self.parts.links))
    }

    fn reconcile(&mut self, _: &Cause) -> Result<Vec<Problem>, Error> {
        let cluster = self.parts.cluster;
        routes::repair(cluster, self.round);
        self.round += 1;
        let routes = cluster.routes();
        let failure = routes
            .error
            .clone()
            .map(|error| Problem::new("OverlayFailed", error));
        // With direct routes only a node on another link needs the device, and that node is reported.
        let needs_device = cluster
            .settings
            .overlay
            .iter()
            .any(|wanted| !wanted.direct_routes);
        let device = routes.overlay.iter().filter_map(Overlay::device_problem);
        Ok(failure
            .into_iter()
            .chain(device.filter(|_| needs_device).cloned())
            .collect())
    }
}

impl Reconciler for OldOverlay {
    fn task(&self) -> &'static str {
        "remove the VXLAN device and routes of an earlier run, although the overlay is off"
    }

    fn reconcile(&mut self, _: &Cause) -> Result<Vec<Problem>, Error> {
        if self.parts.cluster.settings.overlay.is_some() {
            return Ok(Vec::new());
        }
        self.has_pods = self.parts.links.summary().has_overlay_pods;
        if self.has_pods {
            let message = "this node has overlay pods, but its agent runs without an overlay, so their routes are not updated; start the \
                agent with --overlay vxlan (Helm value network.mode=overlay), or drain the node";
            return Ok(vec![Problem::new("OverlayMismatch", message.into())]);
        }
        if Overlay::remove()? {
            info!("the overlay is off; removed the VXLAN device and routes of an earlier run");
        }
        Ok(Vec::new())
    }

    fn interval(&self) -> Option<Duration> {
        self.has_pods.then_some(USUAL_INTERVAL)
    }
}
