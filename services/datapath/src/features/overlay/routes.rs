//! Reads from the kernel how it routes packets for pods on other nodes.

use std::net::IpAddr;

use super::Overlay;
use super::plan::Plan;
use crate::Error;
use crate::kernel::Item;
use crate::model::cluster::ClusterState;
use crate::pods::plan::POD_TABLE;

impl Overlay {
    /// Reads the overlay's routes from the kernel, and returns two lists:
    /// - the pod addresses whose routes need no change, sorted
    /// - all other routes
    ///
    /// The first list holds only addresses to save memory. The complete routes of a large cluster
    /// would take 20 MB.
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

    /// Returns true if the kernel lacks a correct route to `address`. A correct route uses the
    /// interface that leads to the node that has the address.
    ///
    /// Returns false if the overlay has no path to that node at all, because that problem is
    /// reported separately.
    pub fn is_unrouted(&mut self, state: &ClusterState, address: IpAddr) -> bool {
        let hop = self
            .applied
            .as_ref()
            .and_then(|(_, plan)| plan.hop_of(state, address));
        hop.is_some_and(|hop| {
            self.kernel
                .look_up_route(address)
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
