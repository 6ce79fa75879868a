//! The rate limiter (budget) for all of the cluster's cloud API calls. It decides how many calls of
//! each action may be sent, and in which order.
//!
//! This code does no I/O. It takes the monotonic time and jitter values as arguments, and returns
//! the tickets of the calls that may be sent. Only the leader has a budget. A new leader starts
//! with a full one. If that is too optimistic, the first throttling response corrects it.
//!
//! * Each action has a token bucket. The burst size and the refill per minute add up to the cloud's
//!   limit per minute, so no sliding minute exceeds the limit. (Terway, Alibaba Cloud's own CNI
//!   plugin, allows a whole minute's calls as a burst, and so may send twice the limit.)
//! * Calls are served by priority, in the order of [`Lane`]. Within a lane, the nodes take turns,
//!   so that no node waits behind all jobs of another. Every [`TURN_OF_OTHERS`]th call of an action
//!   goes to one of the lower lanes in turn, so that none starves.
//! * A throttling response halves the action's rate and pauses the action. The pause doubles with
//!   each such response. The rate then recovers gradually. This is additive increase and
//!   multiplicative decrease, with jitter as described in the AWS Architecture Blog (2015).
//! * When many calls fail, the [`Level`] restricts which calls are still sent.

mod bucket;
mod level;
mod limits;
mod queue;

pub use level::Level;
pub use limits::Limits;

use crate::call::Action;
use bucket::Bucket;
use level::Levels;
use queue::Queue;
use std::collections::BTreeMap;

/// Every 20th call of an action goes to a lower-priority lane if one is waiting, so that no lane
/// starves.
pub const TURN_OF_OTHERS: u32 = 20;
/// While the cloud API is down, only occasional calls are sent, to probe whether it has recovered.
/// This is the interval between them.
const PROBE_EVERY_MS: u64 = 5_000;

/// Identifies a queued call, so that the rate limiter can report when it may be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// The priority of a cloud API call, determined by its purpose. Earlier variants are served first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    WaitingPod,
    /// The call moves a claim's static address, either alone or with its ENI.
    StaticMove,
    /// The call pre-allocates addresses or ENIs that no pod is waiting for yet.
    Refill,
    /// The call releases addresses or ENIs that are no longer needed.
    Reclaim,
    Look,
}

/// A request for permission to send one cloud API call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ask {
    /// The ticket that identifies the call when it is granted.
    pub ticket: Ticket,
    pub action: Action,
    pub lane: Lane,
    /// The ID of the node that the call is for. Within a lane, the nodes take turns.
    pub owner: u64,
}

/// The outcome of a cloud API call, as far as it matters for rate limiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallOutcome {
    /// The cloud answered, either with success or with a rejection.
    Answered,
    /// The cloud throttled the call.
    Throttled,
    /// The cloud had an internal error, or did not answer.
    Failed,
}

/// The rate limiter for cloud API calls. It queues the calls by action and priority, and decides
/// when each may be sent.
#[derive(Clone, Debug)]
pub struct Budget {
    limits: Limits,
    buckets: BTreeMap<Action, Bucket>,
    queues: BTreeMap<(Action, Lane), Queue>,
    turns: BTreeMap<Action, Turns>,
    levels: Levels,
    probed_at_ms: Option<u64>,
}

/// Tracks when the lower-priority lanes of one action get their next turn.
#[derive(Clone, Copy, Debug, Default)]
struct Turns {
    /// The number of calls granted to the highest-priority waiting lane since the last turn of a
    /// lower-priority lane.
    passed_over: u32,
    last: Option<Lane>,
}

// === impl Lane ===

impl Lane {
    /// All lanes, from the highest priority to the lowest.
    pub const ALL: [Self; 5] = [
        Self::WaitingPod,
        Self::StaticMove,
        Self::Refill,
        Self::Reclaim,
        Self::Look,
    ];

    /// Returns the name that users see, such as "waiting pod".
    pub fn name(self) -> &'static str {
        match self {
            Self::WaitingPod => "waiting pod",
            Self::StaticMove => "static move",
            Self::Refill => "refill",
            Self::Reclaim => "reclaim",
            Self::Look => "look",
        }
    }
}

// === impl Budget ===

impl Budget {
    /// Creates a rate limiter whose token buckets are all full.
    pub fn new(limits: Limits) -> Self {
        Self {
            limits,
            buckets: BTreeMap::new(),
            queues: BTreeMap::new(),
            turns: BTreeMap::new(),
            levels: Levels::default(),
            probed_at_ms: None,
        }
    }

    /// Queues a call. It waits until [`Self::grant`] returns its ticket, or [`Self::withdraw`]
    /// removes it.
    pub fn ask(&mut self, ask: Ask) {
        let queue = self.queues.entry((ask.action, ask.lane)).or_default();
        queue.push(ask.owner, ask.ticket);
    }

    /// Removes a queued call that is no longer needed. Does nothing if the ticket is not queued.
    pub fn withdraw(&mut self, ticket: Ticket) {
        self.queues.values_mut().for_each(|queue| {
            queue.remove(ticket);
        });
        self.queues.retain(|_, queue| !queue.is_empty());
    }

    /// Moves a queued call to a higher-priority lane. The call is placed behind any calls of the
    /// same node that are already in that lane. Does nothing if the call is not queued, or already
    /// has at least that priority.
    pub fn raise_priority(&mut self, ticket: Ticket, lane: Lane) {
        let mut found = None;
        for ((action, of), queue) in &mut self.queues {
            if *of > lane && found.is_none() {
                found = queue.remove(ticket).map(|owner| (*action, owner));
            }
        }
        if let Some((action, owner)) = found {
            self.queues.retain(|_, queue| !queue.is_empty());
            self.ask(Ask {
                ticket,
                action,
                lane,
                owner,
            });
        }
    }

    /// Removes the calls that may be sent now from the queues, and returns their tickets in order.
    pub fn grant(&mut self, now_ms: u64) -> Vec<Ticket> {
        self.levels.drop_old_outcomes(now_ms);
        let mut granted = Vec::new();
        for action in Action::ALL {
            while let Some(ticket) = self.grant_one(action, now_ms) {
                granted.push(ticket);
            }
        }
        granted
    }

    fn grant_one(&mut self, action: Action, now_ms: u64) -> Option<Ticket> {
        let lane = self.next_lane(action)?;
        if !self.may_probe(now_ms) || !self.bucket(action).take(now_ms) {
            return None;
        }
        self.probed_at_ms = Some(now_ms);
        let first = self.lanes(action).next();
        let count = self.lanes(action).count();
        let turns = self.turns.entry(action).or_default();
        if first != Some(lane) {
            turns.last = Some(lane);
        }
        turns.passed_over = if first == Some(lane) && count > 1 {
            turns.passed_over + 1
        } else {
            0
        };
        let queue = self.queues.get_mut(&(action, lane))?;
        let ticket = queue.pop();
        self.queues.retain(|_, queue| !queue.is_empty());
        ticket
    }

    /// Returns the priority lanes in which calls of this action are waiting, highest priority
    /// first. Lanes that the current [`Level`] forbids are left out.
    fn lanes(&self, action: Action) -> impl Iterator<Item = Lane> {
        let level = self.levels.now();
        let waits = move |lane: &Lane| self.queues.contains_key(&(action, *lane));
        let served = Lane::ALL
            .into_iter()
            .filter(move |lane| level.serves(*lane));
        served.filter(waits)
    }

    fn next_lane(&self, action: Action) -> Option<Lane> {
        let turns = self.turns.get(&action).copied().unwrap_or_default();
        let first = self.lanes(action).next();
        if turns.passed_over + 1 < TURN_OF_OTHERS {
            return first;
        }
        // It is a lower lane's turn. Choose the lane after the one that had the last such turn, and
        // wrap around after the lowest.
        let lower = || self.lanes(action).skip(1);
        let next = lower().find(|lane| Some(*lane) > turns.last);
        next.or_else(|| lower().next()).or(first)
    }

    fn may_probe(&self, now_ms: u64) -> bool {
        let due_ms = self.probed_at_ms.map(|at_ms| at_ms + PROBE_EVERY_MS);
        self.levels.now() != Level::CachedOnly || due_ms.is_none_or(|due_ms| now_ms >= due_ms)
    }

    fn bucket(&mut self, action: Action) -> &mut Bucket {
        let limit = self.limits.of(action);
        let bucket = self.buckets.entry(action);
        bucket.or_insert_with(|| Bucket::full(limit))
    }

    /// Records the outcome of a call, and adjusts the action's rate. `spread` is an arbitrary
    /// number that adds jitter to the pause after throttling.
    ///
    /// If the [`Level`] changes as a result, returns the new level and the reason.
    pub fn record_outcome(
        &mut self,
        action: Action,
        heard: CallOutcome,
        spread: u64,
        now_ms: u64,
    ) -> Option<(Level, String)> {
        match heard {
            CallOutcome::Throttled => self.bucket(action).throttled(now_ms, spread),
            CallOutcome::Answered => self.bucket(action).answered(),
            CallOutcome::Failed => {}
        }
        self.levels.record_outcome(action, heard, now_ms)
    }

    /// Returns the monotonic time at which [`Self::grant`] may next return a ticket. Returns `None`
    /// if no call is waiting, or if the current [`Level`] forbids all waiting calls.
    pub fn next_due_ms(&mut self, now_ms: u64) -> Option<u64> {
        let waiting: Vec<Action> = Action::ALL
            .into_iter()
            .filter(|action| self.lanes(*action).next().is_some())
            .collect();
        let due = waiting
            .into_iter()
            .map(|action| self.bucket(action).due_ms(now_ms));
        let due_ms = due.min()?;
        let probe_ms = match (self.levels.now(), self.probed_at_ms) {
            (Level::CachedOnly, Some(at_ms)) => at_ms + PROBE_EVERY_MS,
            _ => now_ms,
        };
        Some(due_ms.max(probe_ms))
    }

    /// Returns how strictly calls are currently limited in response to failures of the cloud API.
    pub fn level(&self) -> Level {
        self.levels.now()
    }

    pub fn waiting(&self) -> BTreeMap<Lane, usize> {
        let mut waiting = BTreeMap::new();
        for ((_, lane), queue) in &self.queues {
            *waiting.entry(*lane).or_default() += queue.len();
        }
        waiting
    }

    /// Returns the action's current rate, in calls per minute.
    pub fn per_minute(&mut self, action: Action) -> u32 {
        self.bucket(action).per_minute()
    }
}

#[cfg(test)]
mod tests;
