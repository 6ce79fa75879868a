//! Stores each node's report on how it connects pods to hosts outside the cluster, such as by
//! forwarding, masquerading and BGP. Agents repeat the report in every session renewal. No
//! allocation decision depends on it.

use super::Sessions;
use berth_domain::id::{BgpPeerName, SessionEpoch};
use berth_proto::v1::BgpSession;
use ipnet::IpNet;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// The state of a BGP session that is up.
pub const ESTABLISHED: &str = "Established";

/// An agent's report on how its node connects pods to hosts outside the cluster. This is the
/// decoded form of the protobuf message with the same name.
#[derive(Debug, Default)]
pub struct OutsideReport {
    pub forwarded: Vec<IpNet>,
    pub masqueraded: Vec<IpNet>,
    pub on_link: BTreeSet<IpAddr>,
    pub bgp_prefixes: BTreeSet<IpNet>,
    pub bgp_sessions: Vec<BgpSession>,
    pub route_table: u32,
    pub probes: BTreeMap<IpAddr, Probe>,
}

/// The result of a reachability test, in which a node pings routers from a pod address that it
/// announces.
#[derive(Debug)]
pub enum Probe {
    Reached {
        router: String,
    },
    /// Only part of the check succeeded: a BGP peer that is not the pod's next hop did not answer.
    PartlyReached {
        router: String,
        cause: String,
    },
    NotReached {
        cause: String,
    },
    NotVerified {
        cause: String,
    },
}

/// An item that a node's report should contain, according to the ledger.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Expected {
    Forwarded(IpAddr),
    Masqueraded(IpAddr, bool),
    OnLink(IpAddr),
    HostRoute(IpAddr),
    /// A BGP route that covers the address: either a host route, or a route for its subnet.
    AnyRoute(IpAddr),
    Session(BgpPeerName),
}

/// A node's last report on its connectivity to hosts outside the cluster. It also records which
/// expected items are missing from the report.
#[derive(Debug, Default)]
pub struct OutsideStatus {
    pub report: OutsideReport,
    missing_since_ms: BTreeMap<Expected, u64>,
    received_at_ms: u64,
    grace_ms: u64,
}

impl OutsideReport {
    pub fn has(&self, expected: &Expected) -> bool {
        let holds = |subnets: &[IpNet], address: &IpAddr| {
            subnets.iter().any(|subnet| subnet.contains(address))
        };
        match expected {
            Expected::Forwarded(address) => holds(&self.forwarded, address),
            Expected::Masqueraded(address, is_on) => holds(&self.masqueraded, address) == *is_on,
            Expected::OnLink(address) => self.on_link.contains(address),
            Expected::HostRoute(address) => self.bgp_prefixes.contains(&IpNet::from(*address)),
            Expected::AnyRoute(address) => self.route_to(*address).is_some(),
            Expected::Session(peer) => self
                .session(peer)
                .is_some_and(|session| session.state == ESTABLISHED),
        }
    }

    /// Returns the longest prefix that the node announces over BGP and that contains the address.
    pub fn route_to(&self, address: IpAddr) -> Option<IpNet> {
        std::iter::successors(Some(IpNet::from(address)), IpNet::supernet)
            .find(|prefix| self.bgp_prefixes.contains(prefix))
    }

    pub fn session(&self, peer: &BgpPeerName) -> Option<&BgpSession> {
        self.bgp_sessions
            .iter()
            .find(|session| session.peer == peer.as_str())
    }
}

impl OutsideStatus {
    /// Returns true if the expected item has been missing from all reports for a grace period. One
    /// report is not enough. It may be older than the change that added the item, or come from an
    /// agent that is still starting.
    pub fn is_overdue(&self, expected: &Expected) -> bool {
        let since_ms = self.missing_since_ms.get(expected);
        since_ms.is_some_and(|since_ms| since_ms + self.grace_ms <= self.received_at_ms)
    }
}

impl Sessions {
    /// Stores an agent's report on outside connectivity, replacing its previous one. It also tracks
    /// since when each `expected` item has been missing.
    pub fn report_outside(
        &self,
        session: SessionEpoch,
        report: OutsideReport,
        mut expected: Vec<Expected>,
    ) {
        let Some(now_ms) = self.served_ms() else {
            return;
        };
        expected.retain(|item| !report.has(item));
        let last = self.outside(session);
        let dated = expected.into_iter().map(|item| {
            let since_ms = last
                .as_ref()
                .and_then(|last| last.missing_since_ms.get(&item).copied());
            (item, since_ms.unwrap_or(now_ms))
        });
        let status = OutsideStatus {
            report,
            missing_since_ms: dated.collect(),
            received_at_ms: now_ms,
            // The grace period is a little shorter than the time between two regular renewals.
            grace_ms: self.times.ttl_ms / 6,
        };
        self.state().outside.insert(session, Arc::new(status));
    }

    /// Returns the agent's last report on outside connectivity, or `None` if it has stopped
    /// renewing its session.
    pub fn outside(&self, session: SessionEpoch) -> Option<Arc<OutsideStatus>> {
        let status = self.state().outside.get(&session).cloned();
        status.filter(|_| self.is_renewing(session))
    }
}
