//! Checks whether a vSwitch overlaps addresses that its cluster already uses: Service CIDRs, the
//! nodes and their networks, another pod network, and the API server. This module does no I/O.

use berth_domain::Ledger;
use berth_domain::address::{NetworkKind, parse};
use berth_domain::row::{Announce, VSwitch};
use berthd_facts::ClusterNetwork;
use ipnet::IpNet;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Describes one overlap between a vSwitch's subnet and addresses that are already in use.
#[derive(Debug)]
pub struct Overlap {
    pub subnet: IpNet,
    /// The network or single address that the subnet overlaps.
    pub with: IpNet,
    /// A message that describes the overlap, and what to do about it.
    pub message: String,
}

/// The addresses and networks that one Kubernetes cluster already uses.
pub struct Surroundings {
    shares_link: bool,
    services: Vec<IpNet>,
    /// The ranges from which another network plugin assigns pod addresses.
    beside: Vec<IpNet>,
    lans: BTreeSet<IpNet>,
    /// Maps the addresses of nodes and API servers to the node's name. The value is `None` for an
    /// API server that is not a node.
    hosts: BTreeMap<IpAddr, Option<String>>,
}

impl Surroundings {
    pub fn new(ledger: &Ledger, network: &ClusterNetwork) -> Self {
        let fact = &network.fact;
        let parsed =
            |texts: &[String]| Vec::from_iter(texts.iter().flat_map(|text| parse::network(text)));
        let links = parsed(&fact.link_networks);
        // Only count a link's network as a LAN if it contains a Node's address. Any other link may
        // be the bridge of an earlier network plugin.
        let lan_of = |node| {
            links
                .iter()
                .filter(|link| link.contains(node))
                .max_by_key(|link| link.prefix_len())
        };
        let endpoints = ledger.nodes().filter_map(|node| node.endpoint.as_ref());
        let reported = endpoints.flat_map(|endpoint| &endpoint.networks);
        let api_servers = fact.api_servers.iter().flat_map(|text| text.parse());
        let mut hosts = BTreeMap::from_iter(api_servers.map(|address| (address, None)));
        hosts.extend(
            network
                .nodes
                .iter()
                .map(|(address, name)| (*address, Some(name.clone()))),
        );
        Self {
            shares_link: fact.shares_link,
            services: parsed(&fact.service_cidrs),
            beside: fact
                .beside
                .iter()
                .flat_map(|beside| parsed(&beside.cidrs))
                .collect(),
            lans: network
                .nodes
                .keys()
                .filter_map(lan_of)
                .chain(reported)
                .copied()
                .collect(),
            hosts,
        }
    }

    /// Returns true if `network` is one of the nodes' own networks. Agents refuse to start pods in
    /// a subnet that overlaps one.
    pub(crate) fn is_lan(&self, network: IpNet) -> bool {
        self.lans.contains(&network)
    }

    /// Returns the overlaps between the vSwitch and the addresses that the cluster already uses.
    ///
    /// `names_gateway` is true if the user gave an explicit gateway. That suggests that the vSwitch
    /// describes an existing LAN, for use as a secondary network.
    pub fn overlaps(&self, ledger: &Ledger, row: &VSwitch, names_gateway: bool) -> Vec<Overlap> {
        let mut found = Vec::new();
        if !is_for_pod_network(row) {
            return found;
        }
        let may_be_secondary = has_older_vswitch(ledger, row);
        for subnet in row.subnets().map(|subnet| subnet.cidr) {
            let overlaps = |other: &&IpNet| other.contains(&subnet) || subnet.contains(*other);
            let mut add = |with: IpNet, what: String, or: &str| {
                let message =
                    format!("{subnet} {what}; choose a range that your network does not use{or}");
                found.push(Overlap {
                    subnet,
                    with,
                    message,
                });
            };
            for services in self.services.iter().filter(overlaps) {
                add(
                    *services,
                    format!("overlaps the Service CIDR {services}"),
                    "",
                );
            }
            for other in self.beside.iter().filter(overlaps) {
                add(
                    *other,
                    format!("overlaps the other pod network's range {other}"),
                    ", or set the Helm values network.beside.cidrs=none,network.beside.serve=all once that network is gone",
                );
            }
            let mut is_in_lan = false;
            let mut is_around_lan = false;
            for lan in self.lans.iter().filter(overlaps) {
                is_in_lan |= lan.contains(&subnet);
                is_around_lan |= !lan.contains(&subnet);
                if self.shares_link {
                    continue;
                }
                if !lan.contains(&subnet) {
                    add(*lan, format!("overlaps the nodes' network {lan}"), "");
                } else if !row.outside.is_set() && !may_be_secondary {
                    add(
                        *lan,
                        format!("lies in the nodes' network {lan}"),
                        ", or set announce to link if pods should share that network",
                    );
                }
            }
            let is_on_link =
                is_in_lan || self.shares_link || row.outside.announce == Announce::Link;
            // Allow nodes and other hosts inside the subnet if it may be used through another CNI
            // plugin. That plugin's configuration can limit the pods to a part of the LAN.
            let is_others = self.shares_link && !is_around_lan
                || is_in_lan && may_be_secondary && names_gateway;
            for (&host, node) in self.hosts.range(subnet.network()..=subnet.broadcast()) {
                if is_others && (is_in_lan || node.is_some()) || is_on_link && row.excludes(host) {
                    continue;
                }
                let whose = node
                    .as_ref()
                    .map_or("the API server".into(), |name| format!("node {name}"));
                let or = if is_on_link {
                    ", or exclude the hosts' addresses"
                } else {
                    ""
                };
                add(
                    host.into(),
                    format!("contains {host}, the address of {whose}"),
                    or,
                );
            }
        }
        found
    }
}

/// Returns true if the vSwitch may serve the cluster's main pod network, as routed by Berth.
/// Returns false for cloud vSwitches, which the cloud routes. Also returns false for vSwitches that
/// were created from a secondary network's CNI configuration.
fn is_for_pod_network(row: &VSwitch) -> bool {
    row.kind == NetworkKind::Routed && !row.zone.is_load_test() && !row.is_managed()
}

/// Returns true if an older vSwitch already serves the pods of this vSwitch's zone, so that this
/// one may be meant for a secondary network.
fn has_older_vswitch(ledger: &Ledger, row: &VSwitch) -> bool {
    ledger.vswitches().any(|other| {
        other.id < row.id
            && !other.is_managed()
            && [row.zone.as_str(), "default"].contains(&other.zone.as_str())
    })
}
