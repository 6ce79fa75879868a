//! The background work of a node's actor. It batches requests for free addresses, applies ledger
//! changes, refills the warm (pre-allocated) addresses, and cleans up when the actor stops.

use super::{Effect, EniManagerState, NodeSnapshot, Observation, PendingAsk, Tag, World};
use crate::eni_manager::choice::{self, Allocations};
use crate::eni_manager::warm::{Shortfall, Warm};
use crate::eni_manager::work::*;
use crate::term::LedgerView;
use crate::term::message::{Grant, Purpose};
use berth_domain::command::{Command, Reclaim, Stock};
use berth_domain::id::{AttachmentKey, Principal, VSwitchId};
use berth_domain::row::Change;
use berthd_replica::failure::Failure;
use berthd_replica::request;
use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;
use tracing::Span;

// === impl EniManagerState ===

impl EniManagerState {
    /// Sends the queued requests for free addresses. ADDs that need the same vSwitch, IP families
    /// and ranges share one request.
    pub(crate) fn flush(&mut self, world: World<'_>, out: &mut Vec<Effect>) {
        for ((vswitch, families, ranges), keys) in std::mem::take(&mut self.wanted) {
            let waits_until =
                |key: &Arc<AttachmentKey>| match self.lanes.get(key).and_then(VecDeque::front) {
                    Some(Work::Add(add)) => Some(add.give_up_at_ms),
                    _ => None,
                };
            let Some(give_up_at_ms) = keys.iter().filter_map(waits_until).min() else {
                continue;
            };
            // The cast is safe, because a node has far fewer than 2^32 waiting ADDs.
            let count = keys.len() as u32;
            let asked = PendingAsk {
                vswitch,
                families,
                ranges,
                count,
                keys: keys.into(),
                give_up_at_ms,
                shortage: None,
                for_job: false,
            };
            self.ask(asked, Purpose::Pods, out);
        }
        self.supply(world, out);
    }

    pub(super) fn ask(
        &mut self,
        asked: PendingAsk,
        purpose: Purpose,
        out: &mut Vec<Effect>,
    ) -> u64 {
        let number = self.next_number();
        out.push(Effect::Ask {
            number,
            vswitch: asked.vswitch,
            families: asked.families,
            ranges: asked.ranges.clone(),
            count: asked.count,
            purpose,
            give_up_at_ms: asked.give_up_at_ms,
        });
        self.asked.insert(number, asked);
        number
    }

    /// Applies ledger changes to the state, in order. They may affect the node itself, or its
    /// allocations, warm addresses, ENIs and cloud jobs.
    pub(crate) fn on_changed(&mut self, changes: &[Change]) {
        for change in changes {
            match change {
                Change::Allocation { key, before, after } => {
                    if before.as_ref().is_some_and(|row| row.node == self.node.id) {
                        self.allocations.remove(key);
                    }
                    if let Some(row) = after.as_ref().filter(|row| row.node == self.node.id) {
                        self.allocations.insert(Arc::clone(row));
                    }
                }
                Change::Node {
                    after: Some(row), ..
                } => self.node = Arc::clone(row),
                _ => {}
            }
            self.warm.observe(change);
            self.supply.observe(self.node.id, change);
        }
    }

    /// Retries all waiting ADDs, and then refills the node's warm (pre-allocated) addresses. Called
    /// when a timer fires, a watched claim changes, or the operator reports new Kubernetes state.
    pub(crate) fn on_wake(&mut self, world: World<'_>, out: &mut Vec<Effect>) {
        let parked = |lane: &VecDeque<Work>| matches!(lane.front(), Some(Work::Add(add)) if matches!(add.phase, Phase::Parked(_)));
        let mut keys: Vec<Arc<AttachmentKey>> = self
            .lanes
            .iter()
            .filter(|(_, lane)| parked(lane))
            .map(|(key, _)| Arc::clone(key))
            .collect();
        keys.sort();
        for key in keys {
            self.run(&key, world, out);
        }
        self.restock(world, out);
    }

    /// Refills the node's warm (pre-allocated) addresses if there are too few, and lends available
    /// ones to the node's agent. For a node in a pool, this plans the necessary cloud jobs.
    pub(crate) fn restock(&mut self, world: World<'_>, out: &mut Vec<Effect>) {
        match self.node.pool {
            Some(_) => self.supply(world, out),
            None => self.keep_warm(world, out),
        }
        self.lend(world, out);
    }

    /// Maintains the warm (pre-allocated) addresses of a node without ENIs. They all come from the
    /// vSwitch that the node's pods use. Surplus addresses, and those from other vSwitches, are
    /// freed.
    fn keep_warm(&mut self, world: World<'_>, out: &mut Vec<Effect>) {
        let stocked = self.warm.stock().main_vswitch();
        if self.node.warm_target == 0 && stocked.is_none() {
            return;
        }
        let home = choice::default_vswitch::warm_vswitch_of_node(
            &self.node,
            &self.allocations,
            stocked,
            world.view,
        );
        let id = home.as_ref().map(|row| row.id);
        if let Some((vswitch, addresses)) = self.warm.surplus(id, world.now_ms) {
            self.free(vswitch, addresses, out);
        }
        let short = home.and_then(|row| self.warm.shortfall(&row, world.now_ms));
        let Some(Shortfall {
            vswitch,
            families,
            count,
        }) = short
        else {
            return;
        };
        let asked = PendingAsk {
            vswitch,
            families,
            ranges: None,
            count,
            keys: VecDeque::new(),
            give_up_at_ms: world.now_ms,
            shortage: None,
            for_job: false,
        };
        self.ask(asked, Purpose::Later, out);
    }

    fn free(&self, vswitch: VSwitchId, addresses: Vec<IpAddr>, out: &mut Vec<Effect>) {
        let reclaim = Reclaim {
            vswitch,
            node: self.node.id,
            addresses: addresses.clone(),
        };
        // The name is a short constant, so it is always valid.
        let principal = Principal::new("berthd/node").expect("plain");
        out.push(Effect::Propose {
            proposal: request::proposal(&principal, None, None, Command::Reclaim(reclaim)),
            span: Span::none(),
            until_ms: None,
            tag: Tag::Free { addresses },
        });
    }

    pub(super) fn stock(
        &mut self,
        asked: &PendingAsk,
        grant: Grant,
        world: World<'_>,
        out: &mut Vec<Effect>,
    ) {
        let vswitch = asked.vswitch;
        let addresses: Vec<IpAddr> = grant.sets.into_iter().flatten().collect();
        if addresses.is_empty() {
            self.warm.answered(vswitch, asked.count);
            return out.push(Effect::WakeAt(self.warm.pause(world.now_ms)));
        }
        let stock = Stock {
            vswitch,
            node: self.node.id,
            eni: None,
            addresses: addresses.clone(),
        };
        // The name is a short constant, so it is always valid.
        let principal = Principal::new("berthd/node").expect("plain");
        out.push(Effect::Propose {
            proposal: request::proposal(&principal, None, None, Command::Stock(stock)),
            span: Span::none(),
            until_ms: None,
            tag: Tag::Stock {
                vswitch,
                addresses,
                count: asked.count,
            },
        });
    }

    /// Fails all requests in progress, because the leader's term has ended or the node was removed.
    /// A request that was already proposed gets an "unknown outcome" error instead of `failure`.
    pub fn end(&mut self, failure: &Failure) {
        let mut lanes: Vec<_> = self.lanes.drain().collect();
        lanes.sort_by(|(left, _), (right, _)| left.cmp(right));
        for work in lanes.into_iter().flat_map(|(_, lane)| lane) {
            let failure = match work.proposed() {
                Some(_) => Failure::Unknown {
                    reason: "the leader changed during the request",
                },
                None => failure.clone(),
            };
            match work {
                Work::Add(add) => add.answer(Err(failure)),
                Work::Del(del) => del.answer(Err(failure)),
            }
        }
        for reply in std::mem::take(&mut self.jobs)
            .into_values()
            .filter_map(|job| job.reply)
        {
            reply.answer(Err(Failure::Unknown {
                reason: "the leader changed during the request",
            }));
        }
    }

    /// Replaces the copy of the ledger's rows with a new snapshot. Requests in progress are kept.
    pub fn refresh(&mut self, snapshot: NodeSnapshot) {
        self.warm = Warm::new(snapshot.stock);
        self.supply.refresh(snapshot.enis, snapshot.jobs);
        self.node = snapshot.node;
        self.allocations = Allocations::new(snapshot.allocations);
    }

    pub fn observe(&self, view: &LedgerView) -> Observation {
        let parked = self
            .lanes
            .iter()
            .filter_map(|(key, lane)| match lane.front() {
                Some(Work::Add(add)) => match &add.phase {
                    Phase::Parked(failure) => Some((key.to_string(), failure.to_string())),
                    _ => None,
                },
                _ => None,
            });
        Observation {
            allocations: self.allocations.len(),
            in_hand: self.lanes.len(),
            parked: parked.collect(),
            warm: self.warm.len(view),
        }
    }

    /// Returns an `Arc` of the key. It reuses the `Arc` of an existing allocation, so that each key
    /// is in memory only once.
    pub(super) fn shared_key(&self, key: &AttachmentKey) -> Arc<AttachmentKey> {
        match self.allocations.get_key_value(key) {
            Some((key, _)) => Arc::clone(key),
            None => Arc::new(key.clone()),
        }
    }

    pub(super) fn next_number(&mut self) -> u64 {
        self.number += 1;
        self.number
    }
}
