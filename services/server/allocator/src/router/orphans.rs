//! Scans the allocations node by node, to find pods that are gone although no DEL arrived.
//! [`crate::holder`] looks for proof that each pod is gone, and this module tracks how long each
//! proof has held.
//!
//! The scan also finds nodes that were deleted from Kubernetes. Their warm (pre-allocated)
//! addresses are freed. If such a node had registered itself, it is also removed from the ledger.
//!
//! If Kubernetes lists a node and shows all its pods as running, the scan [skips](settled) that
//! node until it changes.

mod settled;

use super::owners::{NOTES_PER_SCAN, late_note};
use crate::hand_over;
use crate::holder::{Case, Judge, NODE_GONE_ALONE_MS, Proof, Verdict, has_uid};
use crate::sessions::Sessions;
use berth_conventions::rebuild::OPERATOR;
use berth_domain::Ledger;
use berth_domain::command::NoteOwners;
use berth_domain::id::{ClusterName, Generation, NodeId};
use berth_domain::row::{AddressState, Allocation, Change, Fencing, Node, Session};
use berthd_facts::{Facts, Kubelet};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// One scan for departed pods stops after this many allocations. This limits the scans to about 2%
/// of a core. If no node can be skipped, checking 150,000 pods takes 15 s. That is fast enough,
/// because Berth usually waits longer than that before it releases a departed pod's address.
const ROWS_PER_SCAN: usize = 10_000;
/// The shortest time that a recovery waits for a report from a node that was deleted from
/// Kubernetes. An agent without a session retries at least every six seconds. So if the agent is
/// still running, it has made three attempts by then.
const REPORTED_WITHIN_MS: u64 = 20_000;

/// The inputs that a scan for departed pods needs besides the ledger.
#[derive(Clone, Debug)]
pub struct Evidence {
    /// The Kubernetes state that the operator reports.
    pub facts: Facts,
    /// What the leader has recently received from each node's agent and runtime.
    pub sessions: Sessions,
}

/// An allocation for which there is evidence that its pod is gone.
#[derive(Clone, Debug)]
pub struct Suspect {
    /// The allocation, as the ledger records it.
    pub allocation: Arc<Allocation>,
    pub proof: Proof,
    /// True if the proof does not count yet, because the node's agent or machine may still be
    /// running.
    is_vetoed: bool,
}

/// The results of scanning one range of nodes.
#[derive(Debug)]
pub struct Scan {
    /// The nodes that are gone from Kubernetes and need cleaning up, because they have warm
    /// (pre-allocated) addresses or had registered themselves.
    deserted: Vec<Arc<Node>>,
    /// How long a node must stay in `deserted` before it is cleaned up.
    deserted_for_ms: u64,
    /// The deleted nodes to whose IP addresses the other nodes still send pod traffic. Those IP
    /// addresses may belong to other hosts by now.
    pub stale_endpoints: Vec<Arc<Node>>,
    /// Commands that record a pod's owners in its allocation. They are needed when the operator
    /// reported the owners only after the pod's ADD.
    pub late_owners: Vec<NoteOwners>,
    /// The scan covered the nodes with IDs greater than this one.
    after: NodeId,
    /// The last node that the scan covered, or `None` if it reached the end.
    last: Option<NodeId>,
    suspects: Vec<Suspect>,
    /// The nodes that the next scan can skip, as long as they do not change before then.
    settled: BTreeSet<NodeId>,
}

/// Tells a scan which nodes to visit.
#[derive(Debug, Default)]
pub struct ScanScope {
    /// The scan starts after the node with this ID.
    after: NodeId,
    /// The nodes to skip, unless they have changed in Kubernetes.
    settled: BTreeSet<NodeId>,
}

/// Tracks, across scans, since when each pod or node has appeared to be gone.
#[derive(Debug, Default)]
pub struct Orphans {
    deserted: BTreeMap<NodeId, u64>,
    deserted_for_ms: u64,
    /// The allocations whose pods appear to be gone. Each value holds how long the proof must last,
    /// and when it was first seen. The first number also serves to tell the kinds of proof apart.
    since: BTreeMap<NodeId, BTreeMap<Generation, (u64, u64)>>,
    /// The ID of the last node that was scanned. The next scan continues after it.
    after: NodeId,
    /// The nodes on which an earlier scan found all pods running, according to Kubernetes.
    settled: BTreeSet<NodeId>,
    /// The nodes whose rows in the ledger have changed since the last scan started.
    changed: BTreeSet<NodeId>,
}

// === impl Orphans ===

impl Orphans {
    /// Records a change to the ledger, so that the nodes that it affects are scanned again.
    pub fn observe(&mut self, change: &Change) {
        self.changed
            .extend(settled::nodes_affected_by(change).into_iter().flatten());
    }

    /// Returns which nodes the next scan must visit. This empties `self.settled`, and only a
    /// successful scan fills it again. So after a failed scan, the following scan skips no nodes.
    pub fn start_scan(&mut self) -> ScanScope {
        let mut settled = std::mem::take(&mut self.settled);
        for node in std::mem::take(&mut self.changed) {
            settled.remove(&node);
        }
        ScanScope {
            after: self.after,
            settled,
        }
    }

    /// Records the results of a scan. Returns the allocations whose pods have appeared to be gone
    /// for long enough. If a scan no longer finds the proof for a pod, that pod's timer starts
    /// over.
    pub fn take(&mut self, seen: Scan, now_ms: u64) -> Vec<Suspect> {
        self.after = seen.last.unwrap_or_default();
        self.settled = seen.settled;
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
                // Restart the timer, so that the allocation is returned again later if its release
                // fails.
                since_ms = now_ms;
                gone.push(suspect);
            }
            let rows = self.since.entry(node).or_default();
            rows.insert(generation, (lasts_ms, since_ms));
        }
        gone
    }

    /// Removes and returns the nodes that have been gone for long enough to be cleaned up.
    pub(crate) fn take_deserted(&mut self, now_ms: u64) -> Vec<NodeId> {
        let is_due = |_: &NodeId, since_ms: &mut u64| now_ms >= *since_ms + self.deserted_for_ms;
        let due = self.deserted.extract_if(.., is_due);
        due.map(|(node, _)| node).collect()
    }
}

// === impl Evidence ===

impl Evidence {
    /// Scans the next batch of nodes in `scope`. If the scan reaches the last
    /// node, the next one starts from the beginning.
    pub fn scan(&self, ledger: &Ledger, scope: ScanScope) -> Scan {
        let ScanScope { after, mut settled } = scope;
        self.unsettle_changed(ledger, &mut settled);
        let mut seen = Scan {
            after,
            last: None,
            suspects: Vec::new(),
            deserted: Vec::new(),
            deserted_for_ms: NODE_GONE_ALONE_MS,
            stale_endpoints: Vec::new(),
            late_owners: Vec::new(),
            settled: BTreeSet::new(),
        };
        if ledger.is_recovering() {
            // During a recovery, only look for deleted nodes that will never report. The other
            // nodes are still being asked which pods they run.
            seen.deserted = self.never_to_report(ledger);
            seen.deserted_for_ms = self.report_timeout_ms(ledger);
            return seen;
        }
        let mut rows = 0;
        let mut nodes = ledger.nodes().filter(|node| node.id > after).peekable();
        while let Some(node) = nodes.next() {
            if settled.contains(&node.id) {
                continue;
            }
            let held: Vec<&Arc<Allocation>> = ledger.node_allocations(node.id).collect();
            rows += held.len();
            let room = NOTES_PER_SCAN - seen.late_owners.len();
            let notes = held.iter().filter_map(|row| late_note(row, &self.facts));
            seen.late_owners.extend(notes.take(room));
            if ledger.open_session(node.id).is_none()
                && let Some(newest) = held.iter().max_by_key(|row| row.generation)
            {
                self.sessions.record_home(node, &newest.boot, &self.facts);
            }
            let first = seen.suspects.len();
            self.suspects(ledger, node, &held, &mut seen.suspects);
            // A missing Node object means nothing if the machine never was a Kubernetes node. So
            // require that the node registered itself, or that all its pods appear to be gone. The
            // containers of a machine outside Kubernetes never appear to be gone.
            let is_of_kubernetes = node.joined || seen.suspects.len() - first == held.len();
            if is_of_kubernetes && self.has_stale_endpoint(ledger, node) {
                seen.stale_endpoints.push(Arc::clone(node));
            }
            if held.is_empty() && self.is_deserted(ledger, node) {
                seen.deserted.push(Arc::clone(node));
            }
            if self.is_settled(node, &held) {
                settled.insert(node.id);
            }
            if rows >= ROWS_PER_SCAN && nodes.peek().is_some() {
                seen.last = Some(node.id);
                break;
            }
        }
        seen.settled = settled;
        seen
    }

    /// Returns how long a recovery waits for the report of a node that was deleted from Kubernetes.
    ///
    /// The wait can be shorter if the operator knows that the Node has been missing for a long
    /// time. However, that applies only if the operator itself rebuilt the ledger. If a person
    /// restored an old backup, the ledger may not show which vSwitches use leases for their static
    /// addresses.
    fn report_timeout_ms(&self, ledger: &Ledger) -> u64 {
        let orderer = ledger.recovery().map(|row| row.ordered_by.as_str());
        let is_own = orderer == Some(OPERATOR);
        let has_leases = ledger
            .vswitches()
            .any(|row| row.fencing() == Fencing::Lease);
        let mut waiting = ledger.recovery().into_iter().flat_map(|row| &row.waiting);
        let times = self.sessions.times();
        if has_leases && (!is_own || waiting.any(|id| hand_over::has_leases(ledger, *id))) {
            // The node may hold a long lease, and the record of it may have been lost with the old
            // ledger. So wait as long as a long lease lasts.
            times.with_long_lease().life_ms().max(NODE_GONE_ALONE_MS)
        } else if !is_own || self.facts.nodes_missing_ms() < NODE_GONE_ALONE_MS {
            NODE_GONE_ALONE_MS
        } else if has_leases {
            // Wait for a whole session lifetime. The missing Node does not tell us when the old
            // servers last renewed the node's lease. If the lifetime is longer than the limit used
            // here, `never_to_report` waits for the remainder.
            times.ttl_ms.clamp(REPORTED_WITHIN_MS, NODE_GONE_ALONE_MS)
        } else {
            REPORTED_WITHIN_MS
        }
    }

    /// Returns the nodes that a recovery is still waiting for, although they were deleted from
    /// Kubernetes. If the agent of such a node is still running, it will report in time, and the
    /// node keeps its pods.
    fn never_to_report(&self, ledger: &Ledger) -> Vec<Arc<Node>> {
        let judge = Judge::new(ledger, &self.facts, &self.sessions);
        // Wait until any lease that the old cluster granted will have expired.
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

    /// Returns true if the other nodes should stop sending pod traffic to this node. That is the
    /// case once its Node is deleted and its agent has missed three renewals.
    ///
    /// This happens before the agent's session expires. Acting so early is safe, because no address
    /// is freed, and the agent's next renewal undoes the change.
    fn has_stale_endpoint(&self, ledger: &Ledger, node: &Node) -> bool {
        let judge = Judge::new(ledger, &self.facts, &self.sessions);
        let is_overdue = |session: &Arc<Session>| {
            let left = self.sessions.time_left(session.epoch);
            left.is_some_and(|left| left.renewed_ms_ago >= self.sessions.times().fence_after_ms)
        };
        node.endpoint.iter().any(|own| !own.addresses.is_empty())
            && ledger.open_session(node.id).is_none_or(is_overdue)
            && judge.is_runtime_silent(node)
            && !node.zone.is_load_test()
            && judge.is_deleted(node)
            && !judge.may_have_live_pods(ledger, node)
    }

    /// Returns true if the node is gone and needs cleaning up. It must be deleted from Kubernetes,
    /// and both its agent and its container runtime must be silent. There must also be something to
    /// clean up: the node registered itself, or has warm (pre-allocated) addresses.
    ///
    /// Warm addresses do not count if the node is in a pool. They are then on its ENIs, which are
    /// only removed together with the node.
    fn is_deserted(&self, ledger: &Ledger, node: &Node) -> bool {
        let judge = Judge::new(ledger, &self.facts, &self.sessions);
        let waits = |(_, state): (IpAddr, AddressState)| {
            matches!(state, AddressState::Idle { .. } | AddressState::Lent { .. })
        };
        let keeps = || node.pool.is_none() && ledger.node_unbound_addresses(node.id).any(waits);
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
        // Cache the kubelet's state for the last cluster. A node's allocations almost always belong
        // to a single cluster.
        let mut known: Option<(&ClusterName, Kubelet)> = None;
        for row in held {
            let cluster = &row.key.cluster;
            let (_, kubelet) = match known.take().filter(|(of, _)| *of == cluster) {
                Some(same) => known.insert(same),
                None => {
                    let reported =
                        self.facts
                            .kubelet(cluster, node.name.to_lowercase().as_str(), is_ours);
                    known.insert((cluster, reported))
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
