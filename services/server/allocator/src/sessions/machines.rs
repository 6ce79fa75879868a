//! Detects when two machines use the same node name, and keeps the latest such event for
//! `berthctl check` to report.

use super::Sessions;
use super::boots::Call;
use crate::machine::{Machine, Relation, Sighting};
use berth_domain::id::{BootId, MachineId, NodeId, SessionEpoch};
use berth_domain::row::{Allocation, Node};
use berthd_replica::failure::Failure;

/// How long `berthctl check` reports a second machine that was rejected for using a node's name.
/// The time is short, because the machine has done no harm. If it is still there, its runtime will
/// soon call again and renew the report.
const REFUSED_SHOWN_MS: u64 = 60_000;
/// How long `berthctl check` reports a boot that made a new call after Berth had considered it
/// ended. The pods of that boot may have lost their addresses, so the report must last long enough
/// to trigger an alert.
const RETURNED_SHOWN_MS: u64 = 900_000;

#[derive(Debug)]
pub(super) struct Namesake {
    message: String,
    until_ms: u64,
}

impl Sessions {
    /// Rejects a call from a new boot if another machine has addresses under the same node name.
    /// `holders` are the boot and machine IDs of the node's allocations and waiting ADDs.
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
             and register the node again. On Kubernetes, you can instead run `kubectl delete node {name}`, delete its pods, and \
             restart the new machine's kubelet. After a reimage at the old IP address, just wait until the kubelet has been Ready for a minute"
        );
        self.report_namesake(node.id, why.clone(), REFUSED_SHOWN_MS);
        Err(Failure::AnotherMachine { why })
    }

    /// A recovery ends all sessions, and the leader then waits for their agents to come back. The
    /// first call of this method starts a timer for the given session. It returns true once the
    /// agent has been absent for a whole session lifetime.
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

    /// Restarts the timer of [`Self::await_agent`], because the agent has shown a sign of life.
    pub fn restart_agent_wait(&self, session: SessionEpoch) {
        self.state().awaited_since_ms.remove(&session);
    }

    /// Records the boot ID of a call that may come from the node's own machine. Logs a warning if
    /// the call shows that two machines use the same node name. `rows` are the node's allocations
    /// at the ledger time `ledger_ms`.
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
        let Some(other) = state.boots.record_call(node.id, call, now_ms) else {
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

    /// Records an accepted ADD. Returns true if it is the first ADD from this boot that this leader
    /// has seen.
    pub(crate) fn record_add(&self, node: NodeId, boot: &BootId) -> bool {
        self.state()
            .boots
            .record_add(node, boot, self.clock.now_ms())
    }

    /// Detects a call that arrived late, after the node had rebooted. If the call was made before
    /// the first ADD of a newer boot, returns the ID of that boot.
    pub(crate) fn overtaken_by(&self, node: NodeId, call: Call<'_>) -> Option<BootId> {
        self.state()
            .boots
            .overtaken_by(node, call, self.clock.now_ms())
    }

    /// Returns the time since this leader last received a call from the node's runtime in this
    /// boot.
    pub(crate) fn boot_heard_ms_ago(&self, node: NodeId, boot: &BootId) -> Option<u64> {
        let heard_ms = self.state().boots.last_heard_ms(node, boot)?;
        Some(self.clock.now_ms().saturating_sub(heard_ms))
    }

    /// Returns the message for `berthctl check` if a second machine has recently used the node's
    /// name.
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
