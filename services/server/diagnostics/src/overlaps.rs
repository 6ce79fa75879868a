//! Compares a vSwitch with what its cluster uses already: the Services, the nodes, their networks, another pod network and the API server. Pure.

use berth_domain::Ledger;
use berth_domain::address::{NetworkKind, parse};
use berth_domain::row::{Announce, VSwitch};
use berthd_facts::ClusterNetwork;
use ipnet::IpNet;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// One thing that is in a subnet's way.
#[derive(Debug)]
pub struct Overlap {
    pub subnet: IpNet,
    /// The network or single address that the subnet overlaps.
    pub with: IpNet,
    /// The cause, and what to do.
    pub message: String,
}

/// All that one cluster uses.
pub struct Surroundings {
    shares_link: bool,
    services: Vec<IpNet>,
    /// The ranges that another plugin hands out.
    beside: Vec<IpNet>,
    lans: BTreeSet<IpNet>,
    /// A node's name, or none for an API server that is no node.
    hosts: BTreeMap<IpAddr, Option<String>>,
}

impl Surroundings {
    pub fn new(ledger: &Ledger, network: &ClusterNetwork) -> Self {
        let fact = &network.fact;
        let parsed =
            |texts: &[String]| Vec::from_iter(texts.iter().flat_map(|text| parse::network(text)));
        let links = parsed(&fact.link_networks);
        // A link without a Node's address may be the bridge of an earlier plugin.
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

    /// Agents refuse the pods of a subnet that overlaps such a network.
    pub(crate) fn is_lan(&self, network: IpNet) -> bool {
        self.lans.contains(&network)
    }

    /// `names_gateway` is a sign that the vSwitch describes an existing LAN, as for a secondary network.
    pub fn overlaps(&self, ledger: &Ledger, row: &VSwitch, names_gateway: bool) -> Vec<Overlap> {
        let mut found = Vec::new();
        if !is_for_pod_network(row) {
            return found;
        }
        let may_be_secondary = has_predecessor(ledger, row);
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
            // Another plugin's configuration may limit its pods to a part of the LAN.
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

/// A cloud routes its own vSwitches, and a definition's belongs to a secondary network.
fn is_for_pod_network(row: &VSwitch) -> bool {
    row.kind == NetworkKind::Routed && !row.zone.is_load_test() && !row.is_managed()
}

/// Whether the pods of the vSwitch's zone have an older one.
fn has_predecessor(ledger: &Ledger, row: &VSwitch) -> bool {
    ledger.vswitches().any(|other| {
        other.id < row.id
            && !other.is_managed()
            && [row.zone.as_str(), "default"].contains(&other.zone.as_str())
    })
}
