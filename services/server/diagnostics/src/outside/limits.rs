//! Determines which BGP peers get a vSwitch's routes, and reports problems with peers that are
//! limited to certain vSwitches.

use super::{OutsideView, listed};
use crate::finding::{Finding, Subject};
use berth_conventions::kind::Kind;
use berth_conventions::reason::Reason;
use berth_domain::row::{Announce, BgpPeer, Node, VSwitch};
use berthd_allocator::sessions::{Expected, OutsideReport};
use berthd_leader::outside::peers_of;

impl OutsideView<'_> {
    pub(super) fn bgp_vswitches(&self) -> impl Iterator<Item = &VSwitch> {
        let all = self.ledger.vswitches().map(|row| &**row);
        all.filter(|row| row.outside.announce == Announce::Bgp)
    }

    pub(super) fn may_use(&self, node: &Node, vswitch: &VSwitch) -> bool {
        node.is_in_zone_of(vswitch)
            || self
                .ledger
                .node_allocations(node.id)
                .any(|row| row.vswitch == vswitch.id)
    }

    pub(super) fn peers_for<'a>(
        &'a self,
        node: &'a Node,
        vswitch: &'a VSwitch,
    ) -> impl Iterator<Item = &'a BgpPeer> {
        let all = peers_of(self.ledger, node).map(|peer| &**peer);
        all.filter(|peer| peer.receives_routes_of(&vswitch.name))
    }

    /// Returns true if the node exports this vSwitch's routes, either over an established BGP
    /// session or into a route table for a routing daemon.
    pub(super) fn exports(&self, node: &Node, report: &OutsideReport, vswitch: &VSwitch) -> bool {
        let is_up = |peer: &BgpPeer| report.has(&Expected::Session(peer.name.clone()));
        report.route_table != 0 || self.peers_for(node, vswitch).any(is_up)
    }

    pub(super) fn wrong_vswitches(&self, peer: &BgpPeer) -> Option<Finding> {
        let wrong =
            listed(peer.vswitches.iter().filter_map(
                |name| match self.ledger.vswitch_named(name) {
                    None => Some(format!("{name} does not exist")),
                    Some(row) if row.outside.announce == Announce::Bgp => None,
                    Some(_) => Some(format!("{name} is not announced by BGP")),
                },
            ));
        let message = format!(
            "it gets no routes of some of its vSwitches: {wrong}; correct its vSwitches (or --vswitch of `berthctl bgp set`), or give \
             the vSwitch announce: bgp"
        );
        let subject = Subject::named(Kind::BGPPeer, &peer.name);
        (!wrong.is_empty()).then(|| Finding::new(Reason::BgpWrongVSwitch, subject, message))
    }
}
