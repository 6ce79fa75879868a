//! Handles an agent's reports about its node's network. The node's endpoint (where other nodes
//! reach it) is stored in the ledger, and network problems are kept in memory.

use super::NodeSessions;
use berth_conventions::reason::Reason;
use berth_domain::Ledger;
use berth_domain::command::{Command, SetNodeEndpoint};
use berth_domain::id::{MacAddress, NodeId, NodeName, Principal, Revision, SessionEpoch};
use berth_domain::row::{EniKind, Node, NodeEndpoint};
use berthd_allocator::sessions::{Expected, NetworkProblem, OutsideReport};
use berthd_facts::Departure;
use berthd_replica::request::proposal;
use std::sync::Arc;

/// How long a new leader waits for the operator's first report. It need not wait longer, because by
/// then the agents themselves report that their NetworkPolicies or Services are out of date.
const OPERATOR_AWAITED_MS: u64 = 60_000;

/// Returns the command that stores the endpoint a node has reported. Returns `None` if the ledger
/// already has it.
pub(super) fn endpoint_change(
    ledger: &Ledger,
    node: NodeId,
    reported: Option<&NodeEndpoint>,
    silent_nodes: &[NodeName],
) -> Option<Command> {
    let mut endpoint = reported?.clone();
    let has_epochs = endpoint.tunnel_epoch.take().is_some();
    if has_epochs && endpoint.vxlan_port != 0 {
        endpoint.tunnel_epoch = tunnel_epoch(ledger, ledger.node(node)?, &endpoint, silent_nodes);
    }
    let is_new = ledger.node(node)?.endpoint.as_ref() != Some(&endpoint);
    is_new.then_some(Command::SetNodeEndpoint(SetNodeEndpoint { node, endpoint }))
}

/// Returns the node's tunnel epoch. The MAC address of the node's overlay device is derived from
/// this epoch and the node's IP address.
///
/// A node gets a new epoch, and so a new MAC, in two cases:
/// - It takes an IP address that another machine may have had.
/// - It takes its IP address back from a machine that has stopped responding.
///
/// Other nodes have no epoch. Their MAC depends only on their IP address, so every Berth release
/// derives the same one.
fn tunnel_epoch(
    ledger: &Ledger,
    node: &Node,
    reported: &NodeEndpoint,
    silent_nodes: &[NodeName],
) -> Option<Revision> {
    let address = reported.addresses.first();
    let stored = node
        .endpoint
        .as_ref()
        .filter(|endpoint| endpoint.addresses.first() == address);
    let epoch = stored.and_then(|endpoint| endpoint.tunnel_epoch);
    let is_rival = |other: &Arc<Node>| {
        let other_endpoint = other.endpoint.as_ref().filter(|_| other.id != node.id);
        other_endpoint.is_some_and(|other_endpoint| match other_endpoint.addresses.first() {
            // The other node has no IP address any more, because its Node object was deleted. It
            // may have had our address. Treat that as a conflict if our node has only just taken
            // the address.
            None => stored.is_none(),
            first => first == address && other_endpoint.tunnel_epoch >= epoch,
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

/// Returns the MAC addresses of the ENIs that appear, or will soon appear, as interfaces on the
/// node. Returns `None` if the node is not in a pool.
pub(super) fn eni_macs(ledger: &Ledger, node: NodeId) -> Option<Vec<MacAddress>> {
    ledger.node(node)?.pool?;
    let enis = ledger
        .enis_of(node)
        .filter(|eni| eni.kind != EniKind::Member);
    Some(enis.filter_map(|eni| eni.mac.clone()).collect())
}

impl NodeSessions {
    /// Returns whether the pods of this network use a bridge as their gateway, or `None` if no CNI
    /// call has reported that yet.
    pub fn has_bridge(&self, cluster: &str, network: &str) -> Option<bool> {
        self.sessions.has_bridge(cluster, network)
    }

    /// Proposes a command in a background task. Used for commands that result from a session
    /// renewal, because the renewal must not wait for the raft log. If the proposal fails, the next
    /// renewal produces the command again.
    pub fn store_later(&self, principal: &Principal, command: Command) {
        let admission = Arc::clone(&self.admission);
        let name = command.name();
        let proposal = proposal(principal, None, None, command);
        tokio::spawn(async move {
            if let Err(failure) = admission.propose(proposal).await {
                tracing::debug!(command = name, %failure, "what a renewal has brought is not stored yet");
            }
        });
    }

    /// Stores the network problems that this session's agent has reported, replacing its previous
    /// report.
    pub fn report_network_problems(&self, session: SessionEpoch, problems: Vec<NetworkProblem>) {
        self.sessions.report_network_problems(session, problems);
    }

    /// Stores the agent's report about masquerading, address announcements and BGP sessions,
    /// replacing its previous report. `expected` is what the node should have set up according to
    /// the ledger, and is stored alongside.
    pub fn report_outside(
        &self,
        session: SessionEpoch,
        report: OutsideReport,
        expected: Vec<Expected>,
    ) {
        self.sessions.report_outside(session, report, expected);
    }

    /// Returns true if the node has had an agent, but its session has ended or its renewals are
    /// overdue.
    pub fn is_agent_silent(&self, ledger: &Ledger, node: NodeId) -> bool {
        let Some(session) = ledger.open_session(node) else {
            return ledger.last_session(node).is_some();
        };
        self.sessions.misses_renewals(session.epoch)
    }

    /// Returns true if this leader is still waiting for the first renewal of the node's open
    /// session, and that renewal is not overdue. This is normal just after an election.
    pub fn awaits_agent(&self, ledger: &Ledger, node: NodeId) -> bool {
        let sessions = &self.sessions;
        ledger.open_session(node).is_some_and(|row| {
            !sessions.is_renewing(row.epoch) && !sessions.misses_renewals(row.epoch)
        })
    }

    /// Returns true if it is too early to tell whether a problem between this node and another one
    /// is a real fault. That is the case if this leader was elected recently and the reported
    /// problem is not confirmed yet.
    pub fn awaits_peer(&self, ledger: &Ledger, node: NodeId) -> bool {
        let is_new = self.sessions.served_ms() < Some(self.times().ttl_ms / 2);
        is_new
            && ledger.open_session(node).is_some_and(|row| {
                let problems = self.sessions.network_problems(row.epoch);
                let mut peers = problems.iter().filter_map(|problem| problem.peer.as_ref());
                peers.any(|peer| self.is_real_peer_problem(ledger, row.epoch, peer) == Some(false))
            })
    }

    /// Returns true if this leader is new and is still waiting for the operator's first full report
    /// of the Kubernetes state.
    pub fn awaits_operator(&self) -> bool {
        self.sessions.served_ms() < Some(OPERATOR_AWAITED_MS) && self.reads.facts().is_loading()
    }

    /// Returns the network problems that the node's agent has reported to this leader.
    ///
    /// Leaves out a problem with reaching another node if that node may simply be switched off.
    /// Returns nothing if this node's Node object has been deleted.
    pub fn network_problems(&self, ledger: &Ledger, node: NodeId) -> Vec<Arc<NetworkProblem>> {
        let Some((row, session)) = ledger.node(node).zip(ledger.open_session(node)) else {
            return Vec::new();
        };
        let mut problems = self.sessions.network_problems(session.epoch);
        problems.retain(|problem| {
            let is_confirmed =
                |peer| self.is_real_peer_problem(ledger, session.epoch, peer) == Some(true);
            problem.peer.as_ref().is_none_or(is_confirmed) && !self.is_deleted(ledger, &row.name)
        });
        // While the operator restarts, hide reports of pods that are blocked because they have no
        // NetworkPolicy rules yet. Such a pod was created after the operator's last report, and
        // gets its rules with the next report.
        problems.retain(|problem| {
            Reason::named(&problem.reason) != Reason::PodClosed
                || !self.reads.facts().is_operator_restarting()
        });
        problems
    }

    /// Checks whether a problem that this session's agent reports with the node `peer` is a real
    /// fault.
    ///
    /// The fault is real if both nodes have finished starting, and `peer` has renewed its session
    /// since the problem was reported. Returns `None` if `peer` is not renewing its session, or if
    /// its Node object is deleted.
    fn is_real_peer_problem(
        &self,
        ledger: &Ledger,
        session: SessionEpoch,
        peer: &NodeName,
    ) -> Option<bool> {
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
