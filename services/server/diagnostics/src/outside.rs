//! Diagnoses how hosts outside the cluster reach pods, by comparing the settings for masquerading,
//! announcements and BGP with the nodes' reports. This is only informational, and no decision
//! depends on it.

mod explain;
mod findings;
mod handover;
mod limits;
mod probes;
mod ranges;
mod translated;

use berth_domain::Ledger;
use berth_domain::id::NodeId;
use berth_domain::row::{BgpPeer, Node, VSwitch};
use berth_proto::v1::BgpSession;
use berthd_allocator::sessions::{OutsideReport, OutsideStatus, Sessions};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

const IPAM_ONLY: &str = "Berth is only the IPAM plugin there";
const ADD_A_PEER: &str = "create a BGPPeer that selects the node and carries the vSwitch (or run `berthctl bgp set`), or export the \
                          routes to the node's routing daemon with the Helm value network.bgp.routeTable";

/// A ledger together with each node's latest report about traffic with outside hosts. Its methods
/// iterate over all nodes, so call them on a blocking thread.
pub struct OutsideView<'a> {
    ledger: &'a Ledger,
    sessions: &'a Sessions,
    statuses: BTreeMap<NodeId, Arc<OutsideStatus>>,
}

/// The reason why a node's report about traffic with outside hosts is not available.
#[derive(Clone, Copy)]
enum NoReport {
    NotLeader,
    NoAgent,
    Silent,
}

impl NoReport {
    fn text(self, node: &Node) -> String {
        let name = &node.name;
        match self {
            Self::NotLeader => "only the leader has the nodes' reports; ask the leader, which `berthctl raft status` names".into(),
            Self::NoAgent => format!("node {name} runs no berth-agent, so {IPAM_ONLY}"),
            Self::Silent => format!("the leader has no recent report from the agent of node {name}; see `berthctl session list`"),
        }
    }
}

impl<'a> OutsideView<'a> {
    pub fn new(ledger: &'a Ledger, sessions: &'a Sessions) -> Self {
        let status =
            |node: NodeId| Some((node, sessions.outside(ledger.open_session(node)?.epoch)?));
        let statuses = ledger.nodes().filter_map(|node| status(node.id)).collect();
        Self {
            ledger,
            sessions,
            statuses,
        }
    }

    /// Returns the state of the BGP session between each peer and each node that the peer selects.
    pub fn bgp_sessions(&self) -> Vec<BgpSession> {
        let peers = self.ledger.bgp_peers();
        let all = peers.flat_map(|peer| {
            self.nodes_of(peer)
                .map(move |node| self.bgp_session(node, peer))
        });
        let mut all = Vec::from_iter(all);
        all.sort_by(|first, second| (&first.node, &first.peer).cmp(&(&second.node, &second.peer)));
        all
    }

    fn bgp_session(&self, node: &Node, peer: &BgpPeer) -> BgpSession {
        let unknown = |error: &str| BgpSession {
            peer: peer.name.to_string(),
            state: "Unknown".into(),
            error: error.into(),
            ..BgpSession::default()
        };
        let session = match self.report(node).map(|report| report.session(&peer.name)) {
            Ok(Some(reported)) => reported.clone(),
            Ok(None) if node.endpoint.is_none() => {
                unknown("the node connects only once Berth forwards its pods' packets")
            }
            Ok(None) => unknown(
                "the agent has not reported this session; if that lasts, see the agent's log",
            ),
            Err(why) => unknown(&why.text(node)),
        };
        BgpSession {
            node: node.name.to_string(),
            ..session
        }
    }

    fn report(&self, node: &Node) -> Result<&OutsideReport, NoReport> {
        match self.statuses.get(&node.id) {
            Some(status) => Ok(&status.report),
            None if self.ledger.is_recovering() => Err(NoReport::Silent),
            None if node.endpoint.is_none() && self.ledger.last_session(node.id).is_none() => {
                Err(NoReport::NoAgent)
            }
            None if self.sessions.served_ms().is_none() => Err(NoReport::NotLeader),
            None => Err(NoReport::Silent),
        }
    }

    fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.ledger.nodes().map(|node| &**node)
    }

    fn nodes_of(&self, peer: &BgpPeer) -> impl Iterator<Item = &Node> {
        self.nodes().filter(move |node| peer.selects(&node.name))
    }

    /// Returns the nodes that announce a route to this address, either to a BGP peer or through a
    /// route table.
    fn announcers(&self, address: IpAddr, vswitch: &VSwitch) -> impl Iterator<Item = &Node> {
        self.nodes().filter(move |node| {
            self.report(node).is_ok_and(|report| {
                report.route_to(address).is_some() && self.exports(node, report, vswitch)
            })
        })
    }

    fn has_no_router(&self, node: &Node, report: &OutsideReport, vswitch: &VSwitch) -> bool {
        report.route_table == 0 && self.peers_for(node, vswitch).next().is_none()
    }
}

/// Formats a list for a message with at most five items, such as "a, b, c, d, e and 7 more".
fn listed(all: impl IntoIterator<Item = impl ToString>) -> String {
    const NAMED_MAX: usize = 5;
    let mut all = all.into_iter();
    let named =
        Vec::from_iter(all.by_ref().take(NAMED_MAX).map(|item| item.to_string())).join(", ");
    match all.count() {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// Formats a BGP peer's name and address for a message, such as "tor (192.168.50.1)".
fn peer_label(peer: &BgpPeer) -> String {
    format!("{} ({})", peer.name, peer.peer_address)
}

fn why_down(session: &BgpSession) -> &str {
    match session.error.as_str() {
        "" => "the agent is still connecting; if that lasts, see the router's log",
        error => error,
    }
}
