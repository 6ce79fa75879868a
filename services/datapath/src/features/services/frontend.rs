//! The types that describe a Service's frontends and their backends. This module does no I/O.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use ipnet::IpNet;

use crate::Transport;

/// An address, port and protocol at which clients can reach a Service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Frontend {
    /// The address that clients connect to. An unspecified address (`0.0.0.0` or `::`) stands for a
    /// NodePort on every node address of that IP family.
    pub address: IpAddr,
    pub port: u16,
    pub transport: Transport,
}

/// The kind of a Service frontend. If several Services use the same address, port and protocol, the
/// kind that comes first in this enum wins. So no Service can take over another Service's cluster
/// IP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    ClusterIp,
    NodePort,
    /// A node port with `externalTrafficPolicy: Local`, on the address of one particular node. Only
    /// the eBPF programs need this kind. When a client on node A connects to a node port of node B,
    /// the programs on A choose the backend. So A must know which backends run on B.
    NodePortOfOneNode,
    External,
}

/// The backends of a Service frontend, and its load-balancing options.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Target {
    /// The backends that receive new connections, in sorted order.
    pub backends: Vec<SocketAddr>,
    /// The backends that existing UDP sockets are allowed to keep using, in sorted order. The list
    /// is empty for other protocols.
    pub serving: Vec<SocketAddr>,
    pub affinity_seconds: u32,
    /// True if the frontend is a cluster IP whose endpoints are all in the pod network. For any
    /// other frontend, kube-proxy may masquerade or filter connections.
    pub keeps_source: bool,
    /// True if the Service port has a usable endpoint anywhere in the cluster.
    pub has_endpoints: bool,
    /// The addresses of the backends that run on this node, or whose node is unknown. A local
    /// backend can reach itself through the Service. Such a hairpin connection must be masqueraded.
    pub own_addresses: Vec<IpAddr>,
    pub outside: Outside,
    /// The client networks that may connect to the frontend. An empty list allows all clients.
    pub source_ranges: Vec<IpNet>,
}

/// Describes how a frontend treats callers outside the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Outside {
    /// Outside callers get the same backends as callers inside the cluster.
    #[default]
    SameBackends,
    /// Outside callers get only these backends, which are on this node
    /// (`externalTrafficPolicy: Local`).
    LocalBackends(Vec<SocketAddr>),
}

/// This node's answer to a load balancer's health checks. Only Services with
/// `externalTrafficPolicy: Local` have such checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HealthCheck {
    pub port: u16,
    /// The number of the Service's ready endpoints on this node.
    pub local_endpoints: usize,
}

impl Frontend {
    pub fn is_udp(self) -> bool {
        self.transport == Transport::Udp
    }

    pub fn is_node_port(self) -> bool {
        self.address.is_unspecified()
    }

    /// Returns the node port that has this frontend's IP family, port and protocol.
    pub fn as_node_port(self) -> Self {
        let address = match self.address {
            IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        Self { address, ..self }
    }
}

impl fmt::Display for Frontend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let protocol = match self.transport {
            Transport::Tcp => "TCP",
            Transport::Udp => "UDP",
            Transport::Sctp => "SCTP",
        };
        let family = if self.address.is_ipv6() { 6 } else { 4 };
        if self.is_node_port() {
            write!(f, "{protocol} node port {} (IPv{family})", self.port)
        } else {
            write!(f, "{protocol} {}", SocketAddr::new(self.address, self.port))
        }
    }
}
