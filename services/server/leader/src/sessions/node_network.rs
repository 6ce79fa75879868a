//! What an agent reports about its node's network: the endpoint, which goes into the ledger, and problems, which stay in memory.

use super::NodeSessions;
use berth_domain::Ledger;
use berth_domain::command::{Command, SetNodeEndpoint};
use berth_domain::id::{MacAddress, NodeId, NodeName, Principal, Revision, SessionEpoch};
use berth_domain::row::{EniKind, Node, NodeEndpoint};
use berth_domain::version::{AUDIT, LIFE_CYCLE, LOSSES, OVERLAY};
use berthd_allocator::sessions::{Expected, NetworkProblem, OutsideReport};
use berthd_facts::Departure;
use berthd_replica::request::proposal;
use std::sync::Arc;

/// By then agents have reported that their policies or Services are too old.
const OPERATOR_AWAITED_MS: u64 = 60_000;

/// The command that stores a reported endpoint; none if the ledger has it, or cannot have it yet.
pub(super) fn endpoint_change(
    ledger: &Ledger,
    node: NodeId,
    reported: Option<&NodeEndpoint>,
    silent_nodes: &[NodeName],
) -> Option<Command> {
    let mut endpoint = reported.filter(|_| ledger.version() >= OVERLAY)?.clone();
    if ledger.version() < AUDIT {
        endpoint.networks.clear();
    }
    if ledger.version() < LIFE_CYCLE {
        endpoint.macs.clear();
    }
    let has_epochs = endpoint.tunnel_epoch.take().is_some() && ledger.version() >= LOSSES;
    if has_epochs && endpoint.vxlan_port != 0 {
        endpoint.tunnel_epoch = tunnel_epoch(ledger, ledger.node(node)?, &endpoint, silent_nodes);
    }
    let is_new = ledger.node(node)?.endpoint.as_ref() != Some(&endpoint);
    is_new.then_some(Command::SetNodeEndpoint(SetNodeEndpoint { node, endpoint }))
}

/// A node gets a new epoch when it takes an address that another machine may have had, or takes it back from a silent one. Every other
/// node keeps the MAC that all releases derive from its address.
fn tunnel_epoch(
    ledger: &Ledger,
    node: &Node,
    reported: &NodeEndpoint,
    silent_nodes: &[NodeName],
) -> Option<Revision> {
    let address = reported.addresses.first();
    let stored = node.endpoint.as_ref();
    let stored = stored.filter(|own| own.addresses.first() == address);
    let epoch = stored.and_then(|own| own.tunnel_epoch);
    let is_rival = |other: &Arc<Node>| {
        let theirs = other.endpoint.as_ref().filter(|_| other.id != node.id);
        theirs.is_some_and(|theirs| match theirs.addresses.first() {
            // A deleted Node's address is withdrawn, so it may have been this one.
            None => stored.is_none(),
            first => first == address && theirs.tunnel_epoch >= epoch,
        })
    };
    let has_rival = if stored.is_some() {
        let mut silent = silent_nodes
            .iter()
            .filter_map(|name| ledger.node_named(name));
        silent.any(is_rival)
    } else {
        ledger.nodes().any(is_rival)
    };
    if has_rival {
        Some(ledger.revision())
    } else {
        epoch
    }
}

/// Of the ENIs that the node's kernel shows, or soon will. None if it is in no pool.
pub(super) fn eni_macs(ledger: &Ledger, node: NodeId) -> Option<Vec<MacAddress>> {
    ledger.node(node)?.pool?;
    let enis = ledger
        .enis_of(node)
        .filter(|eni| eni.kind != EniKind::Member);
    Some(enis.filter_map(|eni| eni.mac.clone()).collect())
}

impl NodeSessions {
    /// Whether a network's pods have a bridge for their gateway; none = no shim has said it yet.
    pub fn has_bridge(&self, cluster: &str, network: &str) -> Option<bool> {
        self.sessions.has_bridge(cluster, network)
    }

    /// Proposes what a renewal has brought, in the background: it must not wait for the log. If that fails, the next renewal tries again.
    pub fn store_later(&self, principal: &Principal, command: Command) {
        let (admission, name) = (Arc::clone(&self.admission), command.name());
        let proposal = proposal(principal, None, None, command);
        tokio::spawn(async move {
            if let Err(failure) = admission.propose(proposal).await {
                tracing::debug!(command = name, %failure, "what a renewal has brought is not stored yet");
            }
        });
    }

    /// Replaces the problems that the agent of this session reported before.
    pub fn report_network_problems(&self, session: SessionEpoch, problems: Vec<NetworkProblem>) {
        self.sessions.report_network_problems(session, problems);
    }

    /// The same for what it does for hosts outside the cluster.
    pub fn report_outside(
        &self,
        session: SessionEpoch,
        report: Option<OutsideReport>,
        expected: Vec<Expected>,
    ) {
        self.sessions.report_outside(session, report, expected);
    }

    /// Whether the node has had an agent, and this leader misses its renewals.
    pub fn is_agent_silent(&self, ledger: &Ledger, node: NodeId) -> bool {
        let Some(session) = ledger.open_session(node) else {
            return ledger.last_session(node).is_some();
        };
        self.sessions.misses_renewals(session.epoch)
    }

    /// Whether this leader has had no renewal from the node's agent, and does not miss one yet.
    pub fn awaits_agent(&self, ledger: &Ledger, node: NodeId) -> bool {
        let sessions = &self.sessions;
        ledger.open_session(node).is_some_and(|row| {
            !sessions.is_renewing(row.epoch) && !sessions.misses_renewals(row.epoch)
        })
    }

    /// Whether this leader is new, and cannot tell yet if one of the node's problems with a peer is a fault.
    pub fn awaits_peer(&self, ledger: &Ledger, node: NodeId) -> bool {
        let is_new = self.sessions.served_ms() < Some(self.times().ttl_ms / 2);
        is_new
            && ledger.open_session(node).is_some_and(|row| {
                let problems = self.sessions.network_problems(row.epoch);
                let mut peers = problems.iter().filter_map(|one| one.peer.as_ref());
                peers.any(|peer| self.confirms(ledger, row.epoch, peer) == Some(false))
            })
    }

    /// Whether this leader is new, and still expects the operator's first list.
    pub fn awaits_operator(&self) -> bool {
        self.sessions.served_ms() < Some(OPERATOR_AWAITED_MS) && self.reads.facts().is_loading()
    }

    /// A node's problems, on the leader. Those with a peer that may just be off are left out, and so are a deleted Node's.
    pub fn network_problems(&self, ledger: &Ledger, node: NodeId) -> Vec<Arc<NetworkProblem>> {
        let Some((row, session)) = ledger.node(node).zip(ledger.open_session(node)) else {
            return Vec::new();
        };
        let mut problems = self.sessions.network_problems(session.epoch);
        problems.retain(|problem| {
            let is_confirmed = |peer| self.confirms(ledger, session.epoch, peer) == Some(true);
            problem.peer.as_ref().is_none_or(is_confirmed) && !self.is_deleted(ledger, &row.name)
        });
        // A pod that is newer than the facts gets its rules with the operator's next list.
        problems.retain(|one| {
            one.reason != "PodClosed" || !self.reads.facts().is_operator_restarting()
        });
        problems
    }

    /// Whether a peer has confirmed this session's problem with it; none = the peer is silent or deleted.
    fn confirms(&self, ledger: &Ledger, session: SessionEpoch, peer: &NodeName) -> Option<bool> {
        let epoch = ledger.open_session(ledger.node_named(peer)?.id)?.epoch;
        let is_alive = self.sessions.is_renewing(epoch) && !self.is_deleted(ledger, peer);
        is_alive.then(|| {
            self.sessions
                .is_peer_problem_confirmed(session, peer, epoch)
        })
    }

    fn is_deleted(&self, ledger: &Ledger, node: &NodeName) -> bool {
        self.reads.facts().departure(ledger, node.as_str()) == Some(Departure::Deleted)
    }
}
