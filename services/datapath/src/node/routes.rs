//! Asks the kernel where it really routes packets for the node's own pods. Checking that Berth's
//! route exists is not enough, because another program's route may override it.

use std::net::IpAddr;

use super::Node;
use crate::kernel::Kernel;
use crate::{Error, Request};

impl Node {
    /// Returns true if the node is certain that it should route the pod's addresses.
    pub(super) fn is_routed(&self, request: &Request) -> bool {
        // An earlier agent process may have withdrawn a static address. So we cannot be sure that
        // it is still ours until the servers confirm it.
        let is_unsure = request.is_static && !self.fast_path.is_confirmed;
        !is_unsure && !self.withdrawn.contains(&request.owner)
    }

    /// Returns the pod addresses that the kernel does not route to their pod's veth, each with the
    /// pod's name. Call this after the periodic repair.
    pub fn unrouted_addresses(&self) -> Result<Vec<(IpAddr, String)>, Error> {
        let mut kernel = Kernel::open()?;
        let mut unrouted = Vec::new();
        for request in self.requests().filter(|request| self.is_routed(request)) {
            let Some(veth) = self
                .links
                .get(&request.owner)
                .and_then(|links| links.veth.as_ref())
            else {
                continue;
            };
            let astray = request.ips().filter(|address| {
                kernel
                    .look_up_route(*address)
                    .is_none_or(|way| way.link != veth.index)
            });
            unrouted.extend(astray.map(|address| (address, request.pod.clone())));
        }
        Ok(unrouted)
    }
}
