//! Accepts incoming ADDs. It checks which machine and boot they come from, and appends each to the
//! queue of its pod interface.

use super::{
    ANSWER_BEFORE_DEADLINE_MS, COMMIT_BEFORE_DEADLINE_MS, Effect, EniManagerState, LANE_MAX, World,
    lane_full,
};
use crate::eni_manager::work::*;
use crate::machine::{Machine, Relation, Sighting};
use crate::sessions::Call;
use berth_domain::id::{AttachmentKey, BootId, MachineId, NodeName};
use berth_domain::row::Provenance;
use berth_domain::row::Session;
use berthd_replica::failure::Failure;
use berthd_replica::planted::{self, Planted};
use berthd_replica::request::{Allocate, Allocating, Caller};
use berthd_replica::spans;
use std::collections::VecDeque;
use std::sync::Arc;
use tracing::Span;

// === impl EniManagerState ===

impl EniManagerState {
    /// Handles a CNI ADD on this node. The reply is sent later, once the ledger has recorded the
    /// allocation or the ADD has failed.
    pub(crate) fn on_add(
        &mut self,
        request: Arc<Allocate>,
        caller: Caller<Allocating>,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) {
        if let Err(failure) = self.check_request_origin(&request, world, out) {
            return caller.reply.answer(Err(failure));
        }
        let parameters = request.parameters();
        let add = self.new_add(request, parameters, &caller.span, world);
        let callers = vec![caller.reply];
        self.enqueue_add(Box::new(Add { callers, ..add }), world, out);
    }

    /// Rejects an ADD if it comes from another machine that uses this node's name, or from before a
    /// reboot. If this is the first ADD of a new boot, the waiting ADDs of other boots are failed
    /// too.
    pub(super) fn check_request_origin(
        &mut self,
        request: &Allocate,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) -> Result<(), Failure> {
        let boot = &request.boot;
        self.check_agent(boot, world)?;
        self.record_call_boot(boot, request.invoked_at_ms, request.machine.as_ref(), world)?;
        self.check_order(boot, request.invoked_at_ms, world)?;
        if world.sessions.record_add(self.node.id, boot) {
            world.sessions.record_home(&self.node, boot, world.facts);
            if !planted::has(Planted::OldBootsHeard) {
                self.end_other_boots(boot, world, out);
            }
        }
        Ok(())
    }

    /// Records the boot ID of a CNI call. Fails if the call comes from another machine, because
    /// that must never be mistaken for a reboot of this node.
    pub(super) fn record_call_boot(
        &self,
        boot: &BootId,
        uptime_ms: u64,
        machine: Option<&MachineId>,
        world: World<'_>,
    ) -> Result<(), Failure> {
        let sessions = world.sessions;
        let rows = self.allocations.values().map(Arc::as_ref);
        let bound = rows.clone().map(|row| (&row.boot, &row.machine));
        let waiting = self.lanes.values().flatten().filter_map(|work| match work {
            Work::Add(add) => Some((&add.request.boot, &add.request.machine)),
            Work::Del(_) => None,
        });
        sessions.check_machine(&self.node, boot, machine, bound.chain(waiting))?;
        // Do not record a boot that is known to have ended. Calls from such boots still arrive,
        // because an agent delivers the DELs that it queued before rebooting.
        let session = world.view.session(self.node.id);
        if !session.is_some_and(|row| row.has_ended(boot)) {
            let call = Call { boot, uptime_ms };
            sessions.record_boot(&self.node, call, rows, world.ledger_ms());
        }
        Ok(())
    }

    /// Rejects a call from before a reboot, because it could release the addresses of the new
    /// boot's sandboxes.
    pub(super) fn check_order(
        &self,
        boot: &BootId,
        uptime_ms: u64,
        world: World<'_>,
    ) -> Result<(), Failure> {
        let call = Call { boot, uptime_ms };
        match world.sessions.overtaken_by(self.node.id, call) {
            Some(now) if !planted::has(Planted::OldBootsHeard) => {
                Err(rebooted(&self.node.name, &now))
            }
            _ => Ok(()),
        }
    }

    /// Rejects a call whose boot ID differs from the boot ID of the node's running agent. Such a
    /// call must come from another machine with the same node name. It could otherwise release the
    /// addresses of running pods.
    pub(super) fn check_agent(&self, boot: &BootId, world: World<'_>) -> Result<(), Failure> {
        let seen = Sighting {
            machine: "",
            boot: boot.as_str(),
        };
        let is_another = |row: &&Arc<Session>| {
            let relation = Machine::of_node(&self.node, Some(row)).compare(seen);
            let is_agent_alive =
                row.expired.is_none() && world.sessions.is_recently_renewed(row.epoch);
            relation == Relation::Namesake || relation.is_other_boot() && is_agent_alive
        };
        match world.view.session(self.node.id).filter(is_another) {
            None => Ok(()),
            Some(row) => Err(Failure::AnotherMachine {
                why: format!(
                    "another machine is already running as node {} (its agent has boot ID {}, this request has {boot}). Give this machine \
                     its own node name; if it has just rebooted, its pods get addresses once its agent runs",
                    self.node.name, row.boot
                ),
            }),
        }
    }

    /// Builds the state of a new ADD, and records the pod annotations that came with the request.
    /// The list of callers that await the result is left empty.
    pub(super) fn new_add(
        &self,
        request: Arc<Allocate>,
        parameters: [u8; 16],
        span: &Span,
        world: World<'_>,
    ) -> Add {
        if let Some(own) = request.annotations.as_ref().filter(|own| !own.is_empty()) {
            world
                .facts
                .record_annotations(&request.key.cluster, &request.pod, own);
        }
        let wait_ms = request
            .deadline_ms
            .saturating_sub(ANSWER_BEFORE_DEADLINE_MS);
        Add {
            parameters,
            give_up_at_ms: world.now_ms + wait_ms,
            until_ms: until_ms(request.deadline_ms, world),
            came_at_ms: world.now_ms,
            key: self.shared_key(&request.key),
            machine: request.machine.clone(),
            request,
            span: spans::add(span, &self.node.name),
            callers: Vec::new(),
            refused: 0,
            group: None,
            pod_request: Default::default(),
            provenance: Provenance::Unknown,
            phase: Phase::New,
            owners: None,
        }
    }

    /// Appends an ADD to its attachment's queue, and processes the queue. A retry of the last
    /// queued ADD is merged into it, and shares its result.
    pub(super) fn enqueue_add(&mut self, add: Box<Add>, world: World<'_>, out: &mut Vec<Effect>) {
        let key = Arc::clone(&add.key);
        let lane = self.lanes.entry(Arc::clone(&key)).or_default();
        if let Some(Work::Add(last)) = lane.back_mut()
            && last.is_retry_of(&add)
        {
            last.give_up_at_ms = last.give_up_at_ms.max(add.give_up_at_ms);
            last.until_ms = last.until_ms.max(add.until_ms);
            last.callers.extend(add.callers);
            return;
        }
        if lane.len() >= LANE_MAX {
            return add.answer(Err(lane_full()));
        }
        lane.push_back(Work::Add(add));
        self.run(&key, world, out);
    }

    /// Fails the waiting ADDs that come from any boot other than `boot`, because their sandboxes
    /// are gone. If such an ADD were served later, its sandbox would look like the pod's newest
    /// one. It would then take the address from the sandbox that is really running.
    fn end_other_boots(&mut self, boot: &BootId, world: World<'_>, out: &mut Vec<Effect>) {
        let waits = |lane: &VecDeque<Work>| lane.iter().any(|work| is_over(work, boot));
        let mut over: Vec<Arc<AttachmentKey>> = self
            .lanes
            .iter()
            .filter(|(_, lane)| waits(lane))
            .map(|(key, _)| Arc::clone(key))
            .collect();
        over.sort();
        for key in &over {
            let Some(lane) = self.lanes.get_mut(key) else {
                continue;
            };
            let (ended, kept): (VecDeque<Work>, VecDeque<Work>) = std::mem::take(lane)
                .into_iter()
                .partition(|work| is_over(work, boot));
            *lane = kept;
            for work in ended {
                if let Work::Add(add) = work {
                    add.answer(Err(rebooted(&self.node.name, boot)));
                }
            }
        }
        over.iter().for_each(|key| self.run(key, world, out));
    }
}

/// Returns the monotonic time after which a request is no longer worth writing to the raft log.
/// `deadline_ms` is how much longer the caller will wait.
pub(super) fn until_ms(deadline_ms: u64, world: World<'_>) -> u64 {
    let left_ms = deadline_ms - COMMIT_BEFORE_DEADLINE_MS.min(deadline_ms / 2);
    world.now_ms.saturating_add(left_ms)
}

/// Returns true if `work` is an ADD from another boot that has not been proposed yet.
fn is_over(work: &Work, boot: &BootId) -> bool {
    match work {
        Work::Add(add) => work.proposed().is_none() && add.request.boot != *boot,
        Work::Del(_) => false,
    }
}

fn rebooted(node: &NodeName, boot: &BootId) -> Failure {
    Failure::Unavailable {
        reason: format!(
            "this request is from an earlier boot of node {node}, whose boot ID is now {boot}; if the node has not rebooted, two machines \
             use the same node name, and one must be renamed"
        ),
    }
}
