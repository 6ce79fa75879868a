//! Lets a node keep its name when its machine ID changes. In a `kind` cluster, this happens every
//! time a node starts.
//!
//! The machine must still have the node's Kubernetes Node object, certificate and state directory.
//! A clone of the machine would have all three as well, so the old agent's session must also have
//! expired.

use super::{KnownNode, Opening, Registration, identity_mismatch_error, name_conflict_error};
use berth_domain::Ledger;
use berth_domain::command::{Command, SetNodeIdentity};
use berth_domain::id::{MachineId, NodeIdentity};
use berth_domain::outcome::Refusal;
use berth_domain::row::{Node, Session};
use berthd_allocator::machine::{Relation, is_machine_id};
use berthd_allocator::sessions::Contested;
use berthd_replica::failure::Failure;
use std::sync::Arc;

impl Opening {
    /// Returns true if the node is outside any pool, and both its identity and the caller's are
    /// machine IDs rather than cloud instance IDs. The caller may also identify itself by the
    /// node's name.
    fn has_only_machine_ids(&self, node: &Node) -> bool {
        let mut reported_ids = self.identity.iter().chain(&self.machine);
        node.pool.is_none()
            && is_machine_id(node.identity.as_str())
            && reported_ids
                .all(|id| is_machine_id(id.as_str()) || node.name.matches_lenient(id.as_str()))
    }

    /// Returns true if the caller remembers any of the node's earlier boots. It need not be the
    /// latest, because a crash may have lost the record of that one.
    fn remembers_a_boot(&self, last: &Session) -> bool {
        let mut boots = last.ended_boots.iter().chain([&last.boot]);
        boots.any(|boot| self.former.of(boot).is_some())
    }

    /// Returns true if the caller used to be this node, and kept running while another machine took
    /// over the node's name.
    ///
    /// This check is for nodes that are containers on the same host. They share a boot ID, so the
    /// usual check of boot IDs cannot tell them apart.
    fn was_replaced_by(&self, last: &Session, is_open: bool) -> bool {
        let shares_a_kernel = is_open && last.boot == self.boot;
        shares_a_kernel && self.was_accepted() && !self.is_ahead
    }

    /// Returns true if the agent remembers that the node was once registered with the caller's
    /// current machine ID.
    fn was_accepted(&self) -> bool {
        let remembered = self.saved_registration.as_ref();
        remembered.is_some_and(|row| Some(&row.identity) == self.machine.as_ref())
    }
}

impl Registration {
    /// Refuses a caller based on its boot ID, whatever its machine ID is. This happens if the node
    /// has since moved on to a later boot ID, or if the caller's boot ID was refused before.
    ///
    /// A caller with an outdated boot ID must be a machine that was replaced while it kept running.
    pub(super) fn check_boot(
        &self,
        known: &KnownNode,
        opening: &Opening,
        relation: Relation,
    ) -> Result<(), Failure> {
        let Some(last) = &known.last else {
            return Ok(());
        };
        let failure = match relation {
            Relation::Superseded => replaced_error(&known.node),
            Relation::Namesake if !self.has_new_node(&known.node, opening) => {
                name_conflict_error(&known.node, last, Contested::ForEver)
            }
            _ => return Ok(()),
        };
        self.sessions.refuse(&last.boot, &opening.claimant());
        Err(failure)
    }

    /// Checks that a node's first agent runs on the machine where the node's existing allocations
    /// were made.
    ///
    /// Opening a session releases all allocations that have a different boot ID. An agent on the
    /// wrong machine would therefore release the addresses of running pods.
    pub(super) async fn check_first_agent(
        &self,
        node: &Node,
        opening: &Opening,
    ) -> Result<(), Failure> {
        let machine = opening
            .machine
            .as_ref()
            .filter(|id| is_machine_id(id.as_str()));
        let Some(machine) = machine.and_then(|id| MachineId::new(id.as_str()).ok()) else {
            return Ok(());
        };
        let id = node.id;
        let read = move |ledger: &Ledger| Vec::from_iter(ledger.node_allocations(id).cloned());
        let rows = self.reads.read(read).await?;
        let holders = rows.iter().map(|row| (&row.boot, &row.machine));
        self.sessions
            .check_machine(node, &opening.boot, Some(&machine), holders)
    }

    /// Handles a caller whose machine ID differs from the node's identity. Stores the new ID if the
    /// caller is proven to be the same node, and refuses it otherwise. The API has already checked
    /// the caller's certificate.
    pub(super) async fn with_new_machine_id(
        &self,
        known: KnownNode,
        opening: &Opening,
        is_wiped: bool,
    ) -> Result<KnownNode, Failure> {
        let node = Arc::clone(&known.node);
        let Some(last) = &known.last else {
            return Err(identity_mismatch_error(&node));
        };
        let refuse = |failure| {
            if last.boot != opening.boot {
                self.sessions.refuse(&last.boot, &opening.claimant());
            }
            Err(failure)
        };
        if opening.was_replaced_by(last, known.is_open) {
            return refuse(replaced_error(&node));
        }
        let id = node.id;
        let machine = opening.machine.clone();
        let read = self.reads.read(move |ledger: &Ledger| {
            machine.filter(|machine| ledger.node_identified(machine).is_none())
        });
        let free = read.await?;
        // No further proof is needed in two cases. Either the machine was re-imaged, or its new ID
        // had already been accepted and a restore from backup lost that change.
        let is_proven = is_wiped || known.is_restored && opening.was_accepted();
        let can_prove =
            !known.is_restored && opening.remembers_a_boot(last) && self.may_have_a_node(&node);
        if !opening.has_only_machine_ids(&node) || !(is_proven || can_prove) {
            return refuse(identity_mismatch_error(&node));
        }
        // The caller has the same boot ID as the original machine, and no machine ID of its own.
        // Refuse it, because nothing would then keep both machines from acting as this node.
        if free.is_none() && last.boot == opening.boot {
            return Err(identity_mismatch_error(&node));
        }
        if !is_proven {
            self.check_proof(&known, opening)?;
        }
        let identity = free.or_else(|| NodeIdentity::new(node.name.as_str()).ok());
        let command = Command::SetNodeIdentity(SetNodeIdentity {
            node: id,
            identity: identity.ok_or_else(|| identity_mismatch_error(&node))?,
        });
        let why = "the node has a new machine ID, but the same Node and its old state or address, and its former agent is silent";
        self.propose(opening, command, why).await?;
        tracing::info!(node = %node.name, "accepted a node's new machine ID");
        self.find_node(opening)
            .await?
            .ok_or_else(|| identity_mismatch_error(&node))
    }

    /// Returns true if the node probably has a Kubernetes Node object. This is assumed for every
    /// automatically registered node, because after a restart of the whole cluster the operator may
    /// not have reported the Node yet.
    fn may_have_a_node(&self, node: &Node) -> bool {
        node.joined
            || self
                .reads
                .facts()
                .node_registration_details(&node.name.to_lowercase())
                .is_some()
    }

    /// Returns an error until the old agent's session has expired and the Kubernetes Node shows the
    /// caller's boot ID. A Node that was deleted and re-created is handled by [`Self::is_reimaged`]
    /// instead.
    fn check_proof(&self, known: &KnownNode, opening: &Opening) -> Result<(), Failure> {
        let node = &known.node;
        let name = &node.name;
        if let Some((last, Contested::ForEver)) = self.contested(known, opening) {
            return Err(name_conflict_error(node, last, Contested::ForEver));
        }
        let place = self
            .reads
            .facts()
            .node_registration_details(&name.to_lowercase());
        let until = if self.sessions.is_locked_out(node.id) {
            format!(
                "you run `berthctl node remove {name} --confirmed-dead`: the node's last certificate is not valid, so Berth cannot tell \
                 whether its former agent still runs"
            )
        } else if known.is_open {
            let times = self.sessions.times();
            format!(
                "the agent with the old ID has been silent for {} s. After a restart, just wait; if this machine is a clone, give it its \
                 own node name",
                (times.ttl_ms + times.drift_ms).div_ceil(1_000)
            )
        } else if place.is_none_or(|place| place.boot.as_ref() != Some(&opening.boot)) {
            "berth-operator reports its Node with this machine's boot ID; check the operator and this node's kubelet".to_owned()
        } else {
            return Ok(());
        };
        let why = format!("node {name} has a new machine ID, which is accepted once {until}");
        Err(Failure::AnotherMachine { why })
    }
}

/// Returns the error for a caller whose node name has been taken over by another machine. The agent
/// recognises this error by the field name `boot_id`, and concludes that its pods have lost their
/// addresses.
fn replaced_error(node: &Node) -> Failure {
    Failure::Refused(Refusal::Invalid {
        field: "boot_id",
        reason: format!(
            "another machine became node {} while this one was silent, so the pods here have lost their addresses; shut this machine \
             down, or give it its own node name and reboot it",
            node.name
        ),
    })
}
