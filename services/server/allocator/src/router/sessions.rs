//! Handles nodes that are unresponsive or gone. The leader expires their sessions, and releases the
//! addresses of sandboxes that an agent reports as missing. A dynamic address is released only if
//! its pod is also gone from Kubernetes.

use super::Router;
use super::actors::TermActors;
use crate::sessions::Gone;
use berth_actors::{Reply, Unanswered};
use berth_domain::command::{
    Command, ExpireSession, FactsVersion, Proof, Release, RemoveNode, SetNodeCertificate,
    SetNodeEndpoint,
};
use berth_domain::id::{
    AttachmentKey, BootId, ClaimName, Generation, NodeId, Principal, Reason, SessionEpoch,
};
use berth_domain::outcome::Answer;
use berth_domain::row::{ClaimState, Node, NodeEndpoint};
use berthd_replica::journal::{Committed, Propose};
use berthd_replica::request::proposal;
use std::sync::Arc;
use tracing::Span;

/// A node whose runtime has made a call within this time is not cleaned up. This is longer than it
/// takes to scan the node and act on the result.
const RECENT_CALL_MS: u64 = 20_000;

// === impl Router ===

impl Router {
    /// Does the periodic work for unresponsive nodes, and is called every second. It expires
    /// sessions and releases the addresses of missing sandboxes. It also continues to cut off old
    /// pods, and to hand their static addresses to waiting pods.
    pub(super) fn watch_nodes(&mut self) {
        if let Some(leading) = self.leading() {
            leading.end_silent_sessions();
            leading.release_gone();
            leading.follow_fences();
            leading.hand_over_all();
        }
    }
}

// === impl TermActors ===

impl TermActors {
    /// Proposes to expire the sessions that have not been renewed for their whole lifetime. The
    /// ledger then decides what that means for the node's addresses.
    fn end_silent_sessions(&self) {
        let sessions = &self.term.sessions;
        let view = self.term.view.borrow();
        for session in view.open_sessions() {
            sessions.follow_lease(session);
        }
        let due = sessions.take_expired(view.open_sessions().map(|session| session.epoch));
        for epoch in due {
            let Some(session) = view.open_sessions().find(|row| row.epoch == epoch) else {
                continue;
            };
            let expire = ExpireSession {
                node: session.node,
                epoch,
            };
            let times = match session.long_lease {
                Some(_) => sessions.times().with_long_lease(),
                None => sessions.times(),
            };
            let reason = format!(
                "the agent did not renew its session for {} s",
                times.life_ms() / 1_000
            );
            let memory = sessions.clone();
            let reply = Reply::call(move |committed: Result<Committed, Unanswered>| {
                // If the proposal failed, mark the session as open again, so that the expiry is
                // retried. An unknown outcome means that the leader's term has ended, which
                // discards this state anyway.
                if !matches!(committed, Ok(Ok(Answer { result: Ok(_), .. }))) {
                    memory.cancel_expiry(epoch);
                }
            });
            tracing::warn!(node = %session.node, session = %epoch, "a node's agent has stopped renewing its session, so the session \
             expires; check the node and its berth-agent");
            self.propose_with_reason(Command::ExpireSession(expire), None, &reason, reply);
        }
    }

    /// Releases the addresses of sandboxes that their agents have reported as missing for long
    /// enough. A dynamic address is released only if its pod has also been gone from Kubernetes for
    /// that long.
    fn release_gone(&self) {
        for gone in self.term.sessions.take_gone() {
            let reason = match gone.without_pod {
                Some(_) => {
                    "the node's agent no longer finds the pod's sandbox, and the pod is gone from Kubernetes"
                }
                None => "the node's agent no longer finds the pod's sandbox",
            };
            // Ignore the result. If the proposal fails, the agent's next renewal reports the
            // sandbox again.
            let reply = Reply::call(|_: Result<Committed, Unanswered>| {});
            let facts = gone.without_pod;
            self.propose_with_reason(Command::Release(release_of(&gone)), facts, reason, reply);
        }
    }

    /// Removes the IP addresses of these deleted nodes from their endpoint records, so that other
    /// nodes treat those addresses as ordinary hosts.
    ///
    /// The rest of each record is kept. Other hosts still use the node's networks, and switches may
    /// still have its MAC addresses cached.
    pub(super) fn withdraw_endpoints(&self, nodes: &[Arc<Node>]) {
        for node in nodes {
            let networks = node.endpoint.iter().flat_map(|own| &own.networks);
            let macs = node.endpoint.iter().flat_map(|own| &own.macs);
            let withdraw = Command::SetNodeEndpoint(SetNodeEndpoint {
                node: node.id,
                endpoint: NodeEndpoint {
                    addresses: Vec::new(),
                    vxlan_port: 0,
                    networks: networks.copied().collect(),
                    macs: macs.cloned().collect(),
                    tunnel_epoch: None,
                },
            });
            let name = &node.name;
            let reason =
                format!("node {name} was deleted from Kubernetes, and its agent is silent");
            // Ignore the result. If the proposal fails, a later scan finds the node again.
            let reply = Reply::call(|_: Result<Committed, Unanswered>| {});
            self.propose_with_reason(withdraw, None, &reason, reply);
        }
    }

    /// Removes nodes whose machines are gone, which also frees the addresses that were lent to
    /// their agents. If an administrator had registered the node, it is registered again right
    /// away. Both commands are proposed together, so that they end up in one raft entry.
    pub(super) fn clear_deserted(&self, nodes: &[NodeId]) {
        for id in nodes {
            let Some(node) = self.deserted(*id) else {
                continue;
            };
            // During a recovery, do not remove a manually registered node, but only confirm that it
            // runs no pods. If it were removed and registered again, the recovery would wait for
            // its report once more.
            if !node.joined && self.term.view.borrow().recovering().is_some() {
                self.confirm_deleted(&node);
                continue;
            }
            let name = &node.name;
            let reason = if node.joined {
                format!("node {name} was deleted from Kubernetes")
            } else {
                format!(
                    "node {name} was deleted from Kubernetes, so its warm addresses are released"
                )
            };
            tracing::info!(node = %name, stays = !node.joined, "the node's machine is gone; releasing its warm addresses");
            // If the node stays registered, keep its certificate valid, because someone may have
            // issued that certificate manually.
            let spare = (!node.joined)
                .then_some(SetNodeCertificate {
                    node: node.id,
                    certificate: None,
                })
                .map(Command::SetNodeCertificate);
            for command in spare.into_iter().chain(node_cleanup_commands(&node)) {
                let reply = Reply::call(|_: Result<Committed, Unanswered>| {});
                self.propose_with_reason(command, None, &reason, reply);
            }
        }
    }

    /// Checks that a node is still gone. Returns `None` if it has an open session, or has made a
    /// call since the scan. A request that the node sends after this check is applied after the
    /// commands that the caller now proposes.
    fn deserted(&self, id: NodeId) -> Option<Arc<Node>> {
        let view = self.term.view.borrow();
        let session = view.session(id);
        let is_open = session.is_some_and(|row| row.expired.is_none());
        let heard_ms_ago = self.term.sessions.runtime_heard_ms_ago(id);
        let has_called_recently = heard_ms_ago.is_some_and(|ms_ago| ms_ago < RECENT_CALL_MS);
        view.node_by_id(id)
            .filter(|_| !is_open && !has_called_recently)
            .cloned()
    }

    /// Proposes a command in the name of `berthd/housekeeping`, with a reason for the history.
    pub(super) fn propose_with_reason(
        &self,
        command: Command,
        facts: Option<FactsVersion>,
        reason: &str,
        reply: Reply<Committed>,
    ) {
        // The name is a short constant, so it is always valid.
        let principal = Principal::new("berthd/housekeeping").expect("plain");
        let mut proposal = proposal(&principal, None, facts, command);
        let shortened: String = reason.chars().take(REASON_CHARS).collect();
        proposal.reason = Reason::new(&shortened).unwrap_or(proposal.reason);
        self.term.journal.deliver(Propose {
            proposal,
            span: Span::none(),
            until_ms: None,
            reply,
        });
    }

    /// Called when a node's session has expired. Wakes the ADDs that are waiting for a static
    /// address which a pod on that node holds, because the address may now be able to move.
    pub(super) fn wake_waiting_for_session(&self, session: SessionEpoch) {
        let names: Vec<ClaimName> = {
            let view = self.term.view.borrow();
            let is_held_in_session = |name: &&ClaimName| {
                let state = view.claim(name).map(|claim| &claim.state);
                let holder = match state {
                    Some(ClaimState::Bound { node, .. }) => view.session(*node),
                    _ => None,
                };
                holder.is_some_and(|row| row.epoch == session)
            };
            let watchers = self.term.watchers.borrow();
            watchers
                .keys()
                .filter(is_held_in_session)
                .cloned()
                .collect()
        };
        names.iter().for_each(|name| self.wake_watchers(name));
    }
}

/// The maximum length of a reason in the history. Longer ones are truncated. The usual ones, which
/// name a node and a reporter, are much shorter.
const REASON_CHARS: usize = 200;

/// Returns the commands that clean up a node whose machine is gone. A node that registered itself
/// is just removed. One that an administrator registered is removed and then registered again.
pub(super) fn node_cleanup_commands(node: &Node) -> Vec<Command> {
    let remove = Command::RemoveNode(RemoveNode {
        node: node.id,
        confirmed_dead: true,
    });
    let register = Command::RegisterNode(node.into());
    if node.joined {
        vec![remove]
    } else {
        vec![remove, register]
    }
}

/// Returns a command that releases an allocation because its node is considered dead, without any
/// report from the node itself.
pub(super) fn release_for_dead_node(
    key: &AttachmentKey,
    node: NodeId,
    generation: Generation,
) -> Release {
    Release {
        key: key.clone(),
        node,
        // An empty boot ID is allowed, so creating it cannot fail.
        boot: BootId::new("").expect("allowed"),
        invoked_at_ms: 0,
        generation: Some(generation),
        proof: Proof::NodeDead,
        pod_gone: false,
    }
}

fn release_of(gone: &Gone) -> Release {
    let row = &gone.allocation;
    Release {
        key: (*row.key).clone(),
        node: row.node,
        boot: row.boot.clone(),
        invoked_at_ms: row.invoked_at_ms,
        generation: Some(row.generation),
        proof: Proof::Absent {
            session: gone.session,
        },
        // Set `pod_gone` only for a dynamic address. The ledger frees such an address only if the
        // pod is gone too, and not just its sandbox.
        //
        // For a static address, the `claims` module decides whether the claim ends. The pod may
        // merely have terminated, or been replaced by a pod with the same name.
        pod_gone: row.claim.is_none() && gone.without_pod.is_some(),
    }
}
