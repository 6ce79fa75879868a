//! Asks the kernel where it sends the packets for other nodes' pods.

use std::net::IpAddr;

use super::Overlay;
use crate::cluster::ClusterState;

impl Overlay {
    /// Whether packets for this address miss the link that leads to its node. A node to which no link leads is reported otherwise.
    pub fn is_unrouted(&mut self, state: &ClusterState, address: IpAddr) -> bool {
        let hop = self
            .applied
            .as_ref()
            .and_then(|(_, plan)| plan.hop_of(state, address));
        hop.is_some_and(|hop| {
            self.kernel
                .way_to(address)
                .is_none_or(|way| way.link != hop.link)
        })
    }
}
