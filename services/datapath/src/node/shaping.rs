//! Sees whose bandwidth a chained plugin limits.

use std::collections::BTreeMap;

use super::Node;
use crate::kernel::Kernel;
use crate::{Error, Owner};

/// The limits on one pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shaping {
    /// On what the pod receives.
    pub limits_ingress: bool,
    /// On what it sends.
    pub limits_egress: bool,
    /// Its packets pass no link of the node that could limit them.
    pub bypasses_node: bool,
}

impl Node {
    /// Of each pod's first interface, if Berth has made it. A pod that is adopted from Terway keeps Terway's limits.
    pub fn shaping(&self) -> Result<BTreeMap<Owner, Shaping>, Error> {
        let qdiscs = Kernel::open()?.qdiscs()?;
        let own = self
            .requests()
            .filter(|one| one.owner.is_first() && one.adopted_veth.is_none());
        let found = own.filter_map(|request| {
            let veth = self.links.get(&request.owner)?.veth.as_ref()?;
            let bypasses_node = request.mode.direct().is_some();
            let has = |kind: &str| {
                !bypasses_node
                    && qdiscs
                        .iter()
                        .any(|one| one.link == veth.index && one.kind == kind)
            };
            let shaping = Shaping {
                limits_ingress: has("tbf") || has("htb"),
                // The veth's ingress is the pod's egress, which `bandwidth` redirects to a device of its own.
                limits_egress: has("ingress"),
                bypasses_node,
            };
            Some((request.owner.clone(), shaping))
        });
        Ok(found.collect())
    }
}
