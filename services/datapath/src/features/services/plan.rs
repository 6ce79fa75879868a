//! Computes a Service's frontends and their backends from its Kubernetes data. It selects the same
//! backends as kube-proxy does for a client inside the cluster. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use berth_proto::v1::{
    EndpointSliceFact, IpProtocol, NamedServicePort, ServiceEndpoint, ServiceFact,
};

/// An address, port and protocol at which clients can reach a Service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Frontend {
    /// The address that clients connect to. An unspecified address (`0.0.0.0` or `::`) stands for a
    /// NodePort on every node address of that IP family.
    pub address: IpAddr,
    pub port: u16,
    pub is_udp: bool,
}

/// The kind of a Service frontend. If several Services use the same frontend, the kind listed first
/// wins, so no Service can take over another's cluster IP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    ClusterIp,
    NodePort,
    External,
}

/// The backends of a Service frontend, and its load-balancing options.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Target {
    /// The backends that receive new connections, in sorted order.
    pub backends: Vec<SocketAddr>,
    /// The backends to which a UDP socket may stay connected, in sorted order. It is empty for TCP.
    pub serving: Vec<SocketAddr>,
    pub affinity_seconds: u32,
    /// True if the frontend is a cluster IP whose endpoints are all in the pod network. For any
    /// other frontend, kube-proxy may masquerade or filter connections.
    pub keeps_source: bool,
}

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

impl fmt::Display for Frontend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let protocol = if self.is_udp { "UDP" } else { "TCP" };
        let family = if self.address.is_ipv6() { 6 } else { 4 };
        if self.address.is_unspecified() {
            write!(f, "{protocol} node port {} (IPv{family})", self.port)
        } else {
            write!(f, "{protocol} {}", SocketAddr::new(self.address, self.port))
        }
    }
}

/// Parses an IP address. Returns `None` if it is invalid or unspecified, because a socket cannot
/// connect to it.
pub fn parse_address(text: &str) -> Option<IpAddr> {
    let address = text.parse::<IpAddr>().ok()?.to_canonical();
    (!address.is_unspecified()).then_some(address)
}

fn parse_port(number: u32) -> Option<u16> {
    u16::try_from(number).ok().filter(|port| *port != 0)
}

/// Computes the frontends of a Service and their backends. SCTP ports are left to kube-proxy,
/// because the eBPF socket hooks do not support SCTP.
pub fn plan(service: &ServiceFact, slices: &[&EndpointSliceFact], topology: &Topology) -> Plan {
    let cluster_ips = service.cluster_ips.iter();
    let mut plan = Plan::new();
    for cluster_ip in cluster_ips.filter_map(|text| parse_address(text)) {
        for port in &service.ports {
            if matches!(port.protocol(), IpProtocol::Tcp | IpProtocol::Udp) {
                let planner = PortPlanner {
                    candidates: candidates(slices, port, cluster_ip.is_ipv6()),
                    service,
                    port,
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
    cluster_ip: IpAddr,
    candidates: Vec<Candidate<'a>>,
    topology: &'a Topology,
}

impl PortPlanner<'_> {
    fn add_to(&self, plan: &mut Plan) {
        let service = self.service;
        let port = self.port;
        let is_udp = port.protocol() == IpProtocol::Udp;
        let mut add = |address: IpAddr, number: u32, kind: Kind, target: &Target| {
            let is_same_family = address.is_ipv6() == self.cluster_ip.is_ipv6();
            if let Some(port) = parse_port(number).filter(|_| is_same_family) {
                let frontend = Frontend {
                    address,
                    port,
                    is_udp,
                };
                let keeps_source = kind == Kind::ClusterIp && self.has_only_pods();
                plan.insert(
                    (frontend, kind),
                    Target {
                        keeps_source,
                        ..target.clone()
                    },
                );
            }
        };
        let nearest = self.target(&self.candidates, self.nearest_backends());
        let local = service.internal_local.then(|| {
            let own = self.candidates.iter().copied();
            self.target_among(&Vec::from_iter(
                own.filter(|(_, endpoint)| endpoint.node == self.topology.node),
            ))
        });
        let internal = local.as_ref().unwrap_or(&nearest);
        add(self.cluster_ip, port.port, Kind::ClusterIp, internal);
        // For a client inside the cluster, external IPs and NodePorts lead to endpoints on any
        // node, regardless of `externalTrafficPolicy`.
        let external = service.external_ips.iter();
        for address in external.filter_map(|text| parse_address(text)) {
            add(address, port.port, Kind::External, &nearest);
        }
        for any in [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()] {
            add(any, port.node_port, Kind::NodePort, &nearest);
        }
        for (addresses, target) in self.local_node_ports() {
            for address in addresses {
                add(*address, port.node_port, Kind::NodePort, &target);
            }
        }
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
        let is_udp = self.port.protocol() == IpProtocol::Udp;
        Target {
            backends,
            serving: select(candidates, |endpoint| {
                is_udp && (endpoint.ready || endpoint.serving)
            }),
            affinity_seconds: self.service.affinity_seconds,
            keeps_source: false,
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
