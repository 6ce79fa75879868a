//! Detects which pods have a bandwidth limit that a chained CNI plugin has set.

use std::collections::BTreeMap;

use super::Node;
use crate::kernel::Kernel;
use crate::kernel::tc::QdiscKind;
use crate::{Error, Owner};

/// The bandwidth limits that apply to one pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shaping {
    /// True if the traffic that the pod receives is limited.
    pub limits_ingress: bool,
    /// True if the traffic that the pod sends is limited.
    pub limits_egress: bool,
    /// True if the pod's packets bypass the node's interfaces, so that they cannot be limited
    /// there.
    pub bypasses_node: bool,
}

impl Node {
    /// Returns the bandwidth limits on the primary interface of each pod whose interface Berth
    /// created. Pods taken over from Terway (the previous CNI plugin) are left out, because they
    /// keep the limits that Terway set.
    pub fn shaping(&self) -> Result<BTreeMap<Owner, Shaping>, Error> {
        let qdiscs = Kernel::open()?.qdiscs()?;
        let own = self
            .requests()
            .filter(|request| request.owner.is_primary() && request.adopted_veth.is_none());
        let found = own.filter_map(|request| {
            let veth = self.links.get(&request.owner)?.veth.as_ref()?;
            let bypasses_node = request.mode.direct_mac().is_some();
            let has = |is_wanted: fn(&QdiscKind) -> bool| {
                !bypasses_node
                    && qdiscs
                        .iter()
                        .any(|qdisc| qdisc.link == veth.index && is_wanted(&qdisc.kind))
            };
            let shaping = Shaping {
                limits_ingress: has(|kind| matches!(kind, QdiscKind::RateLimit(_))),
                // The pod's outgoing packets arrive on the ingress side of the host's veth. To
                // limit them, the `bandwidth` plugin adds an `ingress` qdisc there, which redirects
                // them to a separate device.
                limits_egress: has(|kind| *kind == QdiscKind::Ingress),
                bypasses_node,
            };
            Some((request.owner.clone(), shaping))
        });
        Ok(found.collect())
    }
}
