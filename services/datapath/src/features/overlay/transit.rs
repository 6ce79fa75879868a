//! Builds the nftables rules for packets from outside hosts that this node forwards to pods on
//! other nodes. These packets keep their source address, so the replies do not return through this
//! node. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;

use super::plan::Underlay;
use crate::host::bridged::Bridges;
use crate::host::networks::LinkKind;
use crate::kernel::nftables::{Field, Rule, Step};
use crate::pods::netfilter::{DNAT, LOCAL, NEW, POD_LINKS};
use crate::{ClusterState, DEVICE, Outside, PodRanges};

/// Describes the traffic from outside hosts that this node forwards to other nodes' pods without
/// masquerading.
#[derive(Debug)]
pub struct Transit {
    /// Maps each subnet to the interfaces whose hosts the pod's own node can reply to directly.
    /// Clients on any other interface are masqueraded.
    links: BTreeMap<IpNet, BTreeSet<String>>,
    /// The subnets that pods share with other hosts, where those hosts are behind a router.
    remote: Vec<IpNet>,
    bridges: Bridges,
}

impl Transit {
    pub fn new(state: &ClusterState, ranges: &PodRanges, underlay: &Underlay) -> Self {
        let links = |subnet: IpNet| {
            let settings = state.outside.get(&subnet);
            let is_routable = settings.is_some_and(Outside::is_routable);
            let networks = underlay.networks.all.iter();
            let common = networks.filter(|own| {
                own.kind == LinkKind::Default || own.kind == LinkKind::Card && is_routable
            });
            let names = common
                .map(|own| own.link.as_str())
                .chain([underlay.uplink.name()])
                .chain(underlay.networks.link_of(subnet))
                .chain(settings.and_then(|it| it.interface.as_deref()));
            (subnet, names.map(str::to_owned).collect())
        };
        let shared = ranges.shared.iter().copied();
        Self {
            links: ranges.subnets().map(links).collect(),
            bridges: underlay.networks.bridges.clone(),
            remote: shared
                .filter(|subnet| underlay.networks.link_of(*subnet).is_none())
                .collect(),
        }
    }

    /// Builds the prerouting rules for new and invalid packets. They run after DNAT.
    ///
    /// Conntrack sees only one direction of a forwarded connection, so it classifies most of its
    /// packets as invalid, and kube-proxy drops those. The rules use `notrack` to prevent this.
    /// Because they run after conntrack, `notrack` affects only the invalid packets. If it ran
    /// before conntrack, it would also break connections that an earlier release or another program
    /// translates.
    pub fn prerouting(&self, ranges: &PodRanges) -> Vec<Rule> {
        let mut rules = vec![Rule::from([
            Field::ConnectionStatus.has_any(DNAT),
            Step::Accept,
        ])];
        rules.extend(self.bridges.skip());
        // Drop packets for non-pod addresses in these subnets if they would leave through the
        // interface on which they arrived. The subnets have no `unreachable` route, and the router
        // may send packets for an unused address straight back to this node.
        rules.extend(self.remote.iter().map(|subnet| {
            let is_ipv6 = subnet.addr().is_ipv6();
            Rule::from([
                Step::family(is_ipv6),
                Step::destination(*subnet),
                !PodRanges::is_listed(is_ipv6, Field::Destination { is_ipv6 }),
                !Field::DestinationType.is(&LOCAL.to_ne_bytes()),
                !Field::HasPathBack.is(&[0; 4]),
                Step::Count,
                Step::Drop,
            ])
        }));
        rules.push(Rule::from([
            Field::ConnectionState.has_any(NEW),
            Step::Accept,
        ]));
        for (subnet, links) in &self.links {
            let is_ipv6 = subnet.addr().is_ipv6();
            for link in links {
                let mut steps = vec![Field::InputName.is_named(link)];
                steps.extend(ranges.matches_in(*subnet, Field::Destination { is_ipv6 }));
                steps.extend([!Field::RouteOutputName.is_named(POD_LINKS), Step::NoTrack]);
                rules.push(steps.into());
            }
        }
        rules
    }

    /// Builds the rules that exempt forwarded packets from masquerading. They belong in the NAT
    /// chain, ahead of the masquerading rules. They match the connection's original destination,
    /// because IPVS does not set the DNAT status on connections that it translates.
    pub fn exemptions(&self, ranges: &PodRanges) -> Vec<Rule> {
        let mut rules = Vec::new();
        for (subnet, links) in &self.links {
            let is_ipv6 = subnet.addr().is_ipv6();
            // Exempt bridged frames, which have no input interface at this hook. The node's own
            // packets have none either, so exclude those by their local source address.
            let mut bridged = vec![Field::InputIndex.is(&[0; 4])];
            bridged.extend(ranges.matches_in(*subnet, Field::OriginalDestination { is_ipv6 }));
            bridged.extend([
                !Field::SourceType.is(&LOCAL.to_ne_bytes()),
                !Field::ConnectionStatus.has_any(DNAT),
                Step::Accept,
            ]);
            rules.push(bridged.into());
            // Include the VXLAN device. A packet for another node's pod arrives there if the
            // sending node has not yet learned that the address moved.
            for link in links.iter().map(String::as_str).chain([DEVICE]) {
                let mut steps = vec![Field::InputName.is_named(link)];
                steps.extend(ranges.matches_in(*subnet, Field::OriginalDestination { is_ipv6 }));
                steps.extend([!Field::ConnectionStatus.has_any(DNAT), Step::Accept]);
                rules.push(steps.into());
            }
        }
        rules
    }
}
