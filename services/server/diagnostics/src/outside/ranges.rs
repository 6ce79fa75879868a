//! Reports vSwitches whose address range does not suit the way that it is announced (by BGP or on
//! the link), so that some hosts cannot reach the pods. The nodes' own probes miss this, because
//! they only ping routers.

use super::{OutsideView, listed};
use crate::finding::{Finding, Subject};
use berth_conventions::kind::Kind;
use berth_conventions::reason::Reason;
use berth_domain::row::{Announce, VSwitch};
use ipnet::IpNet;

impl OutsideView<'_> {
    /// Reports the announced vSwitches that some outside hosts cannot reach, with at most one
    /// finding for each.
    pub(crate) fn range_findings(&self) -> impl Iterator<Item = Finding> {
        let announced = self
            .ledger
            .vswitches()
            .filter(|row| row.outside.is_announced());
        announced.filter_map(|row| {
            row.subnets()
                .find_map(|subnet| self.of_range(row, subnet.cidr))
        })
    }

    fn of_range(&self, vswitch: &VSwitch, range: IpNet) -> Option<Finding> {
        let mut lan = None;
        let mut has_overlay = false;
        let mut elsewhere = Vec::new();
        for node in self.nodes().filter(|node| node.zone == vswitch.zone) {
            let Some(endpoint) = &node.endpoint else {
                continue;
            };
            let networks = &endpoint.networks;
            if let Some(network) = networks
                .iter()
                .find(|candidate| candidate.contains(&range) || range.contains(*candidate))
            {
                lan = Some(network);
                has_overlay |= endpoint.vxlan_port != 0;
            } else if networks
                .iter()
                .any(|candidate| candidate.addr().is_ipv4() == range.addr().is_ipv4())
            {
                // The node has networks of this IP family, but none of them overlaps the range. A
                // node that reports no such networks at all is not counted, because it may have no
                // use for this family.
                elsewhere.push(&node.name);
            }
        }
        let protocol = if range.addr().is_ipv4() { "ARP" } else { "ND" };
        let (reason, message) = match (vswitch.outside.announce, lan) {
            // This is only a problem with the overlay. In the network mode "routed", a node answers
            // ARP and ND on its uplink anyway.
            (Announce::Bgp, Some(lan)) if has_overlay => (
                Reason::BgpRangeOnLink,
                format!(
                    "{range} is announced by BGP, but lies in the nodes' network {lan}, whose other hosts ask for it by {protocol} and get no \
                     answer; set announce: link, or choose a range outside that network"
                ),
            ),
            (Announce::Link, None) if !elsewhere.is_empty() => (
                Reason::LinkRangeOffLink,
                format!(
                    "{range} is announced on the link, but lies in no node's network, so only hosts that route it to that link ask for it by \
                     {protocol}; check the range for a typo, and that the router has such a route, or set announce: bgp"
                ),
            ),
            (Announce::Link, Some(lan)) if !elsewhere.is_empty() => (
                Reason::LinkRangeOnSomeNodes,
                format!(
                    "{range} is announced on the link of {lan}, in which some nodes have no address ({}), so its pods cannot move there; keep \
                     them on the other nodes with a nodeSelector, or connect these nodes",
                    listed(elsewhere)
                ),
            ),
            _ => return None,
        };
        Some(Finding::new(
            reason,
            Subject::named(Kind::VSwitch, &vswitch.name),
            message,
        ))
    }
}
