//! Serves the waiting requests in order, and finds more addresses when none are free.

use super::{
    EXPIRE_ROWS, Effect, IpAllocatorState, Pool, RECLAIM_BATCH, RECLAIM_MAX, Requester, Tag,
    Waiting,
};
use crate::term::message::{Grant, Purpose, sets};
use berth_domain::choose::Families;
use berth_domain::command::{Command, Expire};
use berth_domain::id::{NodeId, Principal};
use berth_domain::row::NO_NODE;
use berthd_replica::failure::Failure;
use berthd_replica::request::proposal;
use std::collections::{BTreeMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

/// Whether waiting makes sense.
pub(super) enum Relief {
    Waits,
    None(Failure),
}

// === impl IpAllocatorState ===

impl IpAllocatorState {
    /// From now on these addresses go only to waiting pods, and only if no other one can be had at once.
    pub fn set_stale_peers(&mut self, stale_peers: Option<Arc<HashSet<IpAddr>>>) {
        let pool = match &mut self.pool {
            Pool::Ready(pool, _) => Some(&mut **pool),
            Pool::Loading(_) => None,
        };
        self.deferred.set_stale_peers(stale_peers, pool);
    }

    /// Serves whoever can be served, in order; asks for relief for those who cannot; refuses the hopeless.
    pub(super) fn serve(&mut self, now_ms: u64, out: &mut Vec<Effect>) {
        if matches!(self.pool, Pool::Loading(_)) {
            return;
        }
        if now_ms < self.foreign.paused_until_ms {
            return out.push(Effect::WakeAt(self.foreign.paused_until_ms));
        }
        let mut pods: u32 = self.queue.iter().map(Waiting::pods).sum();
        for waiting in std::mem::take(&mut self.queue) {
            let behind = pods - waiting.pods();
            if let Some(waiting) = self.serve_one(waiting, pods, now_ms, out) {
                self.queue.push_back(waiting);
            }
            pods = behind;
        }
        self.forget_surplus(now_ms, out);
    }

    /// Who still waits. `pods`: its own and those of all behind it.
    fn serve_one(
        &mut self,
        waiting: Waiting,
        pods: u32,
        now_ms: u64,
        out: &mut Vec<Effect>,
    ) -> Option<Waiting> {
        if let Pool::Ready(pool, _) = &self.pool
            && let Some(recovery) = pool.recovery()
        {
            waiting.refuse(Failure::Refused(recovery.refusal(|_| None)));
            return None;
        }
        let sets = self.take(&waiting);
        if !sets.is_empty() {
            self.grant(waiting, sets, out);
            return None;
        }
        if let Requester::Node {
            purpose: Purpose::Later,
            ..
        } = &waiting.who
        {
            waiting.refuse(self.dry(now_ms));
            return None;
        }
        let relief = match &waiting.ranges {
            None => self.relieve(&waiting, pods, now_ms, out),
            Some(ranges) => self.relieve_within(ranges, waiting.give_up_at_ms, now_ms, out),
        };
        // Cooled and warm addresses are one log entry away. No pod waits longer than that to avoid a stale peer.
        let is_relief_near =
            matches!(relief, Relief::Waits) && (self.expiring || !self.reclaiming.is_empty());
        if !is_relief_near && let Pool::Ready(pool, _) = &mut self.pool {
            let sets = self.deferred.take_any(pool, &waiting);
            if !sets.is_empty() {
                self.grant(waiting, sets, out);
                return None;
            }
        }
        match relief {
            Relief::Waits => Some(waiting),
            Relief::None(failure) => {
                waiting.refuse(failure);
                None
            }
        }
    }

    fn take(&mut self, waiting: &Waiting) -> Vec<Vec<IpAddr>> {
        let Pool::Ready(pool, _) = &mut self.pool else {
            return Vec::new();
        };
        let ranges = waiting.ranges.as_deref();
        if ranges.is_none()
            && let Some(preferred) = self.foreign.preferred_ranges(&self.row)
        {
            let sets = self.deferred.take_others(pool, waiting, Some(&preferred));
            // A node would return a wanted address at once, unless a pod takes it.
            let is_for_later = matches!(
                waiting.who,
                Requester::Node {
                    purpose: Purpose::Later,
                    ..
                }
            );
            if !sets.is_empty() || is_for_later && !self.foreign.wanted.is_empty() {
                return sets;
            }
        }
        self.deferred.take_others(pool, waiting, ranges)
    }

    fn grant(&mut self, waiting: Waiting, mut sets: Vec<Vec<IpAddr>>, out: &mut Vec<Effect>) {
        let promised = self.promised.entry(waiting.node()).or_default();
        promised.extend(sets.iter().flatten());
        match waiting.who {
            Requester::Node { reply, .. } => reply.answer(Grant { sets, dry: None }),
            Requester::Claim(mut claiming) => {
                claiming.addresses = sets.pop().unwrap_or_default();
                let mut proposal = claiming.proposal.clone();
                if let Command::CreateClaim(create) = &mut proposal.command {
                    create.addresses.clone_from(&claiming.addresses);
                }
                self.number += 1;
                let tag = Tag::Claim(self.number);
                self.claims.insert(self.number, claiming);
                out.push(Effect::Propose { proposal, tag });
            }
        }
    }

    /// What brings addresses, in this order: those that have cooled, idle ones of the node that has most, then the first of
    /// these: promises that come back or become idle, the next to cool, a node that changes its mind. Nothing else does, so
    /// whoever cannot wait that long is told at once.
    fn relieve(
        &mut self,
        waiting: &Waiting,
        pods: u32,
        now_ms: u64,
        out: &mut Vec<Effect>,
    ) -> Relief {
        if now_ms >= waiting.give_up_at_ms {
            return Relief::None(self.dry(now_ms));
        }
        if self.expiring || !self.reclaiming.is_empty() {
            return Relief::Waits;
        }
        if now_ms < self.rest_until_ms {
            out.push(Effect::WakeAt(
                self.rest_until_ms.min(waiting.give_up_at_ms),
            ));
            return Relief::Waits;
        }
        let due_at_ms = self
            .next_due_ms()
            .map(|ledger_ms| self.clock.monotonic_ms(ledger_ms));
        if due_at_ms.is_some_and(|due_at_ms| due_at_ms <= now_ms) {
            self.expiring = true;
            self.propose(
                Command::Expire(Expire { limit: EXPIRE_ROWS }),
                Tag::Expire,
                out,
            );
            return Relief::Waits;
        }
        if now_ms < self.yielded_until_ms && self.is_releasing() {
            out.push(Effect::WakeAt(
                self.yielded_until_ms.min(waiting.give_up_at_ms),
            ));
            return Relief::Waits;
        }
        if self.reclaim(waiting.families, pods, now_ms, out) {
            return Relief::Waits;
        }
        let asked_at_ms = self.asked_again_at_ms(waiting.families);
        let next_at_ms = due_at_ms.into_iter().chain(asked_at_ms).min();
        let in_time = next_at_ms.filter(|at_ms| *at_ms < waiting.give_up_at_ms);
        let may_come_back = self.promised.values().any(|promised| !promised.is_empty());
        if in_time.is_none() && !may_come_back {
            return Relief::None(self.dry(now_ms));
        }
        out.push(Effect::WakeAt(in_time.unwrap_or(waiting.give_up_at_ms)));
        Relief::Waits
    }

    /// When a node is asked again that has kept what is warm there.
    fn asked_again_at_ms(&self, families: Families) -> Option<u64> {
        let Pool::Ready(pool, _) = &self.pool else {
            return None;
        };
        let has_some = |node: NodeId| families.iter().any(|family| pool.idle(node, family) > 0);
        let keeping = self.keeping.iter().filter(|(node, _)| has_some(**node));
        keeping.map(|(_, until_ms)| *until_ms).min()
    }

    /// Warm addresses of the nodes that have most, a few more than are needed now: the next pod needs one too. For its sake alone no node is asked:
    /// where each pod has an ENI of its own that costs whole ENIs.
    fn reclaim(
        &mut self,
        families: Families,
        mut pods: u32,
        now_ms: u64,
        out: &mut Vec<Effect>,
    ) -> bool {
        self.keeping.retain(|_, until_ms| now_ms < *until_ms);
        // A detached ENI needs its primary address, and returns its others by itself.
        let keeps = |node: NodeId| node == NO_NODE || self.keeping.contains_key(&node);
        let Pool::Ready(pool, _) = &mut self.pool else {
            return false;
        };
        let count = pods.clamp(RECLAIM_BATCH, RECLAIM_MAX);
        let scarce = families
            .iter()
            .filter(|family| pool.available(*family) == 0);
        let scarce: Vec<_> = scarce.collect();
        let mut taken: BTreeMap<NodeId, Vec<IpAddr>> = BTreeMap::new();
        for family in scarce {
            for (node, addresses) in pool.reclaim(count, family, keeps) {
                taken.entry(node).or_default().extend(addresses);
            }
        }
        self.asked = 0;
        for (node, addresses) in taken {
            let share = pods.min(sets(&addresses));
            if share == 0 {
                pool.keep(&addresses);
                continue;
            }
            pods -= share;
            self.asked += 1;
            self.reclaiming.extend(&addresses);
            out.push(Effect::Take {
                node,
                addresses,
                pods: share,
            });
        }
        !self.reclaiming.is_empty()
    }

    /// Whether the cloud takes some from their ENIs.
    fn is_releasing(&self) -> bool {
        let Pool::Ready(pool, _) = &self.pool else {
            return false;
        };
        let counts = pool.counts();
        counts.families().any(|(_, family)| family.releasing > 0)
    }

    /// One of those that were asked has answered. After the last one, what is not seen elsewhere was kept by its node.
    pub(super) fn reclaimed(&mut self) {
        self.asked = self.asked.saturating_sub(1);
        if self.asked > 0 {
            return;
        }
        let addresses = std::mem::take(&mut self.reclaiming);
        if let Pool::Ready(pool, _) = &mut self.pool {
            pool.keep(&addresses);
        }
    }

    /// When the first cooling address is due, ledger time.
    fn next_due_ms(&self) -> Option<u64> {
        let Pool::Ready(pool, _) = &self.pool else {
            return None;
        };
        let families = Families::of(&self.row);
        families
            .iter()
            .filter_map(|family| pool.next_cooling_due_ms(family))
            .min()
    }

    pub(super) fn propose(&mut self, command: Command, tag: Tag, out: &mut Vec<Effect>) {
        let principal = Principal::new("berthd/vswitch").expect("plain"); // fixed text within the limit
        let proposal = proposal(&principal, None, None, command);
        out.push(Effect::Propose { proposal, tag });
    }

    /// Why there is nothing.
    fn dry(&self, now_ms: u64) -> Failure {
        let vswitch = self.row.name.clone();
        let counts = match &self.pool {
            Pool::Ready(pool, _) => pool.counts().summary(),
            Pool::Loading(_) => "not counted yet".into(),
        };
        match self.next_due_ms() {
            Some(ledger_ms) => Failure::Cooling {
                vswitch,
                counts,
                retry_after_ms: self
                    .clock
                    .monotonic_ms(ledger_ms)
                    .saturating_sub(now_ms)
                    .max(1),
            },
            None => Failure::Exhausted {
                vswitch,
                counts,
                pool: None,
            },
        }
    }
}
