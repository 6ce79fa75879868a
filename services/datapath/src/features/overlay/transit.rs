//! Packets from outside hosts that this node passes on to other nodes' pods. They keep their source, so the answers do not return here. Pure.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;

use super::plan::Underlay;
use crate::host::bridged::Bridges;
use crate::host::networks::LinkKind;
use crate::kernel::nftables::{Field, Rule, Step};
use crate::pods::netfilter::{DNAT, LOCAL, NEW, POD_LINKS};
use crate::{ClusterState, DEVICE, Outside, PodRanges};

#[derive(Debug)]
pub struct Transit {
    /// For each subnet, the links whose hosts the pod's node can answer by itself. Callers on other links are masqueraded.
    links: BTreeMap<IpNet, BTreeSet<String>>,
    /// The shared subnets whose other hosts are behind a router.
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

    /// For new and invalid packets, behind DNAT.
    ///
    /// Conntrack sees one direction and calls most of it invalid, which kube-proxy drops. Here `notrack` affects only those packets.
    /// Before conntrack it would also break the connections that an earlier release or another program translates.
    pub fn prerouting(&self, ranges: &PodRanges) -> Vec<Rule> {
        let mut rules = vec![Rule::from([
            Field::ConnectionStatus.has_any(DNAT),
            Step::Accept,
        ])];
        rules.extend(self.bridges.skip());
        // These have no `unreachable` route, and the router may send an unused address's packets straight back.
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

    /// For the NAT chain, ahead of its masquerading. They go by the dialed address, because IPVS sets no status on what it translates.
    pub fn exemptions(&self, ranges: &PodRanges) -> Vec<Rule> {
        let mut rules = Vec::new();
        for (subnet, links) in &self.links {
            let is_ipv6 = subnet.addr().is_ipv6();
            // A bridged frame has no input link here. Nor have the node's own packets.
            let mut bridged = vec![Field::InputIndex.is(&[0; 4])];
            bridged.extend(ranges.matches_in(*subnet, Field::OriginalDestination { is_ipv6 }));
            bridged.extend([
                !Field::SourceType.is(&LOCAL.to_ne_bytes()),
                !Field::ConnectionStatus.has_any(DNAT),
                Step::Accept,
            ]);
            rules.push(bridged.into());
            // From the tunnel, if the sending node has not heard of a move yet.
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
