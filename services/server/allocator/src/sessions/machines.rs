//! Tells a node's machine from its namesakes, and keeps the last sign of one for the findings.

use super::Sessions;
use super::boots::Call;
use crate::machine::{Machine, Relation, Sighting};
use berth_domain::id::{BootId, MachineId, NodeId, SessionEpoch};
use berth_domain::row::{Allocation, Node};
use berthd_replica::failure::Failure;

/// A machine that was refused has done no harm, and its runtime soon asks again.
const REFUSED_SHOWN_MS: u64 = 60_000;
/// A boot that was taken for over may have lost addresses, so its alert must have time to fire.
const RETURNED_SHOWN_MS: u64 = 900_000;

#[derive(Debug)]
pub(super) struct Namesake {
    message: String,
    until_ms: u64,
}

impl Sessions {
    /// Refuses a new boot while another machine has addresses under the node's name. `holders` are the boots that have or await some.
    pub fn check_machine<'a>(
        &self,
        node: &Node,
        boot: &BootId,
        machine: Option<&MachineId>,
        holders: impl Iterator<Item = (&'a BootId, &'a Option<MachineId>)>,
    ) -> Result<(), Failure> {
        let seen = Sighting {
            machine: machine.map_or("", MachineId::as_str),
            boot: boot.as_str(),
        };
        let mut others = Vec::new();
        for (boot, machine) in holders {
            let holder = Sighting {
                machine: machine.as_ref().map_or("", MachineId::as_str),
                boot: boot.as_str(),
            };
            match Machine::seen_once(holder).compare(seen) {
                Relation::OtherMachine => others.push(holder.machine),
                relation if relation.is_same_boot() => return Ok(()),
                _ => {}
            }
        }
        let Some(other) = others.into_iter().min() else {
            return Ok(());
        };
        let machine = seen.machine;
        let name = &node.name;
        let why = format!(
            "node {name}: two machines use this name. Machine {machine} is refused while the pods of machine {other} have addresses; \
             give it its own node name. If the other machine is permanently gone, run `berthctl node remove {name} --confirmed-dead`, \
             and register the node again. On Kubernetes, a node that never had an agent is freed once the new kubelet has been Ready for a minute"
        );
        self.report_namesake(node.id, why.clone(), REFUSED_SHOWN_MS);
        Err(Failure::AnotherMachine { why })
    }

    /// Waits for the agent of a session that a recovery has ended. Returns whether it has been silent for a whole session since the first call.
    pub fn await_agent(&self, session: SessionEpoch, has_leases: bool) -> bool {
        let now_ms = self.served_ms().unwrap_or(0);
        let wait_ms = if has_leases {
            self.times.with_long_lease().life_ms()
        } else {
            self.times.ttl_ms
        };
        let awaited = &mut self.state().awaited_since_ms;
        now_ms >= *awaited.entry(session).or_insert(now_ms) + wait_ms
    }

    /// Starts the time of [`Self::await_agent`] anew.
    pub fn hear_agent(&self, session: SessionEpoch) {
        self.state().awaited_since_ms.remove(&session);
    }

    /// Records a call that may be of the node's machine. `rows` are the node's, as of `ledger_ms`.
    pub(crate) fn record_boot<'a>(
        &self,
        node: &Node,
        call: Call<'_>,
        rows: impl Iterator<Item = &'a Allocation>,
        ledger_ms: u64,
    ) {
        let now_ms = self.clock.now_ms();
        let mut state = self.state();
        state.boots.load(node.id, rows, ledger_ms, now_ms);
        let Some(other) = state.boots.hear(node.id, call, now_ms) else {
            return;
        };
        drop(state);
        let message = format!(
            "node {0}: two machines use this name, with boot IDs {1} and {other}. Berth may have taken one for a reboot, and freed the \
             addresses of running pods. Give each machine its own node name and /etc/machine-id, and re-create the pods that \
             `berthctl allocation list --node {0}` lacks",
            node.name, call.boot
        );
        tracing::warn!("{message}");
        self.report_namesake(node.id, message, RETURNED_SHOWN_MS);
    }

    /// Records an ADD that was accepted. Returns whether it is its boot's first under this leader.
    pub(crate) fn record_add(&self, node: NodeId, boot: &BootId) -> bool {
        self.state()
            .boots
            .record_add(node, boot, self.clock.now_ms())
    }

    /// The newer boot whose ADD has overtaken this call.
    pub(crate) fn overtaken_by(&self, node: NodeId, call: Call<'_>) -> Option<BootId> {
        self.state()
            .boots
            .overtaken_by(node, call, self.clock.now_ms())
    }

    /// How long ago this leader heard the node's runtime in this boot.
    pub(crate) fn boot_heard_ms_ago(&self, node: NodeId, boot: &BootId) -> Option<u64> {
        let heard_ms = self.state().boots.last_heard_ms(node, boot)?;
        Some(self.clock.now_ms().saturating_sub(heard_ms))
    }

    /// The finding's text, if a second machine has lately used the node's name.
    pub fn namesake(&self, node: NodeId) -> Option<String> {
        let state = self.state();
        let namesake = state.namesakes.get(&node)?;
        (self.clock.now_ms() < namesake.until_ms).then(|| namesake.message.clone())
    }

    fn report_namesake(&self, node: NodeId, message: String, for_ms: u64) {
        let until_ms = self.clock.now_ms() + for_ms;
        self.state()
            .namesakes
            .insert(node, Namesake { message, until_ms });
    }
}
