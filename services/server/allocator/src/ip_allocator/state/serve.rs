//! Serves the requests that are waiting for a vSwitch's addresses, in order. If no address is free,
//! it tries to free some.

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

/// The outcome of trying to free addresses for a request: either it should wait, or it fails with
/// this error.
pub(super) enum Relief {
    Waits,
    None(Failure),
}

// === impl IpAllocatorState ===

impl IpAllocatorState {
    /// Sets the free addresses that the NetworkPolicy rules on some node still treat as belonging
    /// to a previous pod. From now on, they are not used for pre-allocation. A waiting pod gets one
    /// only if no other address will be available soon.
    pub fn set_stale_peers(&mut self, stale_peers: Option<Arc<HashSet<IpAddr>>>) {
        let pool = match &mut self.pool {
            Pool::Ready(pool, _) => Some(&mut **pool),
            Pool::Loading(_) => None,
        };
        self.deferred.set_stale_peers(stale_peers, pool);
    }

    /// Serves the waiting requests in order, by granting free addresses to them. If there are no
    /// free addresses, it starts to free some. A request fails if that cannot succeed before its
    /// deadline.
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

    /// Tries to serve one request, and returns it if it must keep waiting. `pods` is the number of
    /// pods waiting in this request and in all requests behind it.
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
            waiting.refuse(self.exhaustion_error(now_ms));
            return None;
        }
        let relief = match &waiting.ranges {
            None => self.try_free_addresses(&waiting, pods, now_ms, out),
            Some(ranges) => {
                self.try_free_addresses_within(ranges, waiting.give_up_at_ms, now_ms, out)
            }
        };
        // As a last resort, use addresses that NetworkPolicy rules still treat as belonging to a
        // previous pod. Skip this only if other addresses are about to be freed. Freeing cooled or
        // warm addresses takes just one log entry, which is the longest that a pod should wait.
        let is_relief_near =
            matches!(relief, Relief::Waits) && (self.expiring || !self.reclaiming.is_empty());
        if !is_relief_near && let Pool::Ready(pool, _) = &mut self.pool {
            let mut sets = self.deferred.take_any(pool, &waiting);
            // A deleted claim's address goes only to a request that would otherwise fail.
            if sets.is_empty() && matches!(relief, Relief::None(_)) {
                sets.extend(pool.take_remembered(waiting.families, waiting.ranges.as_deref()));
            }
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
            // For pre-allocation, do not fall back to ranges that an administrator is freeing. The
            // node would have to release such an address again right away.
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
            Requester::Node { reply, .. } => reply.answer(Grant {
                sets,
                shortage: None,
            }),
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

    /// Tries to free addresses for a request that found none. The sources are tried in this order:
    /// 1. Released addresses whose cooling period has ended.
    /// 2. Warm (pre-allocated) addresses, from the nodes that have the most.
    /// 3. Waiting for the first of three events: a reserved address is returned, another cooling
    ///    period ends, or a node that kept its warm addresses can be asked again.
    ///
    /// There are no other sources. So if none of these can help before the request's deadline, the
    /// request fails immediately.
    fn try_free_addresses(
        &mut self,
        waiting: &Waiting,
        pods: u32,
        now_ms: u64,
        out: &mut Vec<Effect>,
    ) -> Relief {
        if now_ms >= waiting.give_up_at_ms {
            return Relief::None(self.exhaustion_error(now_ms));
        }
        if self.expiring || !self.reclaiming.is_empty() {
            return Relief::Waits;
        }
        if now_ms < self.paused_until_ms {
            out.push(Effect::WakeAt(
                self.paused_until_ms.min(waiting.give_up_at_ms),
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
            return Relief::None(self.exhaustion_error(now_ms));
        }
        out.push(Effect::WakeAt(in_time.unwrap_or(waiting.give_up_at_ms)));
        Relief::Waits
    }

    /// Returns the earliest time at which a node that declined to release its warm (pre-allocated)
    /// addresses may be asked again.
    fn asked_again_at_ms(&self, families: Families) -> Option<u64> {
        let Pool::Ready(pool, _) = &self.pool else {
            return None;
        };
        let has_some = |node: NodeId| families.iter().any(|family| pool.idle(node, family) > 0);
        let keeping = self
            .skipped_nodes
            .iter()
            .filter(|(node, _)| has_some(**node));
        keeping.map(|(_, until_ms)| *until_ms).min()
    }

    /// Starts reclaiming warm (pre-allocated) addresses from the nodes that have the most. Returns
    /// true if any addresses are being reclaimed.
    ///
    /// It takes a few more addresses than the waiting pods need, to serve the next pods too.
    /// However, no additional node is asked just for these extra addresses. On a node where each
    /// pod has its own ENI, that would mean deleting whole ENIs.
    fn reclaim(
        &mut self,
        families: Families,
        mut pods: u32,
        now_ms: u64,
        out: &mut Vec<Effect>,
    ) -> bool {
        self.skipped_nodes.retain(|_, until_ms| now_ms < *until_ms);
        // Skip nodes that recently declined, and detached ENIs (`NO_NODE`). A detached ENI needs
        // its primary address, and releases its other addresses by itself.
        let keeps = |node: NodeId| node == NO_NODE || self.skipped_nodes.contains_key(&node);
        let Pool::Ready(pool, _) = &mut self.pool else {
            return false;
        };
        let count = pods.clamp(RECLAIM_BATCH, RECLAIM_MAX);
        let scarce: Vec<_> = families
            .iter()
            .filter(|family| pool.available(*family) == 0)
            .collect();
        let mut taken: BTreeMap<NodeId, Vec<IpAddr>> = BTreeMap::new();
        for family in scarce {
            for (node, addresses) in pool.reclaim(count, family, keeps) {
                taken.entry(node).or_default().extend(addresses);
            }
        }
        self.unanswered_nodes = 0;
        for (node, addresses) in taken {
            let share = pods.min(sets(&addresses));
            if share == 0 {
                pool.cancel_reclaim(&addresses);
                continue;
            }
            pods -= share;
            self.unanswered_nodes += 1;
            self.reclaiming.extend(&addresses);
            out.push(Effect::Take {
                node,
                addresses,
                pods: share,
            });
        }
        !self.reclaiming.is_empty()
    }

    /// Returns true if any of the vSwitch's addresses are currently being unassigned from ENIs in
    /// the cloud.
    fn is_releasing(&self) -> bool {
        let Pool::Ready(pool, _) = &self.pool else {
            return false;
        };
        let counts = pool.counts();
        counts.families().any(|(_, family)| family.releasing > 0)
    }

    /// Records that one node has answered a request to release its warm (pre-allocated) addresses.
    /// Once all nodes have answered, any addresses that were not freed count as warm again.
    pub(super) fn record_reclaim_answer(&mut self) {
        self.unanswered_nodes = self.unanswered_nodes.saturating_sub(1);
        if self.unanswered_nodes > 0 {
            return;
        }
        let addresses = std::mem::take(&mut self.reclaiming);
        if let Pool::Ready(pool, _) = &mut self.pool {
            pool.cancel_reclaim(&addresses);
        }
    }

    /// Returns the ledger time at which the next address finishes its cooling period.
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
        // The name is a short constant, so it is always valid.
        let principal = Principal::new("berthd/vswitch").expect("plain");
        let proposal = proposal(&principal, None, None, command);
        out.push(Effect::Propose { proposal, tag });
    }

    /// Returns the error for a request that got no address. It includes a retry delay if some
    /// address is cooling after its release.
    fn exhaustion_error(&self, now_ms: u64) -> Failure {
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
