//! Accepts incoming DELs and GCs, and appends each release to the queue of its pod interface.

use super::callers::until_ms;
use super::{Effect, EniManagerState, LANE_MAX, World, lane_full};
use crate::eni_manager::work::*;
use berth_domain::id::{AttachmentKey, Revision};
use berth_domain::outcome::Refusal;
use berth_domain::row::Allocation;
use berthd_replica::failure::Failure;
use berthd_replica::request::{
    Caller, Collect, Collected, Collecting, Named, Release, Released, Releasing,
};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

// === impl EniManagerState ===

impl EniManagerState {
    /// Handles a CNI DEL on this node.
    pub(crate) fn on_del(
        &mut self,
        request: Release,
        caller: Caller<Releasing>,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) {
        // Record the DEL's boot ID only if the DEL names this node. Otherwise the DEL was routed
        // here just because its interface is allocated on this node. Its boot ID then says nothing
        // about this node.
        let is_named = request
            .node
            .iter()
            .any(|name| self.node.name.matches_lenient(name.as_str()));
        let machine = request.machine.as_ref();
        // If the DEL comes from another machine, acknowledge it but release nothing. This happens
        // when a machine is cloned. The clone's runtime deletes the sandboxes that it finds on the
        // copied disk, but they are still running on the original machine.
        if is_named
            && self
                .record_call_boot(&request.boot, request.invoked_at_ms, machine, world)
                .is_err()
        {
            return caller.reply.answer(Ok(nothing(world.view.revision())));
        }
        let keys = self.attachments_to_release(&request.named);
        let replies = match keys.len() {
            0 => return caller.reply.answer(Ok(nothing(world.view.revision()))),
            1 => vec![caller.reply],
            count => split_reply(
                count,
                caller
                    .reply
                    .map(|all: ReleasingAll| all.map(combine_releases)),
            ),
        };
        let request = Arc::new(request);
        for (key, reply) in keys.into_iter().zip(replies) {
            let del = Del {
                until_ms: until_ms(request.deadline_ms, world),
                key,
                request: Arc::clone(&request),
                span: caller.span.clone(),
                callers: vec![reply],
                jobs: Vec::new(),
                proposed: None,
            };
            self.enqueue_del(del, world, out);
        }
    }

    /// Returns the attachments (pod interfaces) that a DEL should release. An exact match is
    /// preferred. Otherwise it returns the sandbox's attachments that match apart from the network
    /// name, which may have changed since the ADD.
    ///
    /// If nothing matches, it returns the DEL's own key. The ledger then remembers the DEL, and
    /// rejects an ADD that arrives late.
    fn attachments_to_release(&self, named: &Named) -> Vec<Arc<AttachmentKey>> {
        let exact = named.key();
        let is_here = |key: &AttachmentKey| {
            self.allocations.contains_key(key) || self.lanes.contains_key(key)
        };
        if let Some(key) = exact.as_ref().filter(|key| is_here(key)) {
            return vec![self.shared_key(key)];
        }
        let known: BTreeSet<_> = self
            .allocations
            .keys()
            .chain(self.lanes.keys())
            .filter(|key| named.matches_sandbox(key))
            .cloned()
            .collect();
        match exact {
            Some(key) if known.is_empty() => vec![Arc::new(key)],
            _ => known.into_iter().collect(),
        }
    }

    /// Handles a CNI GC on this node.
    pub(crate) fn on_collect(
        &mut self,
        request: Collect,
        caller: Caller<Collecting>,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) {
        let boot = &request.boot;
        let checked = self
            .check_agent(boot, world)
            .and_then(|()| {
                self.record_call_boot(boot, request.invoked_at_ms, request.machine.as_ref(), world)
            })
            .and_then(|()| self.check_order(boot, request.invoked_at_ms, world));
        if let Err(failure) = checked {
            return caller.reply.answer(Err(failure));
        }
        let held = self.allocations.values();
        let mut stale: Vec<Arc<Allocation>> = held
            .filter(|row| is_stale(row, &request))
            .cloned()
            .collect();
        stale.sort_by_key(|row| row.generation);
        if stale.is_empty() {
            let revision = world.view.revision();
            return caller.reply.answer(Ok(Collected {
                revision,
                released: 0,
            }));
        }
        let job = self.next_number();
        self.jobs.insert(
            job,
            Job {
                reply: Some(caller.reply),
                left: stale.len(),
                revision: Revision(0),
                released: 0,
            },
        );
        for row in stale {
            let del = Del {
                until_ms: until_ms(request.deadline_ms, world),
                key: Arc::clone(&row.key),
                request: Arc::new(release_of(&row, &request)),
                span: caller.span.clone(),
                callers: Vec::new(),
                jobs: vec![job],
                proposed: None,
            };
            self.enqueue_del(del, world, out);
        }
    }

    /// Appends a DEL to its attachment's queue. It also fails the earlier ADDs that have not been
    /// proposed yet, because they must not take effect after the DEL.
    fn enqueue_del(&mut self, del: Del, world: World<'_>, out: &mut Vec<Effect>) {
        let key = Arc::clone(&del.key);
        let lane = self.lanes.entry(Arc::clone(&key)).or_default();
        let (ended, kept) = std::mem::take(lane)
            .into_iter()
            .partition(|work| match work {
                Work::Add(add) => work.proposed().is_none() && del.cancels(add),
                Work::Del(_) => false,
            });
        *lane = kept;
        match join(lane, del) {
            Some(del) if lane.len() >= LANE_MAX && !del.is_collected() => {
                del.answer(Err(lane_full()));
            }
            Some(del) => lane.push_back(Work::Del(del)),
            None => {}
        }
        let ended: VecDeque<Work> = ended;
        for work in ended {
            if let Work::Add(add) = work {
                let refusal = Refusal::Tombstone {
                    key: Arc::clone(&key),
                };
                add.answer(Err(Failure::Refused(refusal)));
            }
        }
        self.run(&key, world, out);
    }
}

/// Tries to merge `del` into an equivalent DEL that is already queued, and returns `del` if there
/// is none. Only DELs after the last ADD are considered. Merging is safe there, because the order
/// of consecutive DELs does not matter.
fn join(lane: &mut VecDeque<Work>, del: Del) -> Option<Del> {
    let mut left = del;
    for work in lane.iter_mut().rev() {
        let Work::Del(waiting) = work else {
            break;
        };
        left = waiting.join(left)?;
    }
    Some(left)
}

fn nothing(revision: Revision) -> Released {
    Released {
        revision,
        released: false,
    }
}

fn combine_releases(all: Vec<Released>) -> Released {
    let revisions = all.iter().map(|result| result.revision);
    Released {
        revision: revisions.max().unwrap_or_default(),
        released: all.iter().any(|result| result.released),
    }
}

/// Returns true if a CNI GC should release this allocation. A GC lists the valid attachments of one
/// network only, so allocations of other networks are never released. That holds even if the
/// network was just renamed.
fn is_stale(row: &Allocation, request: &Collect) -> bool {
    let key = &row.key;
    let is_later = row.boot == request.boot && row.invoked_at_ms > request.invoked_at_ms;
    let is_valid = request
        .valid
        .contains(&(key.container.clone(), key.interface.clone()));
    key.cluster == request.cluster && key.network == request.network && !is_valid && !is_later
}

fn release_of(row: &Allocation, request: &Collect) -> Release {
    Release {
        principal: request.principal.clone(),
        trace_id: request.trace_id,
        named: (*row.key).clone().into(),
        node: Some(request.node.clone()),
        anywhere: false,
        boot: request.boot.clone(),
        invoked_at_ms: request.invoked_at_ms,
        generation: Some(row.generation),
        deadline_ms: request.deadline_ms,
        link_gone: None,
        stranger: None,
        machine: request.machine.clone(),
    }
}
