//! The BGP speaker's configuration: the routes to announce, and the peers to announce them to.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use ipnet::IpNet;

/// Maps each prefix to announce to its MED (multi-exit discriminator).
pub type Routes = BTreeMap<IpNet, u32>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Config {
    /// The routers to connect to, by name.
    pub peers: BTreeMap<String, (Peer, Attributes)>,
    /// All routes to announce. This set must always be complete. A new session sends these routes
    /// and then an End-of-RIB marker, after which the router drops every other route from this
    /// node.
    pub routes: Arc<Routes>,
    /// If true, the speaker sends these routes on its established sessions, and then exits. Routers
    /// treat that exit as a graceful restart.
    pub is_final: bool,
}

/// The connection settings for one router. Changing any of them requires a new session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub address: SocketAddr,
    pub source: Option<IpAddr>,
    pub my_asn: u32,
    pub peer_asn: u32,
    /// This node's BGP router ID. If `None`, it is derived from the host's address.
    pub router_id: Option<Ipv4Addr>,
    pub hold_time_s: u16,
    /// The interval between keepalives in seconds. It is capped at a third of the negotiated hold
    /// time.
    pub keepalive_time_s: Option<u16>,
    pub password: Option<Password>,
    pub is_multihop: bool,
    pub graceful_restart: bool,
}

/// Selects the routes that a peer receives, and the attributes that they carry. Changes apply to a
/// running session.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attributes {
    /// The peer receives only the routes within these subnets. The subnets also determine which IP
    /// families the session offers.
    pub subnets: BTreeSet<IpNet>,
    pub communities: BTreeSet<Community>,
    /// The LOCAL_PREF attribute, which is sent only to iBGP peers.
    pub local_pref: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Community {
    Standard([u16; 2]),
    Large([u32; 3]),
}

/// The password for TCP MD5 signatures. Its `Debug` output hides the value.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(pub String);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Family {
    Ipv4,
    Ipv6,
}

impl Peer {
    pub(crate) fn is_internal(&self) -> bool {
        self.my_asn == self.peer_asn
    }

    /// Returns true if the settings can change from `self` to `next` without the router dropping
    /// our routes. The router must then see the new session as a graceful restart of the old one.
    pub(crate) fn restarts_as(&self, next: &Self) -> bool {
        let ends = |peer: &Self| (peer.address, peer.source, peer.my_asn, peer.peer_asn);
        self.graceful_restart && next.graceful_restart && ends(self) == ends(next)
    }
}

impl Attributes {
    pub(crate) fn carries(&self, prefix: IpNet) -> bool {
        self.subnets.iter().any(|subnet| subnet.contains(&prefix))
    }

    pub(crate) fn subnets_of(&self, family: Family) -> impl Iterator<Item = IpNet> {
        self.subnets
            .iter()
            .copied()
            .filter(move |subnet| Family::of(subnet.addr()) == family)
    }
}

impl Community {
    /// Parses a BGP community such as "65000:100", or a large one such as "large:65000:1:2".
    pub fn parse(text: &str) -> Option<Self> {
        Some(match Vec::from_iter(text.split(':'))[..] {
            [a, b] => Self::Standard([a.parse().ok()?, b.parse().ok()?]),
            ["large", a, b, c] => Self::Large([a.parse().ok()?, b.parse().ok()?, c.parse().ok()?]),
            _ => return None,
        })
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(hidden)")
    }
}

impl Family {
    pub const ALL: [Self; 2] = [Self::Ipv4, Self::Ipv6];

    pub fn of(address: IpAddr) -> Self {
        Self::ALL[usize::from(address.is_ipv6())]
    }
}

impl fmt::Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(["IPv4", "IPv6"][*self as usize])
    }
}
