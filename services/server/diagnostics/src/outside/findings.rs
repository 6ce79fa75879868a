//! Reports BGP sessions that are down, and settings for masquerading, announcements or BGP that
//! have no effect.

use super::{ADD_A_PEER, IPAM_ONLY, NoReport, OutsideView, listed, peer_label, why_down};
use crate::finding::{Finding, Subject};
use berth_conventions::kind::Kind;
use berth_conventions::reason::Reason;
use berth_domain::id::VSwitchId;
use berth_domain::row::{Allocation, Announce, BgpPeer, Node, VSwitch};
use berth_proto::v1::BgpState;
use berthd_allocator::sessions::Expected;
use berthd_leader::outside::{announcement, masquerading, peers_of, pods_with_settings};
use std::collections::BTreeMap;
use std::net::IpAddr;

const BECOME_MAIN_PLUGIN: &str =
    "make berth-cni the network's main plugin and re-create the pods, or remove the settings";

/// The pod addresses that one node has in one vSwitch, each with its allocation.
type Addresses<'a> = Vec<(&'a Allocation, IpAddr)>;

impl OutsideView<'_> {
    pub(crate) fn findings(&self) -> impl Iterator<Item = Finding> {
        let of_peers = self.ledger.bgp_peers().flat_map(|peer| {
            [
                self.unused(peer),
                self.no_graceful_restart(peer),
                self.routes_missing(peer),
                self.wrong_vswitches(peer),
            ]
        });
        let of_nodes = self.nodes().flat_map(move |node| {
            let down =
                peers_of(self.ledger, node).filter_map(move |peer| self.session_down(node, peer));
            down.chain(self.of_pods(node))
        });
        let of_vswitches = self
            .bgp_vswitches()
            .filter_map(|row| self.not_configured(row));
        self.slow_handovers()
            .into_iter()
            .chain(of_vswitches)
            .chain(of_peers.flatten())
            .chain(of_nodes)
    }

    /// Reports a vSwitch that is set to be announced by BGP, although no BGP peer or route table
    /// would receive its routes. This is reported even before the vSwitch has a pod.
    fn not_configured(&self, vswitch: &VSwitch) -> Option<Finding> {
        let has_no_table = |node| match self.report(node) {
            Ok(report) => report.route_table == 0,
            Err(why) => matches!(why, NoReport::NoAgent),
        };
        let message = "it is set to announce by BGP, but the cluster has no BGP peer for it; create a BGPPeer (or run `berthctl bgp \
                       set`), add it to a peer's vSwitches, or set the Helm value network.bgp.routeTable";
        let is_carried = self
            .ledger
            .bgp_peers()
            .any(|peer| peer.receives_routes_of(&vswitch.name));
        (!is_carried && self.nodes().all(has_no_table)).then(|| {
            Finding::new(
                Reason::BgpNotConfigured,
                Subject::named(Kind::VSwitch, &vswitch.name),
                message.into(),
            )
        })
    }

    fn unused(&self, peer: &BgpPeer) -> Option<Finding> {
        let message = if self.nodes_of(peer).next().is_none() {
            "it selects no node; correct its nodeSelectors (or --node of `berthctl bgp set`), or delete it"
        } else if self
            .nodes_of(peer)
            .all(|node| !self.should_connect(node, peer))
        {
            "none of its nodes connects, because Berth forwards no pod's packets there yet; make berth-cni the main plugin, or delete the peer"
        } else {
            return None;
        };
        Some(Finding::new(
            Reason::BgpPeerUnused,
            Subject::named(Kind::BGPPeer, &peer.name),
            message.into(),
        ))
    }

    /// Returns true if the node is expected to connect to this BGP peer.
    ///
    /// A node only learns about its peers from the leader's network stream. It only watches that
    /// stream if Berth forwards its pods' packets, which is not the case if Berth is just its IPAM
    /// plugin.
    fn should_connect(&self, node: &Node, peer: &BgpPeer) -> bool {
        node.endpoint.is_some()
            || self
                .report(node)
                .is_ok_and(|report| report.session(&peer.name).is_some())
    }

    fn no_graceful_restart(&self, peer: &BgpPeer) -> Option<Finding> {
        let sessions = self.nodes_of(peer).map(|node| self.bgp_session(node, peer));
        let without = sessions.filter(|session| {
            session.state() == BgpState::Established && !session.graceful_restart
        });
        let (cause, place) = match listed(without.map(|session| session.node)).as_str() {
            _ if !peer.graceful_restart => {
                ("graceful restart is turned off".to_owned(), "for this peer")
            }
            "" => return None,
            nodes => (
                format!(
                    "the router {} offers no graceful restart to {nodes}",
                    peer.peer_address
                ),
                "on the router",
            ),
        };
        let message = format!(
            "{cause}, so each restart or upgrade of an agent withdraws its node's routes; turn it on {place}"
        );
        Some(Finding::new(
            Reason::BgpNoGracefulRestart,
            Subject::named(Kind::BGPPeer, &peer.name),
            message,
        ))
    }

    fn routes_missing(&self, peer: &BgpPeer) -> Option<Finding> {
        let sessions = self.nodes_of(peer).map(|node| self.bgp_session(node, peer));
        let partial = Vec::from_iter(sessions.filter(|session| {
            session.state() == BgpState::Established && !session.error.is_empty()
        }));
        let message = format!(
            "it may not get all routes from {}: {}",
            listed(partial.iter().map(|session| &session.node)),
            partial.first()?.error
        );
        Some(Finding::new(
            Reason::BgpRoutesMissing,
            Subject::named(Kind::BGPPeer, &peer.name),
            message,
        ))
    }

    /// Reports a node's BGP session that has failed, or is taking too long to come up. Reports
    /// nothing if the node's agent is unresponsive, because that has its own finding.
    fn session_down(&self, node: &Node, peer: &BgpPeer) -> Option<Finding> {
        let reported = self
            .report(node)
            .ok()
            .and_then(|report| report.session(&peer.name));
        let has_failed = reported.is_some_and(|session| {
            session.state() != BgpState::Established && !session.error.is_empty()
        });
        let is_late = self.should_connect(node, peer)
            && self.is_overdue(node, Some(Expected::Session(peer.name.clone())));
        (has_failed || is_late).then(|| {
            let message = format!(
                "the BGP session of node {} with {} is down: {}",
                node.name,
                peer_label(peer),
                why_down(&self.bgp_session(node, peer))
            );
            Finding::new(Reason::BgpSessionDown, Subject::node(&node.name), message)
                .with_detail(&peer.name)
        })
    }

    /// Reports why a vSwitch's settings for masquerading or announcements do not work for this
    /// node's pods. Returns at most one finding for each vSwitch.
    fn of_pods(&self, node: &Node) -> Vec<Finding> {
        let session = self.ledger.open_session(node.id);
        let is_gone = |row: &Allocation| {
            session.is_some_and(|session| {
                self.sessions
                    .is_reported_missing(session.epoch, row.generation)
            })
        };
        let mut all = BTreeMap::<VSwitchId, (&VSwitch, Addresses<'_>)>::new();
        for (row, vswitch) in
            pods_with_settings(self.ledger, node.id).filter(|(row, _)| !is_gone(row))
        {
            let (_, addresses) = all.entry(vswitch.id).or_insert((vswitch, Vec::new()));
            addresses.extend(row.addresses.iter().map(|address| (row, *address)));
        }
        let found = all.values().filter_map(|(vswitch, addresses)| {
            self.ignored(node, vswitch, addresses)
                .or_else(|| self.no_peer(node, vswitch, addresses))
                .or_else(|| self.not_announced(node, vswitch, addresses))
                .map(|finding| finding.with_detail(&vswitch.name))
        });
        found.collect()
    }

    fn ignored(
        &self,
        node: &Node,
        vswitch: &VSwitch,
        addresses: &Addresses<'_>,
    ) -> Option<Finding> {
        let lacks = |expected: &dyn Fn(IpAddr) -> Option<Expected>| {
            addresses
                .iter()
                .any(|(_, at)| self.is_overdue(node, expected(*at)))
        };
        let why = match self.report(node) {
            Err(NoReport::NoAgent) => {
                format!("it runs no berth-agent; install the agent, {BECOME_MAIN_PLUGIN}")
            }
            Ok(_) if lacks(&|at| Some(Expected::Forwarded(at))) => {
                format!("{IPAM_ONLY}; {BECOME_MAIN_PLUGIN}")
            }
            Ok(_) if lacks(&|at| masquerading(&vswitch.outside, at)) => {
                "its agent has not applied them; see the agent's log".into()
            }
            _ => return None,
        };
        let message = format!(
            "the masquerade and announce settings of vSwitch {} have no effect on node {}: {why}",
            vswitch.name, node.name
        );
        Some(Finding::new(
            Reason::OutsideIgnored,
            Subject::node(&node.name),
            message,
        ))
    }

    fn no_peer(
        &self,
        node: &Node,
        vswitch: &VSwitch,
        addresses: &Addresses<'_>,
    ) -> Option<Finding> {
        if vswitch.outside.announce != Announce::Bgp
            || !self.has_no_router(node, self.report(node).ok()?, vswitch)
        {
            return None;
        }
        let (reason, effect) = match self.announcers(addresses.first()?.1, vswitch).next() {
            Some(_) => (
                Reason::BgpThroughOtherNodes,
                "routers reach them only through other nodes",
            ),
            None => (
                Reason::BgpPeerMissing,
                "routers do not learn their addresses",
            ),
        };
        let message = format!(
            "node {} has pods of vSwitch {}, but no BGP peer for it and no route table, so {effect}; {ADD_A_PEER}",
            node.name, vswitch.name
        );
        Some(Finding::new(reason, Subject::node(&node.name), message))
    }

    fn not_announced(
        &self,
        node: &Node,
        vswitch: &VSwitch,
        addresses: &Addresses<'_>,
    ) -> Option<Finding> {
        let missing = addresses
            .iter()
            .filter(|(row, at)| self.is_overdue(node, announcement(&vswitch.outside, row, *at)));
        let missing = listed(
            missing.map(|(row, at)| format!("{at} (pod {}/{})", row.pod.namespace, row.pod.name)),
        );
        (!missing.is_empty()).then(|| {
            let message = format!(
                "node {} does not announce {missing}, although vSwitch {} says announce: {}, so outside hosts may get no answer; see the \
                 node's other findings and its agent's log, or move the pods to another node",
                node.name, vswitch.name, vswitch.outside.announce.name()
            );
            Finding::new(Reason::AddressNotAnnounced, Subject::node(&node.name), message)
        })
    }

    fn is_overdue(&self, node: &Node, expected: Option<Expected>) -> bool {
        self.statuses
            .get(&node.id)
            .zip(expected)
            .is_some_and(|(status, expected)| status.is_overdue(&expected))
    }
}
