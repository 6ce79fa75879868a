//! Decides which endpoint a call tries next, and when. It does no I/O, and is given each event and
//! the current time.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use crate::random::jittered;

/// How long to wait for a connection before also trying the next endpoint. Within a data centre,
/// connecting to a healthy server takes less than this.
const CONNECT_HEDGE: Duration = Duration::from_millis(150);
/// How long to wait for a response before also asking another server, in case the first one is
/// frozen.
///
/// A healthy server takes longer only if the request has to wait for an address. We then ask the
/// other servers about once a second, and they just name the first server as the leader.
const ANSWER_HEDGE: Duration = Duration::from_secs(1);
/// The first pause after all endpoints have failed. It doubles each time, because the cause may be
/// an election, which takes about a second.
const BACKOFF_FIRST: Duration = Duration::from_millis(50);
/// The longest pause after all endpoints have failed. It is short, so that a caller does not keep
/// sleeping after a leader election has finished. Frequent retries are fine, because asking for the
/// leader is cheap.
const BACKOFF_MAX: Duration = Duration::from_millis(250);
/// The maximum number of leader hints to follow in a row. More than that means that the servers are
/// pointing at each other in a loop.
const HOPS_MAX: u32 = 4;

pub(super) struct Plan {
    routes: Vec<RouteState>,
    /// The endpoints that have not been tried yet in this pass, in order.
    ahead: VecDeque<usize>,
    passes: u32,
    hops: u32,
    repeatable: bool,
    next_start: Option<Instant>,
    /// The time at which a request was last sent.
    asked_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RouteState {
    /// No connection attempt or request is in progress on this endpoint.
    Idle,
    Dialling,
    /// A request was sent, and its response has not arrived.
    Asked,
}

// === impl Plan ===

impl Plan {
    /// Creates the plan for a call with `routes` endpoints. They are numbered from 0, and tried in
    /// that order.
    pub(super) fn new(routes: usize, repeatable: bool, now: Instant) -> Self {
        Self {
            routes: vec![RouteState::Idle; routes],
            ahead: (0..routes).collect(),
            passes: 0,
            hops: 0,
            repeatable,
            next_start: Some(now),
            asked_at: None,
        }
    }

    /// Adds an endpoint, without scheduling an attempt on it.
    pub(super) fn add_route(&mut self) {
        self.routes.push(RouteState::Idle);
    }

    /// Returns the time at which `start` should next be called, if any.
    pub(super) fn due(&self) -> Option<Instant> {
        self.next_start
    }

    /// Returns the index of the endpoint to connect to now, or `None` if no attempt is due.
    pub(super) fn start(&mut self, now: Instant) -> Option<usize> {
        self.next_start.filter(|due| *due <= now)?;
        if self.ahead.is_empty() {
            self.ahead.extend(0..self.routes.len());
        }
        while let Some(at) = self.ahead.pop_front() {
            if self.routes[at] == RouteState::Idle {
                self.routes[at] = RouteState::Dialling;
                self.next_start = Some(now + CONNECT_HEDGE);
                return Some(at);
            }
        }
        // Every remaining endpoint already has an attempt in progress, so check again later.
        self.next_start = Some(now + ANSWER_HEDGE);
        None
    }

    /// Decides whether to send the request on an endpoint that has just connected. Returns false
    /// if:
    /// - there is not `enough` time left for a response,
    /// - another server got the request less than `ANSWER_HEDGE` ago and has not responded, or
    /// - another server is still handling a request that must not be sent twice.
    pub(super) fn may_send(&mut self, at: usize, enough: bool, now: Instant) -> bool {
        self.routes[at] = RouteState::Idle;
        if !enough {
            self.next_start = None;
            return false;
        }
        if self.routes.contains(&RouteState::Asked) {
            let hedge = self
                .asked_at
                .filter(|_| self.repeatable)
                .map(|asked_at| asked_at + ANSWER_HEDGE);
            if hedge.is_none_or(|hedge| now < hedge) {
                self.ahead.push_front(at);
                self.next_start = hedge;
                return false;
            }
        }
        self.routes[at] = RouteState::Asked;
        self.asked_at = Some(now);
        self.next_start = self.repeatable.then_some(now + ANSWER_HEDGE);
        true
    }

    /// Records that the endpoint could not be reached, lost its connection, or knows of no leader,
    /// and schedules the next attempt.
    pub(super) fn failed(&mut self, at: usize, now: Instant) {
        self.routes[at] = RouteState::Idle;
        let another = self
            .ahead
            .iter()
            .any(|next| self.routes[*next] == RouteState::Idle);
        self.next_start = Some(if another { now } else { self.pass_ended(now) });
    }

    /// Records that the endpoint `at` named `to` as the leader, and schedules the next attempt.
    pub(super) fn hinted(&mut self, at: usize, to: usize, now: Instant) {
        self.routes[at] = RouteState::Idle;
        self.next_start = Some(match self.routes[to] {
            RouteState::Asked => now + ANSWER_HEDGE,
            RouteState::Dialling => now + CONNECT_HEDGE,
            RouteState::Idle if self.hops < HOPS_MAX => {
                self.hops += 1;
                self.ahead.retain(|next| *next != to);
                self.ahead.push_front(to);
                now
            }
            RouteState::Idle => self.pass_ended(now),
        });
    }

    /// Records that the endpoint cannot serve the request right now. Schedules a retry on the same
    /// endpoint, after about `wait` if the server gave one.
    pub(super) fn retry_later(&mut self, at: usize, wait: Option<Duration>, now: Instant) {
        self.routes[at] = RouteState::Idle;
        let backed_off = self.pass_ended(now);
        self.ahead.push_front(at);
        self.next_start = Some(match wait {
            Some(wait) => now + wait / 2 + jittered(wait),
            None => backed_off,
        });
    }

    /// Returns true once every endpoint has been tried and none could be connected to.
    pub(super) fn is_unreachable(&self) -> bool {
        let idle = self.routes.iter().all(|route| *route == RouteState::Idle);
        self.passes > 0 && idle && self.asked_at.is_none()
    }

    /// Describes the attempt that is in progress on this endpoint, for an error message. Returns
    /// `None` if there is none.
    pub(super) fn describe_pending(&self, at: usize) -> Option<&'static str> {
        match self.routes[at] {
            RouteState::Idle => None,
            RouteState::Dialling => Some("did not accept the connection"),
            RouteState::Asked => Some("did not answer"),
        }
    }

    /// Ends the current pass over the endpoints, and returns the time at which the next pass starts
    /// after a backoff.
    fn pass_ended(&mut self, now: Instant) -> Instant {
        let doubled = BACKOFF_FIRST * 2_u32.saturating_pow(self.passes.min(10));
        self.passes += 1;
        self.hops = 0;
        self.ahead.clear();
        now + jittered(doubled.min(BACKOFF_MAX))
    }
}

#[cfg(test)]
mod tests;
