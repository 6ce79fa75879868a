//! Lets a re-imaged machine take its old name. It has another identity and remembers nothing, just like a rival, so it needs proof
//! that the old machine is gone:
//!
//! 1. Kubernetes hears the new machine under another Node object than the old one had. So somebody has deleted that one.
//! 2. The old agent's session has ended, which takes its full time under a leader. Its fenced addresses are silent by then.
//! 3. The pods that have addresses there are deleted.
//!
//! A machine that keeps its Node keeps its pods too. Its old address stands in for both deletions, and its start counts as a reboot.

use super::{Known, Opening, Registration, advice, contest};
use berth_domain::Ledger;
use berth_domain::command::{Command, SetNodeUid};
use berth_domain::id::{BootId, NodeId, NodeName, NodeUid};
use berth_domain::row::{Allocation, Node, UNKNOWN_NODES};
use berth_domain::version::OVERLAY;
use berthd_allocator::hand_over::has_leases;
use berthd_allocator::holder::Judge;
use berthd_allocator::sessions::{Contested, Former};
use berthd_facts::{Lookup, NodePlace};
use berthd_replica::failure::Failure;
use std::sync::Arc;

/// What is left of the old machine.
struct Remains {
    is_silent: bool,
    /// After a restore, the ledger does not know all that runs there.
    is_recovering: bool,
    allocations: Vec<Arc<Allocation>>,
}

/// Whether a new cluster has not heard the old machine. The unknown nodes keep its recovery open until the new one has registered.
fn is_awaited(ledger: &Ledger, node: NodeId) -> bool {
    let recovery = ledger.recovery().filter(|row| !row.kind.is_in_place());
    recovery.is_some_and(|row| row.waiting.contains(&node) && row.waiting.contains(&UNKNOWN_NODES))
}

/// The uid of the Node, if Kubernetes hears this boot under it.
fn uid_of(place: Option<NodePlace>, boot: &BootId) -> Option<NodeUid> {
    place.filter(|place| place.boot.as_ref() == Some(boot))?.uid
}

/// The command that records the Node of a machine that renews; none if the ledger has it, or has no use for it.
pub(crate) fn uid_change(
    ledger: &Ledger,
    node: &NodeName,
    boot: &BootId,
    place: Option<NodePlace>,
) -> Option<Command> {
    let uid = uid_of(place, boot).filter(|_| ledger.version() >= OVERLAY)?;
    let node = ledger.node_named(node)?;
    let is_new = node.joined && node.uid.as_ref() != Some(&uid);
    is_new.then_some(Command::SetNodeUid(SetNodeUid { node: node.id, uid }))
}

impl Registration {
    /// Whether the node's machine is back under its old Node with an empty disk, whatever its machine id is. Refused while a part of the
    /// proof is missing.
    pub(super) fn is_wiped(&self, known: &Known, opening: &Opening) -> Result<bool, Failure> {
        let node = &known.node;
        let (Some(last), Some(uid), Some(old)) = (&known.last, &node.uid, &node.endpoint) else {
            return Ok(false);
        };
        if last.boot == opening.boot || opening.former != Former::None || opening.is_ahead {
            self.sessions.hear_agent(last.epoch);
            return Ok(false);
        }
        let heard_uid = uid_of(self.reads.facts().place(&node.name), &opening.boot);
        if !node.joined || heard_uid.as_ref().is_some_and(|heard| heard != uid) {
            return Ok(false);
        }
        if let Some((last, Contested::ForEver)) = self.contested(known, opening) {
            return Err(contest(node, last, Contested::ForEver));
        }
        let may_live = known.is_open
            || self.sessions.is_locked_out(node.id)
            || known.is_restored && !self.sessions.await_agent(last.epoch, known.has_leases);
        let addresses = self.reads.facts().node_addresses(&node.name);
        let obstacle = if heard_uid.is_none() {
            "berth-operator does not report its Node with this machine's boot ID; if this lasts, check the operator and this kubelet".into()
        } else if !old.addresses.iter().any(|old| addresses.contains(old)) {
            format!("its Node lacks the old machine's address. {}", advice(node))
        } else if may_live {
            "the old machine's session has not expired yet; after a reimage just wait, otherwise give this machine its own node name".into()
        } else {
            return Ok(true);
        };
        let name = &node.name;
        let why = format!("this machine has none of the state of node {name}, and {obstacle}");
        Err(Failure::AnotherMachine { why })
    }

    /// Whether Kubernetes hears this machine under another Node object than the node had.
    pub(super) fn has_new_node(&self, node: &Node, opening: &Opening) -> bool {
        let now = uid_of(self.reads.facts().place(&node.name), &opening.boot);
        let uids = node.uid.as_ref().zip(now.as_ref());
        node.joined && uids.is_some_and(|(before, now)| before != now)
    }

    /// Whether the machine that asks, which is not the node's, may take its place. Refused while a part of the proof is still to come.
    pub(super) async fn is_reimaged(
        &self,
        node: &Node,
        opening: &Opening,
    ) -> Result<bool, Failure> {
        if !self.has_new_node(node, opening) {
            return Ok(false);
        }
        let id = node.id;
        let has_waited = self.sessions.served_ms() >= Some(self.sessions.times().ttl_ms);
        let long_lease_ms = self.sessions.times().with_long_lease().life_ms();
        let may_have_lease = self.sessions.served_ms() < Some(long_lease_ms);
        let facts = self.reads.facts().clone();
        let sessions = self.sessions.clone();
        let node_row = node.clone();
        let remains = self.reads.read(move |ledger| Remains {
            is_silent: ledger.open_session(id).is_none()
                && !(may_have_lease && ledger.session(id).is_none() && has_leases(ledger, id))
                && !Judge::new(ledger, &facts, &sessions).may_have_live_pods(ledger, &node_row),
            is_recovering: ledger.is_recovering() && !(has_waited && is_awaited(ledger, id))
                || ledger.strays().any(|row| row.node == id),
            allocations: ledger.node_allocations(id).cloned().collect(),
        });
        match remains.await?.obstacle(|row| self.has_left(row)) {
            None => Ok(true),
            Some(until) => Err(Failure::AnotherMachine {
                why: format!(
                    "Node {} was deleted and re-created; this machine can take over the old machine's name once {until}",
                    node.name
                ),
            }),
        }
    }

    /// A drain leaves the pods of DaemonSets, and Kubernetes hands them to a Node that is back within a minute. They would never
    /// be deleted, so those with dynamic addresses are not waited for.
    fn has_left(&self, row: &Allocation) -> bool {
        let fact = self
            .reads
            .pod_facts(&row.key.cluster, &row.pod.namespace, &row.pod.name);
        let is_daemon =
            matches!(fact, Lookup::Known(fact, _) if fact.owner.starts_with("DaemonSet/"));
        self.reads.pod_deleted_at(row).is_some() || is_daemon && row.claim.is_none()
    }
}

impl Remains {
    /// What has to happen first; none = the old machine is gone.
    fn obstacle(&self, has_left: impl Fn(&Allocation) -> bool) -> Option<String> {
        if self.is_recovering {
            return Some("the recovery has finished; see `berthctl recover status`".into());
        }
        if !self.is_silent {
            return Some("the session of the old machine's agent has expired, and that machine is off; if it still runs, shut it down".into());
        }
        let row = self.allocations.iter().find(|row| !has_left(row))?;
        let (namespace, name) = (&row.pod.namespace, &row.pod.name);
        Some(match row.pod.uid.as_str().is_empty() {
            true => format!(
                "the old machine's container {}, which is not a Kubernetes pod, has released its address; see `berthctl allocation release --help`",
                row.key.container
            ),
            false => {
                format!(
                    "the old machine's pods are deleted; run `kubectl delete pod --namespace {namespace} {name}`"
                )
            }
        })
    }
}
