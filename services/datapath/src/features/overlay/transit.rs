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
    /// Maps each pod subnet to the interfaces whose clients keep their source address. These are
    /// the interfaces on networks that the pod's node can also reach, so that it can reply
    /// directly. Clients on any other interface are masqueraded.
    links: BTreeMap<IpNet, BTreeSet<String>>,
    /// The subnets that contain both pods and other hosts, and that this node can reach only
    /// through a router.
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
                .chain(settings.and_then(|outside| outside.interface.as_deref()));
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

    /// Builds the prerouting rules for new and invalid packets. The rules run after DNAT.
    ///
    /// When this node forwards an outside host's connection to a pod on another node, conntrack
    /// sees only one direction. So it classifies most of the packets as invalid, and kube-proxy
    /// would drop them. The rules prevent that with `notrack`.
    ///
    /// Because the rules run after conntrack, `notrack` affects only the invalid packets. Before
    /// conntrack, it would also break connections that another program translates.
    pub fn prerouting(&self, ranges: &PodRanges) -> Vec<Rule> {
        let mut rules = vec![Rule::from([
            Field::ConnectionStatus.has_any(DNAT),
            Step::Accept,
        ])];
        rules.extend(self.bridges.skip_rules());
        // Prevent a routing loop for unused addresses. These subnets have no `unreachable` route,
        // and the router may send packets for an unused address straight back to this node. So drop
        // a packet for a non-pod address if it would leave through the interface on which it
        // arrived.
        rules.extend(self.remote.iter().map(|subnet| {
            let is_ipv6 = subnet.addr().is_ipv6();
            Rule::from([
                Step::family(is_ipv6),
                Step::destination(*subnet),
                !PodRanges::is_listed(is_ipv6, Field::Destination { is_ipv6 }),
                !Field::DestinationType.is(&LOCAL.to_ne_bytes()),
                !Field::RoutesBackThroughInput.is(&[0; 4]),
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

    /// Builds the rules that exempt forwarded packets from masquerading. The rules belong in the
    /// NAT chain, ahead of the masquerading rules.
    ///
    /// Connections to Services must not be exempted. IPVS does not set the DNAT status on the
    /// connections that it translates, so the rules also check the connection's original
    /// destination.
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
