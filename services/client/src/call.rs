//! Runs one call to the servers, retrying until it gets a result or the deadline passes. The module
//! `plan` decides which server to try and when, and this module does the I/O.

mod plan;
mod verdict;

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use berth_proto::v1::{Refusal, RefusalCode};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until};
use tonic::{Request, Response, Status};

use crate::Channel;
use crate::client::{Client, SANDBOX_HEADER};
use crate::error::{Attempt, Error};
use crate::ledger::{self, REPLACED_FIELD};
use crate::methods::Carried;
use crate::route::{Connection, Failure, Route};
use crate::trust::Distrust;
use plan::Plan;
use verdict::{Verdict, classify};

/// Describes how a gRPC method may be retried.
#[derive(Clone, Copy)]
pub(crate) struct Method {
    /// True if the method is idempotent, so that it is safe to send again.
    pub(crate) repeatable: bool,
    /// True if the response is a stream. The deadline then applies only to opening the stream.
    pub(crate) stream: bool,
    /// The minimum time that must remain before the deadline to send the request again.
    pub(crate) min_time_left: Duration,
}

struct Call<'a, Q, S, F, M> {
    client: &'a Client,
    method: Method,
    request: Q,
    send: M,
    deadline: Instant,
    routes: Vec<Arc<Route>>,
    plan: Plan,
    running: FuturesUnordered<Pin<Box<dyn Future<Output = Event<S>> + Send>>>,
    /// The last failure of each endpoint, by its index in `routes`.
    failures: BTreeMap<usize, String>,
    /// The indexes of the endpoints where one side rejected the other's TLS certificate, each
    /// with true if ours was rejected as revoked.
    distrusted: BTreeMap<usize, bool>,
    temporary_refusal: Option<Box<Refusal>>,
    sent: bool,
    answer: std::marker::PhantomData<fn() -> F>,
}

enum Event<S> {
    Dialled(usize, Result<Connection, Failure>),
    Answered(usize, Connection, Result<Response<S>, Status>),
}

/// Converts the status that ended a stream into an error, using the server's refusal if the status
/// has one.
pub(crate) fn stream_error(endpoint: &str, status: &Status) -> Error {
    match crate::details::refusal(status) {
        Some(refusal) => Error::Refused(Box::new(refusal)),
        None => Error::Protocol {
            endpoint: endpoint.to_owned(),
            code: status.code(),
            message: status.message().to_owned(),
        },
    }
}

/// Sends the request with `send`, and retries on any endpoint until there is a result or the
/// deadline passes.
pub(crate) async fn run<Q, S, F, M>(
    client: &Client,
    method: Method,
    request: Q,
    send: M,
) -> Result<S, Error>
where
    Q: Carried,
    S: 'static,
    F: Future<Output = Result<Response<S>, Status>> + Send + 'static,
    M: Fn(Channel, Request<Q>) -> F,
{
    let now = Instant::now();
    let routes = client.routes();
    let mut call = Call {
        client,
        method,
        request,
        send,
        deadline: client.time_limit.deadline(now),
        plan: Plan::new(routes.len(), method.repeatable, now),
        routes,
        running: FuturesUnordered::new(),
        failures: BTreeMap::new(),
        distrusted: BTreeMap::new(),
        temporary_refusal: None,
        sent: false,
        answer: std::marker::PhantomData,
    };
    call.run().await
}

// === impl Call ===

impl<Q, S, F, M> Call<'_, Q, S, F, M>
where
    Q: Carried,
    S: 'static,
    F: Future<Output = Result<Response<S>, Status>> + Send + 'static,
    M: Fn(Channel, Request<Q>) -> F,
{
    async fn run(&mut self) -> Result<S, Error> {
        loop {
            self.start();
            let due = self
                .plan
                .due()
                .map_or(self.deadline, |due| due.min(self.deadline));
            tokio::select! {
                biased;
                Some(event) = self.running.next() => {
                    if let Some(outcome) = self.take(event) {
                        return outcome;
                    }
                }
                () = sleep_until(due) => {
                    if Instant::now() >= self.deadline {
                        return Err(self.deadline_error());
                    }
                }
            }
        }
    }

    /// Starts every connection attempt or request that the retry plan has due now.
    fn start(&mut self) {
        while let Some(at) = self.plan.start(Instant::now()) {
            match self.routes[at].ready() {
                Some(connection) => self.dialled(at, connection),
                None => {
                    let route = Arc::clone(&self.routes[at]);
                    let dial = async move { Event::Dialled(at, route.connect().await) };
                    self.running.push(Box::pin(dial));
                }
            }
        }
    }

    fn dialled(&mut self, at: usize, connection: Connection) {
        let now = Instant::now();
        let enough = self.deadline.saturating_duration_since(now) >= self.method.min_time_left;
        if !self.plan.may_send(at, enough || !self.sent, now) {
            return;
        }
        self.sent = true;
        let request = self.build_request(now);
        let answer = (self.send)(connection.channel.clone(), request);
        let answer = async move { Event::Answered(at, connection, answer.await) };
        self.running.push(Box::pin(answer));
    }

    fn build_request(&self, now: Instant) -> Request<Q> {
        let remaining = self.deadline.saturating_duration_since(now);
        let mut message = self.request.clone();
        message.set_remaining(remaining);
        let mut request = Request::new(message);
        if !self.method.stream {
            request.set_timeout(remaining);
        }
        if let Some(traceparent) = &self.client.traceparent {
            request
                .metadata_mut()
                .insert("traceparent", traceparent.clone());
        }
        if let Some(sandbox) = &self.client.sandbox {
            request
                .metadata_mut()
                .insert(SANDBOX_HEADER, sandbox.clone());
        }
        if let Some(tracker) = &self.client.tracker {
            ledger::insert(&tracker.position(), request.metadata_mut());
        }
        request
    }

    fn take(&mut self, event: Event<S>) -> Option<Result<S, Error>> {
        match event {
            Event::Dialled(at, Ok(connection)) => {
                self.dialled(at, connection);
                None
            }
            Event::Dialled(at, Err(Failure::Distrust(distrust))) => {
                self.distrust(at, distrust).map(Err)
            }
            Event::Dialled(at, Err(Failure::Unreachable(reason))) => {
                self.distrusted.remove(&at);
                self.failures.insert(at, reason);
                self.plan.failed(at, Instant::now());
                let nobody = self.plan.is_unreachable() && !self.client.wait_for_server();
                nobody.then(|| {
                    Err(Error::Unreachable {
                        attempts: self.attempts(),
                    })
                })
            }
            Event::Answered(at, _, Ok(response)) => {
                self.routes[at].mark_answered();
                self.client.prefer(&self.routes[at]);
                if let Some(tracker) = &self.client.tracker {
                    tracker.answered(ledger::get(response.metadata()));
                }
                Some(Ok(response.into_inner()))
            }
            Event::Answered(at, connection, Err(status)) => {
                self.refused(at, &connection, status).map(Err)
            }
        }
    }

    fn refused(&mut self, at: usize, connection: &Connection, status: Status) -> Option<Error> {
        let now = Instant::now();
        let endpoint = self.routes[at].name();
        let verdict = classify(endpoint, self.routes[at].own_file(), status);
        if !matches!(
            verdict,
            Verdict::Broken(_) | Verdict::Distrust(_) | Verdict::TooLate
        ) {
            self.routes[at].mark_answered();
        }
        match verdict {
            Verdict::Final(error) => {
                if matches!(error, Error::Refused(_)) {
                    self.client.prefer(&self.routes[at]);
                }
                return Some(error);
            }
            Verdict::NotLeader { refusal, .. } if self.client.is_pinned() => {
                return Some(Error::Refused(refusal));
            }
            Verdict::NotLeader { refusal, .. } if refusal.field == REPLACED_FIELD => {
                if let Some(tracker) = &self.client.tracker {
                    tracker.met_replaced(endpoint, &refusal.message);
                }
                self.failures
                    .insert(at, format!("says that {}", refusal.message));
                self.plan.failed(at, now);
            }
            Verdict::NotLeader { leader, .. } => {
                let named = leader.as_deref();
                let hint = named.map_or("and knows no leader".into(), |to| format!("but {to} is"));
                self.failures
                    .insert(at, format!("is not the leader, {hint}"));
                match named.and_then(|leader| self.follow(at, leader)) {
                    Some(to) => self.plan.hinted(at, to, now),
                    None => self.plan.failed(at, now),
                }
            }
            Verdict::NotNow { refusal, .. }
                if refusal.code() == RefusalCode::OutcomeUnknown && !self.method.repeatable =>
            {
                return Some(Error::Refused(refusal));
            }
            Verdict::NotNow { wait, refusal } => {
                self.failures.insert(at, refusal.message.clone());
                self.temporary_refusal = Some(refusal);
                self.plan.retry_later(at, wait, now);
            }
            Verdict::Broken(reason) => {
                let reason = self.routes[at].explain_broken(reason);
                self.routes[at].forget(connection);
                if !self.method.repeatable {
                    let endpoint = endpoint.to_owned();
                    return Some(Error::OutcomeUnknown { endpoint, reason });
                }
                self.failures.insert(at, reason);
                self.plan.failed(at, now);
            }
            Verdict::Distrust(distrust) => {
                self.routes[at].forget(connection);
                return self.distrust(at, distrust);
            }
            Verdict::TooLate => {
                self.failures.insert(at, "did not answer in time".into());
                self.plan.failed(at, now);
            }
        }
        None
    }

    /// Records that one side rejected the other's certificate. Another server may still work, so
    /// this returns an error only once every endpoint has failed in this way.
    fn distrust(&mut self, at: usize, distrust: Distrust) -> Option<Error> {
        self.failures.insert(at, distrust.reason);
        self.distrusted.insert(at, distrust.is_revoked);
        self.plan.failed(at, Instant::now());
        (self.distrusted.len() == self.routes.len()).then(|| Error::Distrusted {
            attempts: self.attempts(),
        })
    }

    /// Follows a server's hint about who the leader is. Returns the leader's index in `routes`, and
    /// adds the leader to `routes` if it is new. Returns `None` if the hint must not be followed.
    fn follow(&mut self, from: usize, leader: &str) -> Option<usize> {
        let route = self.client.hinted(&self.routes[from], leader)?;
        let known = self
            .routes
            .iter()
            .position(|known| Arc::ptr_eq(known, &route));
        Some(known.unwrap_or_else(|| {
            self.routes.push(route);
            self.plan.add_route();
            self.routes.len() - 1
        }))
    }

    fn deadline_error(&mut self) -> Error {
        Error::DeadlineExceeded {
            sent: self.sent,
            refusal: self.temporary_refusal.take(),
            attempts: self.attempts(),
        }
    }

    /// Describes the outcome at each endpoint that was tried, including attempts that are still in
    /// progress.
    fn attempts(&self) -> Vec<Attempt> {
        let attempt = |(at, route): (usize, &Arc<Route>)| {
            let failure = match self.failures.get(&at) {
                Some(failure) => failure.clone(),
                None => self.plan.describe_pending(at)?.to_owned(),
            };
            let endpoint = route.name().to_owned();
            let is_revoked = self.distrusted.get(&at) == Some(&true);
            Some(Attempt {
                endpoint,
                failure,
                is_revoked,
            })
        };
        self.routes.iter().enumerate().filter_map(attempt).collect()
    }
}
