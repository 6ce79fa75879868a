//! Finds holders whose end nobody reported: their node was deleted or has rebooted, or their DEL was lost. An agent's report is
//! better; without one, these proofs count.
//!
//! | proof | what has to last |
//! |---|---|
//! | another boot of the node | its runtime asks in that one alone, for ten seconds |
//! | the same, by the Node object | its kubelet is heard of, for a minute |
//! | no Node object, or one out of service | nor the pod, and nothing is heard of the node, for half a minute |
//! | the pod's uid is gone, and it had ended before | its kubelet is heard of, for a minute and a half |
//!
//! What such a node kept warm is for others too, and one that has joined by itself is forgotten then. An open session is the node's own word, and ends all of these: a Node object can be deleted by mistake.

use crate::sessions::Sessions;
use berth_domain::Ledger;
use berth_domain::command::FactsVersion;
use berth_domain::id::{ClusterName, Generation, NodeId, NodeName};
use berth_domain::row::{AddressState, Allocation, Node, Session};
use berthd_facts::{Facts, Kubelet, Lookup};
use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// Longer than two machines of one name are silent while both work, and short enough for pods that wait for their own node's addresses.
const REBOOTED_FOR_MS: u64 = 10_000;
/// A kubelet that has just started says its boot after some seconds.
const OTHER_BOOT_FOR_MS: u64 = 60_000;
/// No list, cache or restart under way explains it.
const NODE_GONE_FOR_MS: u64 = 30_000;
/// By then Kubernetes has deleted the pods of a node that it has not got.
const NODE_GONE_ALONE_MS: u64 = 100_000;
/// Longer than Kubernetes takes to notice that a kubelet is silent (50 s), and than a kubelet takes to end a pod that was deleted by force.
const POD_GONE_FOR_MS: u64 = 90_000;
/// Rows at which a look ends. It is not on the replica's thread.
const ROWS_PER_LOOK: usize = 20_000;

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
    /// In words, for the history.
    pub reason: String,
    /// The facts that say it, if some do.
    pub facts: Option<FactsVersion>,
    /// They do not name its pod.
    pub pod_gone: bool,
    proof: Proof,
    /// The node's agent has not been silent long enough.
    is_spoken_for: bool,
}

/// See the module. Another one begins anew.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Proof {
    Rebooted,
    OtherBoot,
    NodeGone,
    NodeGoneAlone,
    PodGone,
}

/// What was seen of some nodes.
#[derive(Debug)]
pub struct Scan {
    /// Nobody is there any more, and they keep addresses warm or have joined by themselves.
    deserted: Vec<Arc<Node>>,
    /// Other nodes still send to their addresses, which may be other hosts' by now.
    pub stale_endpoints: Vec<Arc<Node>>,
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
    since: BTreeMap<NodeId, BTreeMap<Generation, (Proof, u64)>>,
    /// Nodes up to here were looked at.
    pub after: NodeId,
}

// === impl Orphans ===

impl Orphans {
    /// Takes a look in; those that are gone by now. What was not seen again has its time begin anew.
    pub fn take(&mut self, seen: Scan, now_ms: u64) -> Vec<Suspect> {
        self.after = seen.last.unwrap_or_default();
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
            let known = known.filter(|(proof, _)| *proof == suspect.proof);
            let mut since_ms = known.map_or(now_ms, |(_, since_ms)| *since_ms);
            let (node, generation, proof) = (row.node, row.generation, suspect.proof);
            if now_ms >= since_ms + proof.lasts_ms() && !suspect.is_spoken_for {
                // Named again if it did not work.
                since_ms = now_ms;
                gone.push(suspect);
            }
            let rows = self.since.entry(node).or_default();
            rows.insert(generation, (proof, since_ms));
        }
        gone
    }

    /// Nodes that were deserted long enough, each once.
    pub(crate) fn take_deserted(&mut self, now_ms: u64) -> Vec<NodeId> {
        let is_due = |_: &NodeId, since_ms: &mut u64| now_ms >= *since_ms + NODE_GONE_ALONE_MS;
        let due = self.deserted.extract_if(.., is_due);
        due.map(|(node, _)| node).collect()
    }
}

// === impl Proof ===

impl Proof {
    fn lasts_ms(self) -> u64 {
        match self {
            Self::Rebooted => 0, // what was heard has its own time
            Self::OtherBoot => OTHER_BOOT_FOR_MS,
            Self::NodeGone => NODE_GONE_FOR_MS,
            Self::NodeGoneAlone => NODE_GONE_ALONE_MS,
            Self::PodGone => POD_GONE_FOR_MS,
        }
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
            stale_endpoints: Vec::new(),
        };
        if ledger.is_recovering() {
            return seen; // its nodes are being asked what lives there
        }
        let mut rows = 0;
        let mut nodes = ledger.nodes().filter(|node| node.id > after).peekable();
        while let Some(node) = nodes.next() {
            let held: Vec<&Arc<Allocation>> = ledger.node_allocations(node.id).collect();
            rows += held.len();
            let first = seen.suspects.len();
            self.suspects(ledger, (node, &held), &mut seen.suspects);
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

    /// Its Node is deleted, and its agent has missed three renewals. That is less than a session, because it frees nothing, and the
    /// next renewal undoes it.
    fn has_stale_endpoint(&self, ledger: &Ledger, node: &Node) -> bool {
        let is_ours = |name: &str| is_ours(ledger, name);
        let is_overdue = |session: &Arc<Session>| {
            let left = self.sessions.left(session.epoch);
            left.is_some_and(|left| left.heard_ms_ago >= self.sessions.times().fence_after_ms)
        };
        node.endpoint.iter().any(|own| !own.addresses.is_empty())
            && ledger.open_session(node.id).is_none_or(is_overdue)
            && self.is_silent(node.id)
            && !node.zone.is_load_test()
            && self
                .facts
                .has_lost_node(node.name.small().as_str(), is_ours)
    }

    /// Kubernetes has the node no more, nobody speaks for it, and it has joined by itself, or addresses wait there for pods that cannot come. Those of a
    /// pool stand on its ENIs, which go with the node alone.
    fn is_deserted(&self, ledger: &Ledger, node: &Node) -> bool {
        let is_ours = |name: &str| is_ours(ledger, name);
        let waits = |(_, state): (IpAddr, AddressState)| {
            matches!(state, AddressState::Idle { .. } | AddressState::Lent { .. })
        };
        let keeps = || node.pool.is_none() && ledger.node_standing(node.id).any(waits);
        ledger.open_session(node.id).is_none()
            && self.is_silent(node.id)
            && !node.zone.is_load_test()
            && (node.joined || keeps())
            && ledger.strays().all(|row| row.node != node.id)
            && self.facts.has_lost_node(node.name.as_str(), is_ours)
    }

    fn suspects(
        &self,
        ledger: &Ledger,
        (node, held): (&Node, &[&Arc<Allocation>]),
        suspects: &mut Vec<Suspect>,
    ) {
        let is_ours = |name: &str| is_ours(ledger, name);
        let is_spoken_for = ledger.open_session(node.id).is_some();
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
            suspects.extend(self.suspect((node, held), row, (kubelet, is_spoken_for)));
        }
    }

    fn suspect(
        &self,
        (node, held): (&Node, &[&Arc<Allocation>]),
        row: &Arc<Allocation>,
        (kubelet, is_spoken_for): (&Kubelet, bool),
    ) -> Option<Suspect> {
        // Nearly every row is cleared without it, and it takes the lock that ADDs need.
        let lost = LazyCell::new(|| self.without_pod(node, held, row));
        // A pod from a file on its node has a hash in place of a uid, and lives on without its object.
        let uid = row.pod.uid.as_bytes();
        let is_hash = uid.len() == 32 && uid.iter().all(u8::is_ascii_hexdigit);
        let has_uid = !uid.is_empty() && !is_hash;
        let has_ended = || lost.is_some() && self.facts.has_ended(&row.key.cluster, &row.pod);
        let name = &node.name;
        let (proof, reason) = match kubelet {
            // What lives there lives with its node's word.
            Kubelet::Unsaid | Kubelet::There { .. } if is_spoken_for => return None,
            Kubelet::Gone if has_uid && self.is_silent(node.id) => {
                let proof = match *lost {
                    Some(_) => Proof::NodeGone,
                    None => Proof::NodeGoneAlone,
                };
                (proof, format!("node {name} was deleted from Kubernetes"))
            }
            Kubelet::There {
                is_ready: true,
                boot,
            } if is_other(boot, row) => (Proof::OtherBoot, format!("node {name} has rebooted")),
            Kubelet::There { boot, .. } if *boot == *row.boot.as_str() => {
                pod_gone(kubelet, has_ended(), name)?
            }
            _ if self.has_rebooted(row) => (Proof::Rebooted, format!("node {name} has rebooted")),
            Kubelet::Unsaid => return None,
            _ => pod_gone(kubelet, has_ended(), name)?,
        };
        Some(Suspect {
            allocation: Arc::clone(row),
            reason,
            facts: lost.map(|(version, _)| version),
            pod_gone: lost.is_some_and(|(_, is_nameless)| is_nameless),
            proof,
            is_spoken_for,
        })
    }

    fn has_rebooted(&self, row: &Allocation) -> bool {
        let is_named = !row.boot.as_str().is_empty();
        let over_for = || self.sessions.over_for(row.node, &row.boot);
        is_named && over_for().is_some_and(|ms| ms >= REBOOTED_FOR_MS)
    }

    fn is_silent(&self, node: NodeId) -> bool {
        let heard = self.sessions.runtime_heard_ms_ago(node);
        heard.is_none_or(|ms_ago| ms_ago >= NODE_GONE_FOR_MS) && !self.sessions.is_locked_out(node)
    }

    /// The facts that do not name the pod that this was bound for, or say that it has ended, and whether they name none of its name. One of another uid on the same node may
    /// be the same: a static pod has two. It is another one if its own sandbox is there.
    fn without_pod(
        &self,
        node: &Node,
        held: &[&Arc<Allocation>],
        row: &Allocation,
    ) -> Option<(FactsVersion, bool)> {
        let pod = &row.pod;
        if pod.name.as_str().is_empty() || pod.uid.as_str().is_empty() {
            return None;
        }
        match self.facts.pod(&row.key.cluster, &pod.namespace, &pod.name) {
            Lookup::Gone(version) => Some((version, true)),
            Lookup::Known(fact, version) if fact.uid != pod.uid.as_str() => {
                let is_there = held.iter().any(|other| other.pod.uid.as_str() == fact.uid);
                (!node.name.is_said(&fact.node) || is_there).then_some((version, false))
            }
            // It had an address, so it is not on its host's network: it has ended.
            Lookup::Known(fact, version) => fact.no_address.then_some((version, false)),
            Lookup::NoSource | Lookup::Missing(_) => None,
        }
    }
}

fn is_ours(ledger: &Ledger, name: &str) -> bool {
    let name = NodeName::new(name).ok();
    name.is_some_and(|name| ledger.node_named(&name).is_some())
}

fn pod_gone(kubelet: &Kubelet, has_ended: bool, node: &NodeName) -> Option<(Proof, String)> {
    let ends_pods = matches!(kubelet, Kubelet::There { is_ready: true, .. });
    let reason =
        || format!("the pod had terminated when Kubernetes deleted it, and node {node} is Ready");
    (has_ended && ends_pods).then(|| (Proof::PodGone, reason()))
}

fn is_other(boot: &str, row: &Allocation) -> bool {
    !boot.is_empty() && !row.boot.as_str().is_empty() && *boot != *row.boot.as_str()
}

#[cfg(test)]
mod tests;
