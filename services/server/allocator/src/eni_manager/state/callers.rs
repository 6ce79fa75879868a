//! Puts callers' ADDs into their attachments' lanes, in order.

use super::{
    ANSWER_BEFORE_DEADLINE_MS, COMMIT_BEFORE_DEADLINE_MS, Effect, EniManagerState, LANE_MAX, World,
    lane_full,
};
use crate::eni_manager::work::*;
use berth_domain::id::{AttachmentKey, BootId, NodeName};
use berth_domain::row::Provenance;
use berthd_replica::failure::Failure;
use berthd_replica::planted::{self, Planted};
use berthd_replica::request::{Allocate, Allocating, Caller};
use berthd_replica::spans;
use std::collections::VecDeque;
use std::sync::Arc;
use tracing::Span;

// === impl EniManagerState ===

impl EniManagerState {
    pub(crate) fn on_add(
        &mut self,
        request: Arc<Allocate>,
        caller: Caller<Allocating>,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) {
        if let Err(failure) = self.hear_request(&request.boot, world, out) {
            return caller.reply.answer(Err(failure));
        }
        let parameters = request.parameters();
        let add = self.taken_in(request, parameters, &caller.span, world);
        let callers = vec![caller.reply];
        self.enqueue_add(Box::new(Add { callers, ..add }), world, out);
    }

    /// In which boot its node is now; an error if this one is over.
    pub(super) fn hear_request(
        &mut self,
        boot: &BootId,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) -> Result<(), Failure> {
        if let Some(now) = self.boots.now()
            && self.boots.is_ended(boot)
            && !planted::has(Planted::OldBootsHeard)
        {
            return Err(rebooted(&self.node.name, now));
        }
        self.check_machine(boot, world)?;
        self.record_boot(boot, world, out);
        Ok(())
    }

    /// While the node's agent speaks in one boot, a shim in another one is another machine's: its words would end what lives.
    pub(super) fn check_machine(&self, boot: &BootId, world: World<'_>) -> Result<(), Failure> {
        // A caller that names no boot is believed.
        let session = world.view.session(self.node.id);
        let session = session.filter(|_| !boot.as_bytes().is_empty());
        let session = session.filter(|row| row.expired.is_none() && row.boot != *boot);
        match session.filter(|row| world.sessions.speaks(row.epoch)) {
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

    /// An ADD that nobody waits for yet.
    pub(super) fn taken_in(
        &self,
        request: Arc<Allocate>,
        parameters: [u8; 16],
        span: &Span,
        world: World<'_>,
    ) -> Add {
        if let Some(own) = request.annotations.as_ref().filter(|own| !own.is_empty()) {
            world.facts.hear(&request.key.cluster, &request.pod, own);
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
            request,
            span: spans::add(span, &self.node.name),
            callers: Vec::new(),
            refused: 0,
            group: None,
            wishes: Default::default(),
            provenance: Provenance::Unknown,
            phase: Phase::New,
            owners: None,
        }
    }

    /// Into the lane of its attachment.
    pub(super) fn enqueue_add(&mut self, add: Box<Add>, world: World<'_>, out: &mut Vec<Effect>) {
        let key = Arc::clone(&add.key);
        let lane = self.lanes.entry(Arc::clone(&key)).or_default();
        if let Some(Work::Add(last)) = lane.back_mut()
            && last.is_same(&add)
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

    /// What still waits of another boot is over: its sandbox is gone. Bound after this boot's sandbox of the same pod it
    /// would pass for the newer one, and end one that lives.
    fn record_boot(&mut self, boot: &BootId, world: World<'_>, out: &mut Vec<Effect>) {
        if planted::has(Planted::OldBootsHeard) || !self.boots.hear(boot) {
            return;
        }
        let waits = |lane: &VecDeque<Work>| lane.iter().any(|work| is_over(work, boot));
        let over = self.lanes.iter().filter(|(_, lane)| waits(lane));
        let mut over: Vec<Arc<AttachmentKey>> = over.map(|(key, _)| Arc::clone(key)).collect();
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

/// Until when what a caller asks with so much time left is worth an entry.
pub(super) fn until_ms(deadline_ms: u64, world: World<'_>) -> u64 {
    let left_ms = deadline_ms - COMMIT_BEFORE_DEADLINE_MS.min(deadline_ms / 2);
    world.now_ms.saturating_add(left_ms)
}

/// An ADD of another boot that nothing was proposed for.
fn is_over(work: &Work, boot: &BootId) -> bool {
    match work {
        Work::Add(add) => work.proposed().is_none() && add.request.boot != *boot,
        Work::Del(_) => false,
    }
}

pub(super) fn rebooted(node: &NodeName, boot: &BootId) -> Failure {
    Failure::Unavailable {
        reason: format!(
            "this request is from an earlier boot of node {node}, whose boot ID is now {boot}; if the node has not rebooted, two machines \
             use the same node name, and one must be renamed"
        ),
    }
}
