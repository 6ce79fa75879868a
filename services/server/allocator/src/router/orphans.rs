//! Asks [the judge](crate::holder) about every holder in turn, and counts how long each proof has lasted.
//!
//! What a deleted node kept warm is for others too, and one that has joined by itself is forgotten then.

use super::owners::{NOTES_PER_LOOK, late_note};
use crate::hand_over;
use crate::holder::{Case, Judge, NODE_GONE_ALONE_MS, Proof, Verdict, has_uid};
use crate::sessions::Sessions;
use berth_conventions::rebuild::OPERATOR;
use berth_domain::Ledger;
use berth_domain::command::NoteOwners;
use berth_domain::id::{ClusterName, Generation, NodeId};
use berth_domain::row::{AddressState, Allocation, Fencing, Node, Session};
use berth_domain::version::OWNERS;
use berthd_facts::{Facts, Kubelet};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// The limit keeps the looks at about 2 % of a core. A round over 150,000 pods takes 15 s, and most proofs must last longer.
const ROWS_PER_LOOK: usize = 10_000;
/// An agent without a session asks at least every six seconds, so a living one has had three tries by then.
const REPORTED_WITHIN_MS: u64 = 20_000;

/// What a look goes by, beside the ledger.
#[derive(Clone, Debug)]
pub struct Evidence {
    /// What Kubernetes says.
    pub facts: Facts,
    /// What the leader remembers of nodes.
    pub sessions: Sessions,
}

/// One whose end something speaks for.
#[derive(Clone, Debug)]
pub struct Suspect {
    /// As the ledger has it.
    pub allocation: Arc<Allocation>,
    pub proof: Proof,
    /// The node's agent has not been silent long enough.
    is_vetoed: bool,
}

/// What was seen of some nodes.
#[derive(Debug)]
pub struct Scan {
    /// Nobody is there any more, and they keep addresses warm or have joined by themselves.
    deserted: Vec<Arc<Node>>,
    /// How long a node has to stay deserted.
    deserted_for_ms: u64,
    /// Other nodes still send to their addresses, which may be other hosts' by now.
    pub stale_endpoints: Vec<Arc<Node>>,
    /// The owners that allocations lack, and that the facts name by now.
    pub late_owners: Vec<NoteOwners>,
    /// Those after this one ...
    after: NodeId,
    /// ... up to this one; none = all.
    last: Option<NodeId>,
    suspects: Vec<Suspect>,
}

/// Since when there is which proof.
#[derive(Debug, Default)]
pub struct Orphans {
    deserted: BTreeMap<NodeId, u64>,
    deserted_for_ms: u64,
    /// How long each proof has to last, which tells the kinds apart, and when it began.
    since: BTreeMap<NodeId, BTreeMap<Generation, (u64, u64)>>,
    /// Nodes up to here were looked at.
    pub after: NodeId,
}

// === impl Orphans ===

impl Orphans {
    /// Takes a look in; those that are gone by now. What was not seen again has its time begin anew.
    pub fn take(&mut self, seen: Scan, now_ms: u64) -> Vec<Suspect> {
        self.after = seen.last.unwrap_or_default();
        self.deserted_for_ms = seen.deserted_for_ms;
        let is_seen =
            |node: &NodeId| *node > seen.after && seen.last.is_none_or(|last| *node <= last);
        let before: BTreeMap<_, _> = self.since.extract_if(.., |node, _| is_seen(node)).collect();
        self.deserted
            .retain(|node, _| !is_seen(node) || seen.deserted.iter().any(|row| row.id == *node));
        for node in seen.deserted {
            self.deserted.entry(node.id).or_insert(now_ms);
        }
        let mut gone = Vec::new();
        for suspect in seen.suspects {
            let row = &suspect.allocation;
            let known = before
                .get(&row.node)
                .and_then(|rows| rows.get(&row.generation));
            let lasts_ms = suspect.proof.lasts_ms;
            let known = known.filter(|(known_ms, _)| *known_ms == lasts_ms);
            let mut since_ms = known.map_or(now_ms, |(_, since_ms)| *since_ms);
            let Allocation {
                node, generation, ..
            } = **row;
            if now_ms >= since_ms + lasts_ms && !suspect.is_vetoed {
                // Named again if it did not work.
                since_ms = now_ms;
                gone.push(suspect);
            }
            let rows = self.since.entry(node).or_default();
            rows.insert(generation, (lasts_ms, since_ms));
        }
        gone
    }

    /// Nodes that were deserted long enough, each once.
    pub(crate) fn take_deserted(&mut self, now_ms: u64) -> Vec<NodeId> {
        let is_due = |_: &NodeId, since_ms: &mut u64| now_ms >= *since_ms + self.deserted_for_ms;
        let due = self.deserted.extract_if(.., is_due);
        due.map(|(node, _)| node).collect()
    }
}

// === impl Evidence ===

impl Evidence {
    /// Looks at the nodes after this one, and begins anew behind the last.
    pub fn look(&self, ledger: &Ledger, after: NodeId) -> Scan {
        let mut seen = Scan {
            after,
            last: None,
            suspects: Vec::new(),
            deserted: Vec::new(),
            deserted_for_ms: NODE_GONE_ALONE_MS,
            stale_endpoints: Vec::new(),
            late_owners: Vec::new(),
        };
        if ledger.is_recovering() {
            // The other nodes are being asked what lives there.
            seen.deserted = self.never_to_report(ledger);
            seen.deserted_for_ms = self.report_timeout_ms(ledger);
            return seen;
        }
        let mut rows = 0;
        let mut nodes = ledger.nodes().filter(|node| node.id > after).peekable();
        while let Some(node) = nodes.next() {
            let held: Vec<&Arc<Allocation>> = ledger.node_allocations(node.id).collect();
            rows += held.len();
            if ledger.version() >= OWNERS {
                let room = NOTES_PER_LOOK - seen.late_owners.len();
                let notes = held.iter().filter_map(|row| late_note(row, &self.facts));
                seen.late_owners.extend(notes.take(room));
            }
            let first = seen.suspects.len();
            self.suspects(ledger, node, &held, &mut seen.suspects);
            // Kubernetes also lacks a machine that was never its node. That one's containers are no suspects.
            let is_of_kubernetes = node.joined || seen.suspects.len() - first == held.len();
            if is_of_kubernetes && self.has_stale_endpoint(ledger, node) {
                seen.stale_endpoints.push(Arc::clone(node));
            }
            if held.is_empty() && self.is_deserted(ledger, node) {
                seen.deserted.push(Arc::clone(node));
            }
            if rows >= ROWS_PER_LOOK && nodes.peek().is_some() {
                seen.last = Some(node.id);
                break;
            }
        }
        seen
    }

    /// How long a recovery waits for a deleted Node's report. The operator's observation shortens that only after its own rebuild,
    /// because a person's old backup may not know which vSwitches have leases.
    fn report_timeout_ms(&self, ledger: &Ledger) -> u64 {
        let orderer = ledger.recovery().map(|row| row.ordered_by.as_str());
        let is_own = orderer == Some(OPERATOR);
        let has_leases = ledger
            .vswitches()
            .any(|row| row.fencing() == Fencing::Lease);
        let mut waiting = ledger.recovery().into_iter().flat_map(|row| &row.waiting);
        let times = self.sessions.times();
        if has_leases && (!is_own || waiting.any(|id| hand_over::has_leases(ledger, *id))) {
            // The ledger that knew of a long lease may be lost.
            times.with_long_lease().life_ms().max(NODE_GONE_ALONE_MS)
        } else if !is_own || self.facts.nodes_missing_ms() < NODE_GONE_ALONE_MS {
            NODE_GONE_ALONE_MS
        } else if has_leases {
            // A missing Node does not show when the old servers last renewed a lease. `never_to_report` adds the rest of a longer one.
            times.ttl_ms.clamp(REPORTED_WITHIN_MS, NODE_GONE_ALONE_MS)
        } else {
            REPORTED_WITHIN_MS
        }
    }

    /// The nodes that owe a report, although Kubernetes has deleted them. A living agent reports, and so keeps its veto.
    fn never_to_report(&self, ledger: &Ledger) -> Vec<Arc<Node>> {
        let judge = Judge::new(ledger, &self.facts, &self.sessions);
        // A lease of the old cluster must have run out.
        let has_waited = self
            .sessions
            .served_ms()
            .is_some_and(|ms| ms + NODE_GONE_ALONE_MS >= self.sessions.times().ttl_ms);
        let waiting = ledger
            .recovery()
            .into_iter()
            .filter(|_| has_waited)
            .flat_map(|row| &row.waiting);
        let is_gone = |node: &&Arc<Node>| {
            let was_of_kubernetes = (node.joined || node.uid.is_some())
                && ledger.node_allocations(node.id).all(|row| has_uid(row));
            judge.is_runtime_silent(node)
                && (node.zone.is_load_test() || was_of_kubernetes && judge.is_deleted(node))
        };
        waiting
            .filter_map(|id| ledger.node(*id))
            .filter(is_gone)
            .cloned()
            .collect()
    }

    /// Its Node is deleted, and its agent has missed three renewals. That is less than a session, because it frees nothing, and the
    /// next renewal undoes it.
    fn has_stale_endpoint(&self, ledger: &Ledger, node: &Node) -> bool {
        let judge = Judge::new(ledger, &self.facts, &self.sessions);
        let is_overdue = |session: &Arc<Session>| {
            let left = self.sessions.left(session.epoch);
            left.is_some_and(|left| left.heard_ms_ago >= self.sessions.times().fence_after_ms)
        };
        node.endpoint.iter().any(|own| !own.addresses.is_empty())
            && ledger.open_session(node.id).is_none_or(is_overdue)
            && judge.is_runtime_silent(node)
            && !node.zone.is_load_test()
            && judge.is_deleted(node)
            && !judge.may_have_live_pods(ledger, node)
    }

    /// Kubernetes has the node no more, nobody speaks for it, and it has joined by itself, or addresses wait there for pods that cannot come. Those of a
    /// pool stand on its ENIs, which go with the node alone.
    fn is_deserted(&self, ledger: &Ledger, node: &Node) -> bool {
        let judge = Judge::new(ledger, &self.facts, &self.sessions);
        let waits = |(_, state): (IpAddr, AddressState)| {
            matches!(state, AddressState::Idle { .. } | AddressState::Lent { .. })
        };
        let keeps = || node.pool.is_none() && ledger.node_standing(node.id).any(waits);
        ledger.open_session(node.id).is_none()
            && judge.is_runtime_silent(node)
            && !node.zone.is_load_test()
            && (node.joined || keeps())
            && ledger.strays().all(|row| row.node != node.id)
            && judge.is_deleted(node)
            && !judge.may_have_live_pods(ledger, node)
    }

    fn suspects(
        &self,
        ledger: &Ledger,
        node: &Node,
        held: &[&Arc<Allocation>],
        suspects: &mut Vec<Suspect>,
    ) {
        let judge = Judge::new(ledger, &self.facts, &self.sessions);
        let is_ours = |name: &str| judge.is_ours(name);
        // Nearly always there is one cluster.
        let mut known: Option<(&ClusterName, Kubelet)> = None;
        for row in held {
            let cluster = &row.key.cluster;
            let (_, kubelet) = match known.take().filter(|(of, _)| *of == cluster) {
                Some(same) => known.insert(same),
                None => {
                    let said = self
                        .facts
                        .kubelet(cluster, node.name.small().as_str(), is_ours);
                    known.insert((cluster, said))
                }
            };
            let verdict = judge.verdict(Case {
                row,
                node,
                kubelet,
                neighbours: held,
                is_awaited: false,
                is_machine_off: false,
            });
            let is_vetoed = matches!(verdict, Verdict::Vetoed(_));
            if let Verdict::Gone(proof) | Verdict::Vetoed(proof) = verdict {
                suspects.push(Suspect {
                    allocation: Arc::clone(row),
                    proof,
                    is_vetoed,
                });
            }
        }
    }
}

#[cfg(test)]
mod tests;
