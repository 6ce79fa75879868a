//! Lets a re-imaged machine take over its old node name. Such a machine has a new identity and no
//! stored state, so it looks like an unrelated machine with the same name. Berth therefore needs
//! proof that the old machine is gone:
//!
//! 1. Kubernetes reports the new machine under a different Node object, so the old Node must have
//!    been deleted.
//! 2. The old agent's session has expired. This only happens after a leader has waited for the
//!    session's full lifetime. By then the old agent has blocked the static addresses that depend
//!    on its session.
//! 3. The pods that have addresses on the node are deleted.
//!
//! A re-imaged machine may also keep its Node object, and with it its pods. Instead of conditions 1
//! and 3, it must then have the old machine's IP address. Its start is treated as a reboot.
//!
//! [`berthd_allocator::holder`] applies the same rule to a machine without an agent.

use super::{KnownNode, Opening, Registration, advice, name_conflict_error};
use berth_domain::Ledger;
use berth_domain::command::{Command, SetNodeUid};
use berth_domain::id::{BootId, NodeId, NodeName, NodeUid};
use berth_domain::row::{Allocation, Node, UNKNOWN_NODES};
use berthd_allocator::hand_over::has_leases;
use berthd_allocator::holder::{Judge, has_left};
use berthd_allocator::sessions::{Contested, Former};
use berthd_facts::NodeRegistrationDetails;
use berthd_replica::failure::Failure;
use std::sync::Arc;

/// What the ledger still records about the machine that a node had before it was re-imaged.
struct OldMachineState {
    is_silent: bool,
    /// True if the ledger may not know all pods on the old machine, because of a restore.
    is_recovering: bool,
    allocations: Vec<Arc<Allocation>>,
}

/// Returns true if a cluster restored from a backup is still waiting for a report from the node's
/// old machine.
///
/// The recovery must also be waiting for nodes that the ledger does not know. That second wait
/// keeps the recovery open until the new machine has registered.
fn is_awaited(ledger: &Ledger, node: NodeId) -> bool {
    let recovery = ledger.recovery().filter(|row| !row.kind.is_in_place());
    recovery.is_some_and(|row| row.waiting.contains(&node) && row.waiting.contains(&UNKNOWN_NODES))
}

/// Returns the UID of the Kubernetes Node, if that Node shows the given boot ID.
fn uid_of(place: Option<NodeRegistrationDetails>, boot: &BootId) -> Option<NodeUid> {
    place.filter(|place| place.boot.as_ref() == Some(boot))?.uid
}

/// Returns the command that records the UID of a node's Kubernetes Node object. Called when the
/// node renews its session.
///
/// Returns `None` if the ledger already has this UID. Also returns `None` if an administrator
/// registered the node, because the UID is not needed then.
pub(crate) fn uid_change(
    ledger: &Ledger,
    node: &NodeName,
    boot: &BootId,
    place: Option<NodeRegistrationDetails>,
) -> Option<Command> {
    let uid = uid_of(place, boot)?;
    let node = ledger.node_named(node)?;
    let is_new = node.joined && node.uid.as_ref() != Some(&uid);
    is_new.then_some(Command::SetNodeUid(SetNodeUid { node: node.id, uid }))
}

impl Registration {
    /// Returns true if the node's machine has come back with an empty disk, but with the same
    /// Kubernetes Node object. The machine ID does not matter. Returns an error if the disk seems
    /// to have been wiped but that is not proven yet.
    pub(super) fn is_wiped(&self, known: &KnownNode, opening: &Opening) -> Result<bool, Failure> {
        let node = &known.node;
        let (Some(last), Some(uid), Some(old)) = (&known.last, &node.uid, &node.endpoint) else {
            return Ok(false);
        };
        if last.boot == opening.boot || opening.former != Former::None || opening.is_ahead {
            self.sessions.restart_agent_wait(last.epoch);
            return Ok(false);
        }
        let reported_uid = uid_of(
            self.reads.facts().node_registration_details(&node.name),
            &opening.boot,
        );
        if !node.joined
            || reported_uid
                .as_ref()
                .is_some_and(|reported| reported != uid)
        {
            return Ok(false);
        }
        if let Some((last, Contested::ForEver)) = self.contested(known, opening) {
            return Err(name_conflict_error(node, last, Contested::ForEver));
        }
        let may_live = known.is_open
            || self.sessions.is_locked_out(node.id)
            || known.is_restored && !self.sessions.await_agent(last.epoch, known.has_leases);
        let addresses = self.reads.facts().node_addresses(&node.name);
        let obstacle = if reported_uid.is_none() {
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

    /// Returns true if Kubernetes reports the calling machine under a different Node object than
    /// the one recorded for this node.
    pub(super) fn has_new_node(&self, node: &Node, opening: &Opening) -> bool {
        let now = uid_of(
            self.reads.facts().node_registration_details(&node.name),
            &opening.boot,
        );
        let uids = node.uid.as_ref().zip(now.as_ref());
        node.joined && uids.is_some_and(|(before, now)| before != now)
    }

    /// Returns true if the calling machine may replace the node's old machine, because the
    /// Kubernetes Node was re-created and the old machine is gone. Returns an error while the old
    /// machine is not yet proven to be gone.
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
        let remains = self.reads.read(move |ledger| OldMachineState {
            is_silent: ledger.open_session(id).is_none()
                && !(may_have_lease && ledger.session(id).is_none() && has_leases(ledger, id))
                && !Judge::new(ledger, &facts, &sessions).may_have_live_pods(ledger, &node_row),
            is_recovering: ledger.is_recovering() && !(has_waited && is_awaited(ledger, id))
                || ledger.strays().any(|row| row.node == id),
            allocations: ledger.node_allocations(id).cloned().collect(),
        });
        match remains
            .await?
            .obstacle(|row| has_left(self.reads.facts(), row))
        {
            None => Ok(true),
            Some(until) => Err(Failure::AnotherMachine {
                why: format!(
                    "Node {} was deleted and re-created; this machine can take over the old machine's name once {until}",
                    node.name
                ),
            }),
        }
    }
}

impl OldMachineState {
    /// Describes what must happen before the new machine can take over the node's name. Returns
    /// `None` if the old machine is proven to be gone.
    fn obstacle(&self, has_left: impl Fn(&Allocation) -> bool) -> Option<String> {
        if self.is_recovering {
            return Some("the recovery has finished; see `berthctl recover status`".into());
        }
        if !self.is_silent {
            return Some("the session of the old machine's agent has expired, and that machine is off; if it still runs, shut it down".into());
        }
        let row = self.allocations.iter().find(|row| !has_left(row))?;
        let namespace = &row.pod.namespace;
        let name = &row.pod.name;
        Some(if row.pod.uid.as_str().is_empty() {
            format!(
                "the old machine's container {}, which is not a Kubernetes pod, has released its address; see `berthctl allocation release --help`",
                row.key.container
            )
        } else {
            format!(
                "the old machine's pods are deleted; run `kubectl delete pod --namespace {namespace} {name}`"
            )
        })
    }
}
