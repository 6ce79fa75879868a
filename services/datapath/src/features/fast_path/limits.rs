//! Describes which traffic must stay off the eBPF fast path, and why. The fast path would otherwise
//! bypass settings that other software has made on the node. This module does no I/O.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use berth_conventions::reason::Reason;
use ipnet::IpNet;

use crate::Problem;

const ICMPV6: u8 = 58;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    Tcp,
    Udp,
    Ping,
}

/// A class of flows that must stay off the fast path. A flow matches if all of these are true:
/// - It uses `protocol`.
/// - Its source or destination address is in `network`.
/// - Its source or destination port equals `port`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Exception {
    /// The port to match, or `None` to match any port.
    pub port: Option<u16>,
    pub protocol: Protocol,
    pub network: IpNet,
}

impl Protocol {
    pub const ALL: [Self; 3] = [Self::Tcp, Self::Udp, Self::Ping];

    pub fn number(self, is_ipv6: bool) -> u8 {
        match self {
            Self::Tcp => 6,
            Self::Udp => 17,
            Self::Ping if is_ipv6 => ICMPV6,
            Self::Ping => 1,
        }
    }
}

impl Exception {
    pub fn all_of(network: IpNet) -> [Self; 3] {
        Protocol::ALL.map(|protocol| Self {
            port: None,
            protocol,
            network,
        })
    }
}

impl fmt::Display for Exception {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let packets = match self.protocol {
            Protocol::Tcp => "TCP packets",
            Protocol::Udp => "UDP packets",
            Protocol::Ping => "pings",
        };
        write!(f, "{packets} of {}", self.network)?;
        self.port
            .map_or(Ok(()), |port| write!(f, " on port {port}"))
    }
}

/// The traffic that a [`Limit`] keeps off the fast path. The variants are ordered from the largest
/// performance impact to the smallest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Traffic {
    /// All pods on the node use ordinary kernel routing.
    Node,
    /// The pods with an address in this network use ordinary kernel routing.
    Pods(IpNet),
    /// The pods whose packets cross the interface with this index use ordinary kernel routing.
    Link(u32),
    /// Only the flows that match this exception use ordinary kernel routing.
    ///
    /// There may be more exceptions, and this one is the example that is shown in reports. The full
    /// list is in the eBPF map `exceptions`.
    Flows(Exception),
    /// The kernel's VXLAN driver encapsulates and decapsulates overlay packets instead of the eBPF
    /// programs, so the outer packets pass through the node's network stack.
    Tunnel,
}

/// A restriction that keeps some traffic off the eBPF fast path (DataPath V2), together with its
/// cause.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Limit {
    pub traffic: Traffic,
    /// The cause, as shown to the user after the word "because". The text names the responsible
    /// setting, followed by a semicolon and the remedy.
    pub cause: String,
}

/// The part of the node's configuration that caused a fast-path restriction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    Links,
    Routing,
    Netfilter,
}

#[derive(Debug, Default)]
pub struct Limits(BTreeMap<Source, Vec<Limit>>);

impl Limit {
    /// Creates a fast-path restriction that is caused by a setting on the node. The setting may be
    /// deliberate, so the message says "if that is not intended, undo it".
    pub fn for_setting(traffic: Traffic, setting: &str) -> Self {
        let cause = format!("{setting}; if that is not intended, undo it, and full speed returns");
        Self { traffic, cause }
    }
}

impl Limits {
    /// Replaces all restrictions that were previously recorded for `source`.
    pub fn set(&mut self, source: Source, limits: Vec<Limit>) {
        self.0.insert(source, limits);
    }

    pub fn has(&self, traffic: Traffic) -> bool {
        self.all().any(|limit| limit.traffic == traffic)
    }

    pub fn has_pod(&self, address: IpAddr) -> bool {
        self.all()
            .any(|limit| matches!(limit.traffic, Traffic::Pods(pods) if pods.contains(&address)))
    }

    /// Returns a problem report for the restriction with the largest performance impact, or `None`
    /// if there are no restrictions.
    pub fn problem(&self) -> Option<Problem> {
        let Limit { traffic, cause } = self.all().min()?;
        let effect = match traffic {
            Traffic::Node => "all pods to ordinary kernel routing".into(),
            Traffic::Pods(pods) => format!("the pods in {pods} to ordinary kernel routing"),
            Traffic::Link(_) => "the pods that use one interface to ordinary kernel routing".into(),
            Traffic::Flows(flows) => format!("{flows} to ordinary kernel routing"),
            Traffic::Tunnel => "the overlay's tunnel to the kernel's slower VXLAN driver".into(),
        };
        let message = format!("DataPath V2 leaves {effect}, because {cause}");
        Some(Problem::new(Reason::DataPathPaused, message))
    }

    fn all(&self) -> impl Iterator<Item = &Limit> {
        self.0.values().flatten()
    }
}
