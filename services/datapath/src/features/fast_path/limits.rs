//! What the fast path leaves to the kernel so that the node's other settings hold, and why. Pure.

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

/// The flows that have the network at either end, and the port at either end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Exception {
    /// None = any.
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

/// What a limit applies to, the most costly first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Traffic {
    /// All pods take the ordinary path.
    Node,
    /// Those with an address in this network do.
    Pods(IpNet),
    /// Those whose own packets cross the link with this index do.
    Link(u32),
    /// Only these flows do. It stands for all exceptions, which have their own map.
    Flows(Exception),
    /// The VXLAN driver writes and reads the overlay's headers, so the outer packets pass the node's stack.
    Tunnel,
}

/// One reason to use less of DataPath V2.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Limit {
    pub traffic: Traffic,
    /// It follows "because": what is set, and after a semicolon what to do.
    pub cause: String,
}

/// Where a limit was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    Links,
    Routing,
    Netfilter,
}

#[derive(Debug, Default)]
pub struct Limits(BTreeMap<Source, Vec<Limit>>);

impl Limit {
    /// For a setting that the administrator may well want to keep.
    pub fn to_obey(traffic: Traffic, setting: &str) -> Self {
        let cause = format!("{setting}; if that is not intended, undo it, and full speed returns");
        Self { traffic, cause }
    }
}

impl Limits {
    /// Replaces that source's last ones.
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

    /// Names the most costly one.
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
