//! Asks the kernel where it sends the packets for the node's own pods. Berth's route may be there, and lose against another program's.

use std::net::IpAddr;

use super::Node;
use crate::Error;
use crate::kernel::Kernel;

impl Node {
    /// The addresses whose packets do not go to their pods' links, with the pods' names. Call it after the upkeep.
    pub fn unrouted(&self) -> Result<Vec<(IpAddr, String)>, Error> {
        let mut kernel = Kernel::open()?;
        let mut unrouted = Vec::new();
        for request in self
            .requests()
            .filter(|one| !self.withdrawn.contains(&one.owner))
        {
            // Before the servers have spoken, a static address may be one that an earlier run has withdrawn.
            let is_unsure = request.is_static && !self.fast_path.is_confirmed;
            let Some(veth) = self
                .links
                .get(&request.owner)
                .and_then(|links| links.veth.as_ref())
                .filter(|_| !is_unsure)
            else {
                continue;
            };
            let astray = request.ips().filter(|address| {
                kernel
                    .way_to(*address)
                    .is_none_or(|way| way.link != veth.index)
            });
            unrouted.extend(astray.map(|address| (address, request.pod.clone())));
        }
        Ok(unrouted)
    }
}
