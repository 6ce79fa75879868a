//! Asks the kernel where it sends the packets for other nodes' pods.

use std::net::IpAddr;

use super::Overlay;
use super::plan::Plan;
use crate::Error;
use crate::kernel::Item;
use crate::model::cluster::ClusterState;
use crate::pods::plan::POD_TABLE;

impl Overlay {
    /// The pods' addresses whose routes can stay, sorted, and all other routes. Keeping every route would take 20 MB in a large cluster.
    pub(super) fn read_routes(
        &mut self,
        state: &ClusterState,
        plan: &Plan,
        is_current: bool,
    ) -> Result<(Vec<IpAddr>, Vec<Item>), Error> {
        let mut routed = Vec::with_capacity(state.locations().len());
        let planned = |address: IpAddr| plan.route(address, state.location(address)?.node);
        let others = self.kernel.routes(|route| {
            let staying = pod_address(route)
                .filter(|address| !is_current || planned(*address).as_ref() == Some(route));
            routed.extend(staying);
            staying.is_none()
        })?;
        routed.sort_unstable();
        Ok((routed, others))
    }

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

fn pod_address(route: &Item) -> Option<IpAddr> {
    match route {
        Item::Route {
            to,
            table: POD_TABLE,
            ..
        } if to.prefix_len() == to.max_prefix_len() => Some(to.addr()),
        _ => None,
    }
}
