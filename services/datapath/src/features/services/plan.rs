//! Computes a Service's frontends and their backends from its Kubernetes data. It selects the same
//! backends as kube-proxy does. Both the eBPF programs and the nftables table use the result. This
//! module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use berth_proto::v1::{
    EndpointSliceFact, IpProtocol, LoadBalancerFact, NamedServicePort, ServiceEndpoint, ServiceFact,
};
use ipnet::IpNet;

use super::frontend::{Frontend, HealthCheck, Kind, Outside, Target};
use crate::Transport;

/// This node's name and zone, and the addresses of all nodes in the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    pub node: String,
    pub zone: String,
    /// Maps each node's name to its addresses.
    pub addresses: BTreeMap<String, Vec<IpAddr>>,
}

pub type Plan = BTreeMap<(Frontend, Kind), Target>;

/// An endpoint that could serve one Service port, with the address and port to connect to.
type Candidate<'a> = (SocketAddr, &'a ServiceEndpoint);

/// Parses an IP address. Returns `None` if it is invalid or unspecified, because a socket cannot
/// connect to it.
pub fn parse_address(text: &str) -> Option<IpAddr> {
    let address = text.parse::<IpAddr>().ok()?.to_canonical();
    (!address.is_unspecified()).then_some(address)
}

/// Parses an entry of `loadBalancerSourceRanges`. Like Kubernetes, this accepts surrounding spaces,
/// and a CIDR with host bits set, such as `10.0.0.1/8`.
fn parse_range(text: &str) -> Option<IpNet> {
    text.trim().parse().ok().map(|range: IpNet| range.trunc())
}

fn parse_port(number: u32) -> Option<u16> {
    u16::try_from(number).ok().filter(|port| *port != 0)
}

fn parse_transport(protocol: IpProtocol) -> Option<Transport> {
    match protocol {
        IpProtocol::Tcp => Some(Transport::Tcp),
        IpProtocol::Udp => Some(Transport::Udp),
        IpProtocol::Sctp => Some(Transport::Sctp),
        _ => None,
    }
}

/// Computes the Service's health check on `node`. Returns `None` if it has no health-check port.
pub fn health_check(
    service: &ServiceFact,
    slices: &[&EndpointSliceFact],
    node: &str,
) -> Option<HealthCheck> {
    let port = parse_port(service.load_balancer.as_ref()?.health_check_port)?;
    let endpoints = slices.iter().flat_map(|slice| &slice.endpoints);
    let local = endpoints.filter(|endpoint| endpoint.ready && endpoint.node == node);
    let addresses =
        BTreeSet::from_iter(local.filter_map(|endpoint| parse_address(&endpoint.address)));
    // Count each IP family separately, because a dual-stack pod is listed in both.
    let ipv6_count = addresses.iter().filter(|address| address.is_ipv6()).count();
    Some(HealthCheck {
        port,
        local_endpoints: ipv6_count.max(addresses.len() - ipv6_count),
    })
}

/// Computes the frontends of a Service and their backends.
pub fn plan(service: &ServiceFact, slices: &[&EndpointSliceFact], topology: &Topology) -> Plan {
    let cluster_ips = service.cluster_ips.iter();
    let mut plan = Plan::new();
    for cluster_ip in cluster_ips.filter_map(|text| parse_address(text)) {
        for port in &service.ports {
            if let Some(transport) = parse_transport(port.protocol()) {
                let planner = PortPlanner {
                    candidates: candidates(slices, port, cluster_ip.is_ipv6()),
                    service,
                    port,
                    transport,
                    cluster_ip,
                    topology,
                };
                planner.add_to(&mut plan);
            }
        }
    }
    // If the `kubernetes` Service has no backends, leave it to kube-proxy instead of refusing
    // connections. This happens when a cluster's only API server stops and removes its endpoint. If
    // we refused connections, Berth's operator could never learn that the API server is back.
    if (service.namespace.as_str(), service.name.as_str()) == ("default", "kubernetes") {
        plan.retain(|_, target| !target.backends.is_empty());
    }
    plan
}

fn candidates<'a>(
    slices: &[&'a EndpointSliceFact],
    port: &NamedServicePort,
    is_ipv6: bool,
) -> Vec<Candidate<'a>> {
    let mut all = Vec::new();
    for slice in slices {
        let mut ports = slice.ports.iter();
        let named = ports.find(|slice_port| {
            slice_port.name == port.name && slice_port.protocol == port.protocol
        });
        let Some(number) = named.and_then(|named| parse_port(named.number)) else {
            continue;
        };
        all.extend(slice.endpoints.iter().filter_map(|endpoint| {
            let address = parse_address(&endpoint.address)?;
            (address.is_ipv6() == is_ipv6).then_some(((address, number).into(), endpoint))
        }));
    }
    all
}

/// Computes the frontends of one Service port in one IP family.
struct PortPlanner<'a> {
    service: &'a ServiceFact,
    port: &'a NamedServicePort,
    transport: Transport,
    cluster_ip: IpAddr,
    candidates: Vec<Candidate<'a>>,
    topology: &'a Topology,
}

impl PortPlanner<'_> {
    fn add_to(&self, plan: &mut Plan) {
        let service = self.service;
        let port = self.port;
        let mut add = |address: IpAddr, number: u32, kind: Kind, target: &Target| {
            let is_same_family = address.is_ipv6() == self.cluster_ip.is_ipv6();
            if let Some(port) = parse_port(number).filter(|_| is_same_family) {
                let frontend = Frontend {
                    address,
                    port,
                    transport: self.transport,
                };
                let mut target = target.clone();
                target.keeps_source = kind == Kind::ClusterIp && self.has_only_pods();
                plan.insert((frontend, kind), target);
            }
        };
        let mut nearest = self.target(&self.candidates, self.nearest_backends());
        let own = self.candidates.iter().copied();
        let own = own.filter(|(_, endpoint)| endpoint.node == self.topology.node);
        let local = Target {
            has_endpoints: nearest.has_endpoints,
            ..self.target_among(&Vec::from_iter(own))
        };
        let internal = if service.internal_local {
            &local
        } else {
            &nearest
        };
        add(self.cluster_ip, port.port, Kind::ClusterIp, internal);
        // For a client inside the cluster, external IPs and NodePorts lead to endpoints on any
        // node, regardless of `externalTrafficPolicy`.
        if service.external_local {
            nearest.outside = Outside::LocalBackends(local.backends);
        }
        // Without the load balancer's settings the allowed clients are unknown, so the external
        // addresses stay closed.
        if let Some(balancer) = &service.load_balancer {
            let external = service.external_ips.iter();
            for address in external.filter_map(|text| parse_address(text)) {
                let mut target = nearest.clone();
                target.source_ranges = self.source_ranges(balancer, address);
                add(address, port.port, Kind::External, &target);
            }
        }
        for any in [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()] {
            add(any, port.node_port, Kind::NodePort, &nearest);
        }
        for (addresses, target) in self.local_node_ports() {
            for address in addresses {
                add(*address, port.node_port, Kind::NodePortOfOneNode, &target);
            }
        }
    }

    /// Returns the client networks that are allowed to connect to `address`, one of the Service's
    /// external addresses. An empty result allows all clients.
    ///
    /// If all of the Service's source ranges are in the other IP family, the result is empty.
    /// kube-proxy also allows all clients in that case.
    fn source_ranges(&self, balancer: &LoadBalancerFact, address: IpAddr) -> Vec<IpNet> {
        let mut addresses = balancer.addresses.iter();
        if !addresses.any(|text| parse_address(text) == Some(address)) {
            return Vec::new();
        }
        let ranges = balancer
            .source_ranges
            .iter()
            .filter_map(|text| parse_range(text));
        let mut ranges =
            Vec::from_iter(ranges.filter(|range| range.addr().is_ipv6() == address.is_ipv6()));
        // The load balancer's address may be assigned to this node. When the node then connects to
        // that address, the kernel also uses it as the source address. So if the ranges allow one
        // of the node's addresses, allow the load balancer's address too.
        let own = self.topology.addresses.get(&self.topology.node);
        let is_allowed = |own: &IpAddr| ranges.iter().any(|range| range.contains(own));
        if own.into_iter().flatten().any(is_allowed) {
            ranges.push(address.into());
        }
        ranges
    }

    /// Returns true if all endpoints are in the pod network. An endpoint outside the cluster has no
    /// node name, and an endpoint with host networking has its node's address.
    fn has_only_pods(&self) -> bool {
        self.candidates.iter().all(|(at, endpoint)| {
            let node = self.topology.addresses.get(&endpoint.node);
            !endpoint.node.is_empty() && node.is_none_or(|own| !own.contains(&at.ip()))
        })
    }

    /// Computes the NodePort backends for `externalTrafficPolicy: Local`, where a client reaches
    /// only the endpoints on the node that it connects to. For each node that has usable endpoints,
    /// returns the node's addresses and those endpoints.
    fn local_node_ports(&self) -> impl Iterator<Item = (&[IpAddr], Target)> {
        let mut by_node = BTreeMap::<&str, Vec<Candidate<'_>>>::new();
        if self.service.external_local && self.port.node_port != 0 {
            for candidate in &self.candidates {
                by_node
                    .entry(&candidate.1.node)
                    .or_default()
                    .push(*candidate);
            }
        }
        by_node.into_iter().filter_map(|(node, candidates)| {
            let addresses = self.topology.addresses.get(node)?;
            let target = self.target_among(&candidates);
            (!target.backends.is_empty()).then_some((&addresses[..], target))
        })
    }

    /// Applies topology hints, and returns the first of these lists that is not empty:
    /// - the ready endpoints whose hints name this node
    /// - the ready endpoints whose hints name this node's zone
    /// - all usable endpoints
    ///
    /// Hints are used only if every ready endpoint has one.
    fn nearest_backends(&self) -> Vec<SocketAddr> {
        let hinted = |hints: fn(&ServiceEndpoint) -> &[String], own: &String| {
            let mut all = self
                .candidates
                .iter()
                .filter(|(_, endpoint)| endpoint.ready);
            let is_complete = all.all(|(_, endpoint)| !hints(endpoint).is_empty());
            let found = select(&self.candidates, |endpoint| {
                is_complete && endpoint.ready && hints(endpoint).contains(own)
            });
            (!found.is_empty()).then_some(found)
        };
        hinted(|endpoint| &endpoint.for_nodes, &self.topology.node)
            .or_else(|| hinted(|endpoint| &endpoint.for_zones, &self.topology.zone))
            .unwrap_or_else(|| usable_backends(&self.candidates))
    }

    fn target_among(&self, candidates: &[Candidate<'_>]) -> Target {
        self.target(candidates, usable_backends(candidates))
    }

    fn target(&self, candidates: &[Candidate<'_>], backends: Vec<SocketAddr>) -> Target {
        let is_udp = self.transport == Transport::Udp;
        let own = select(candidates, |endpoint| {
            endpoint.node.is_empty() || endpoint.node == self.topology.node
        });
        Target {
            has_endpoints: !backends.is_empty(),
            backends,
            serving: select(candidates, |endpoint| {
                is_udp && (endpoint.ready || endpoint.serving)
            }),
            affinity_seconds: self.service.affinity_seconds,
            own_addresses: own.iter().map(SocketAddr::ip).collect(),
            ..Target::default()
        }
    }
}

/// Returns the ready endpoints. If there are none, returns the terminating endpoints that are still
/// serving.
fn usable_backends(candidates: &[Candidate<'_>]) -> Vec<SocketAddr> {
    match select(candidates, |endpoint| endpoint.ready) {
        ready if ready.is_empty() => select(candidates, |endpoint| {
            endpoint.serving && endpoint.terminating
        }),
        ready => ready,
    }
}

/// Returns the addresses of the endpoints that match `is_wanted`, sorted and without duplicates. An
/// endpoint can appear in two EndpointSlices while it moves between them.
fn select(
    candidates: &[Candidate<'_>],
    is_wanted: impl Fn(&ServiceEndpoint) -> bool,
) -> Vec<SocketAddr> {
    let wanted = candidates
        .iter()
        .filter(|(_, endpoint)| is_wanted(endpoint));
    Vec::from_iter(BTreeSet::from_iter(wanted.map(|(backend, _)| *backend)))
}
