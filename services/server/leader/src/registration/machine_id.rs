//! Lets a node keep its name when its machine id changes, as a node of kind's does at every start. The machine must have the node's
//! Node, certificate and state folder. A cloned disk has all three too, so the old agent's session must have expired.

use super::{Known, Opening, Registration, contest, not_it};
use berth_domain::Ledger;
use berth_domain::command::{Command, SetNodeIdentity};
use berth_domain::id::{MachineId, NodeIdentity};
use berth_domain::outcome::Refusal;
use berth_domain::row::{Node, Session};
use berth_domain::version::LIFE_CYCLE;
use berthd_allocator::machine::{Relation, is_machine_id};
use berthd_allocator::sessions::Contested;
use berthd_replica::failure::Failure;
use std::sync::Arc;

impl Opening {
    /// Whether the node and the machine differ in no instance id.
    fn has_only_machine_ids(&self, node: &Node) -> bool {
        let mut said = self.identity.iter().chain(&self.machine);
        node.pool.is_none()
            && is_machine_id(node.identity.as_str())
            && said.all(|id| is_machine_id(id.as_str()) || node.name.is_said(id.as_str()))
    }

    /// Any of the node's boots will do, because a crash may have lost the note of the last one.
    fn remembers_a_boot(&self, last: &Session) -> bool {
        let mut boots = last.ended_boots.iter().chain([&last.boot]);
        boots.any(|boot| self.former.of(boot).is_some())
    }

    /// Whether this machine was the node, and has run on while another on its host took its place. Such containers have one boot id.
    fn was_replaced_by(&self, last: &Session, is_open: bool) -> bool {
        let shares_a_kernel = is_open && last.boot == self.boot;
        shares_a_kernel && self.was_accepted() && !self.is_ahead
    }

    /// Whether servers have registered the node with this machine id before.
    fn was_accepted(&self) -> bool {
        let remembered = self.remembered.as_ref();
        remembered.is_some_and(|row| Some(&row.identity) == self.machine.as_ref())
    }
}

impl Registration {
    /// A boot that has ended and still asks was replaced, and a refused one stays refused, whatever the two machines' ids are.
    pub(super) fn check_boot(
        &self,
        known: &Known,
        opening: &Opening,
        relation: Relation,
    ) -> Result<(), Failure> {
        let Some(last) = &known.last else {
            return Ok(());
        };
        let failure = match relation {
            Relation::Superseded => replaced(&known.node),
            Relation::Namesake if !self.has_new_node(&known.node, opening) => {
                contest(&known.node, last, Contested::ForEver)
            }
            _ => return Ok(()),
        };
        self.sessions.refuse(&last.boot, &opening.claimant());
        Err(failure)
    }

    /// A session ends all binds of other boots, so a node's first agent must be on the machine whose shim has made them.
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

    /// Gives the node the machine's id, which is not its own, or refuses the machine. The API has checked the certificate.
    pub(super) async fn with_new_machine_id(
        &self,
        known: Known,
        opening: &Opening,
        is_wiped: bool,
    ) -> Result<Known, Failure> {
        let node = Arc::clone(&known.node);
        let Some(last) = &known.last else {
            return Err(not_it(&node));
        };
        let refuse = |failure| {
            if last.boot != opening.boot {
                self.sessions.refuse(&last.boot, &opening.claimant());
            }
            Err(failure)
        };
        if opening.was_replaced_by(last, known.is_open) {
            return refuse(replaced(&node));
        }
        let id = node.id;
        let machine = opening.machine.clone();
        let read = self.reads.read(move |ledger: &Ledger| {
            let free = machine.filter(|machine| ledger.node_identified(machine).is_none());
            (free, ledger.version())
        });
        let (free, version) = read.await?;
        // The history that a restore has lost had seen the proof.
        let is_proven = is_wiped || known.is_restored && opening.was_accepted();
        let can_prove =
            !known.is_restored && opening.remembers_a_boot(last) && self.may_have_a_node(&node);
        if !opening.has_only_machine_ids(&node) || !(is_proven || can_prove) {
            return refuse(not_it(&node));
        }
        // Under one boot id, only a machine id of its own would keep the original out.
        if free.is_none() && last.boot == opening.boot {
            return Err(not_it(&node));
        }
        if !is_proven {
            self.check_proof(&known, opening)?;
        }
        if version < LIFE_CYCLE {
            let until = "the cluster version has risen; see `berthctl version show`";
            return Err(waits(&node, until));
        }
        let identity = free.or_else(|| NodeIdentity::new(node.name.as_str()).ok());
        let command = Command::SetNodeIdentity(SetNodeIdentity {
            node: id,
            identity: identity.ok_or_else(|| not_it(&node))?,
        });
        let why = "the node has a new machine ID, but the same Node and its old state or address, and its former agent is silent";
        self.propose(opening, command, why).await?;
        tracing::info!(node = %node.name, "accepted a node's new machine ID");
        self.find_node(opening).await?.ok_or_else(|| not_it(&node))
    }

    /// After a restart of the whole cluster, the operator may not have reported the Node yet.
    fn may_have_a_node(&self, node: &Node) -> bool {
        node.joined || self.reads.facts().place(&node.name.small()).is_some()
    }

    /// Refused while a part of the proof is still to come. A Node that was re-created is for [`Self::is_reimaged`].
    fn check_proof(&self, known: &Known, opening: &Opening) -> Result<(), Failure> {
        let node = &known.node;
        let name = &node.name;
        if let Some((last, Contested::ForEver)) = self.contested(known, opening) {
            return Err(contest(node, last, Contested::ForEver));
        }
        let place = self.reads.facts().place(&name.small());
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
        Err(waits(node, &until))
    }
}

fn waits(node: &Node, until: &str) -> Failure {
    let why = format!(
        "node {} has a new machine ID, which is accepted once {until}",
        node.name
    );
    Failure::AnotherMachine { why }
}

/// The field tells the agent that its pods' addresses are no longer theirs.
fn replaced(node: &Node) -> Failure {
    Failure::Refused(Refusal::Invalid {
        field: "boot_id",
        reason: format!(
            "another machine became node {} while this one was silent, so the pods here have lost their addresses; shut this machine \
             down, or give it its own node name and reboot it",
            node.name
        ),
    })
}
