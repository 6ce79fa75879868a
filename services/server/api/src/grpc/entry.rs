//! The entry point for every gRPC call. It identifies and authorises the caller, opens a tracing
//! span, enforces the deadline and records metrics.
//!
//! ADD and DEL are handled here directly, because tonic's layers would cost more than the
//! allocation itself. So are the streams on which nodes watch the pod network and Kubernetes
//! Services. All other calls are passed to tonic.

use super::authorisation::{self, Row};
use super::limits::MESSAGE_BYTES_MAX;
use super::network::{self, Closing, WATCH, WATCH_SERVICES};
use super::network_policy::{REPORT_POLICIES, WATCH_POLICIES};
use super::position::PositionCheck;
use super::principal::Caller;
use super::protocol::{self, CallProtocol};
use super::{ANSWER_FLOWS, EXPORT_FLOWS};
use super::{AllocatorService, Calls, Queries, old_programs, trace};
use berth_client::http2::{CONTENT_TYPE, Incoming, encode, read_message};
use berth_proto::v1::RefusalCode;
use berth_telemetry::attributes;
use berthd_replica::status;
use berthd_watch::network::Network;
use berthd_watch::network_policy::NetworkPolicies;
use berthd_watch::services::Services;
use bytes::Bytes;
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use http::{HeaderMap, HeaderValue, Request, Response, header};
use prost::Message;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::service::Routes;
use tonic::{Code, Status};
use tower::Service;
use tracing::{Instrument, Span, debug};

const ALLOCATE: &str = "/berth.v1.Allocator/Allocate";
const STATUS: &str = "/berth.v1.Allocator/Status";
const RELEASE: &str = "/berth.v1.Allocator/Release";

/// Dispatches the gRPC calls that arrive on one listener.
pub struct Entry {
    /// The identity of the callers that may make changes on a listener without TLS. With TLS, the
    /// identity comes from the client certificate.
    pub without_certificate: Caller,
    /// The metrics in which each call is recorded.
    pub calls: Calls,
    /// The tonic services that this listener offers.
    pub routes: Routes,
    /// The service that handles ADD and DEL. Only set on the listener for clients.
    pub allocator: Option<AllocatorService>,
    /// The low-priority threads that run expensive queries. Only set on the listener for clients.
    pub queries: Option<Queries>,
    /// Serves the stream that tells each node on which node every pod address is. Only set on the
    /// listener for clients.
    pub network: Option<Network>,
    /// Serves the stream that tells nodes about Kubernetes Services. It runs on the same thread as
    /// `network`. Only set on the listener for clients.
    pub services: Option<Services>,
    /// The NetworkPolicy service. It has its own thread, which handles the nodes' calls about
    /// policies. Only set on the listener for clients.
    pub policies: Option<NetworkPolicies>,
}

/// A call whose caller has been authorised, with everything needed to send its reply.
struct Call {
    entry: Arc<Entry>,
    row: &'static Row,
    begun: Instant,
    protocol: CallProtocol,
    span: Span,
    respond: SendResponse<Bytes>,
    position: Option<Box<PositionCheck>>,
}

impl Entry {
    /// Authorises one call, and spawns a task that handles it. `caller` is the identity of the
    /// connection's client, or the reason why it could not be identified.
    pub fn serve(
        self: &Arc<Self>,
        caller: &Result<Caller, String>,
        request: Request<RecvStream>,
        mut respond: SendResponse<Bytes>,
    ) {
        let begun = Instant::now();
        let method = request.uri().path();
        let protocol = CallProtocol::of(request.headers(), begun);
        if let Some(status) = protocol.unsupported(&request) {
            let mut response = Response::new(());
            *response.status_mut() = status;
            return drop(respond.send_response(response, true));
        }
        let supported = old_programs::check_call(method, request.headers());
        let (mut caller, row) = match supported.and_then(|()| admit(caller, method)) {
            Ok(admitted) => admitted,
            Err(refused) => {
                debug!(method, reason = refused.message(), "call refused");
                let method = authorisation::find(method).map(|row| row.method);
                self.calls.record(method, Some(&refused), begun.elapsed());
                return protocol.refuse(&mut respond, refused);
            }
        };
        caller.locate(request.headers());
        caller.timeout = protocol.deadline.map(|deadline| deadline - begun);
        let parent = trace::parent(request.headers());
        caller.trace_id = parent.as_ref().map(|parent| parent.trace_id);
        let call = Call {
            entry: Arc::clone(self),
            row,
            begun,
            protocol,
            span: trace::span(row.method, &caller, parent.as_ref()),
            respond,
            position: self.allocator.as_ref().and_then(|allocator| {
                PositionCheck::of(allocator.guard(), &caller, request.headers())
            }),
        };
        if call
            .position
            .as_ref()
            .is_some_and(|check| check.needs_lookup())
        {
            tokio::spawn(call.start_after_lookup(caller, request));
        } else {
            call.start(caller, request);
        }
    }

    /// Records the certificate of a node that has no agent. Called for the first call on each
    /// connection.
    ///
    /// Other nodes' certificates are recorded through their agent's session. Here we use the ADD
    /// and STATUS calls of the CNI plugin, which opens a new connection for each ADD. STATUS calls
    /// let us see a renewed certificate even if no pods start.
    pub fn first_call(&self, caller: &Caller, method: &str) {
        if let Some(allocator) = &self.allocator
            && (method.starts_with(ALLOCATE) || method == STATUS)
        {
            allocator.note_plugin(caller);
        }
    }
}

impl Call {
    /// Checks that the agent has seen no changes that the ledger lacks, and then starts the call.
    /// The check reads the history. It runs to completion even if the caller disconnects, because
    /// it may start a recovery.
    async fn start_after_lookup(mut self, mut caller: Caller, request: Request<RecvStream>) {
        let method = self.row.method;
        if let Some(check) = &mut self.position
            && let Err(refused) = check.look_up(&mut caller, method).await
        {
            self.entry
                .calls
                .record(Some(method), Some(&refused), self.begun.elapsed());
            return self.protocol.refuse(&mut self.respond, refused);
        }
        self.start(caller, request);
    }

    fn start(self, caller: Caller, mut request: Request<RecvStream>) {
        if [WATCH, WATCH_SERVICES].contains(&self.row.method)
            && let Some(network) = self.entry.network.clone()
        {
            let runtime = network.runtime().clone();
            runtime.spawn(self.watch(network, caller, request));
            return;
        }
        // Leave compressed requests to tonic, which returns an error that tells the caller what to
        // do instead.
        let is_plain = !request.headers().contains_key("grpc-encoding");
        match (self.row.method, self.entry.allocator.clone()) {
            (ALLOCATE, Some(allocator)) if is_plain => {
                let add = move |message| allocator.add(&caller, message);
                tokio::spawn(self.unary(request.into_body(), add))
            }
            (RELEASE, Some(allocator)) if is_plain => {
                let del = |message| async move { allocator.del(&caller, message).await };
                tokio::spawn(self.unary(request.into_body(), del))
            }
            (method, _) => {
                request.extensions_mut().insert(caller);
                match (self.entry.queries.clone(), self.entry.policies.clone()) {
                    (_, Some(policies)) if [WATCH_POLICIES, REPORT_POLICIES].contains(&method) => {
                        policies.runtime().spawn(self.routed(request))
                    }
                    (Some(queries), _)
                        if Queries::is_query(method)
                            || [ANSWER_FLOWS, EXPORT_FLOWS].contains(&method) =>
                    {
                        queries.spawn(self.routed(request))
                    }
                    _ => tokio::spawn(self.routed(request)),
                }
            }
        };
    }

    /// Handles a unary call without tonic: decodes the request, runs `handle` and sends its reply.
    /// Returns `None` if the call failed or the caller has disconnected.
    async fn unary<Q: Message + Default, S: Message, F>(
        mut self,
        mut body: RecvStream,
        handle: impl FnOnce(Q) -> F,
    ) -> Option<()>
    where
        F: Future<Output = Result<S, Status>>,
    {
        let work = pin!(async {
            let answer = handle(request_message(&mut body).await?);
            Ok(encode(&answer.await?))
        });
        let message = self.run(work).await?;
        let mut stream = self.begin_response()?;
        stream.send_data(message, false).ok()?;
        let mut trailers = HeaderMap::with_capacity(1);
        trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"));
        stream.send_trailers(trailers).ok()
    }

    async fn watch(
        mut self,
        network: Network,
        caller: Caller,
        mut request: Request<RecvStream>,
    ) -> Option<()> {
        let closing: Closing = request.extensions_mut().remove()?;
        let services = self
            .entry
            .services
            .clone()
            .filter(|_| self.row.method == WATCH_SERVICES);
        let begun = pin!(async {
            let body = request.body_mut();
            Ok(match services {
                Some(services) => {
                    network::begin_services(&services, &caller, request_message(body).await?)
                        .await?
                }
                None => network::begin(&network, &caller, request_message(body).await?).await?,
            })
        });
        let watcher = self.run(begun).await?;
        let stream = self.begin_response()?;
        let protocol = self.protocol;
        // End the call's tracing span now, so that it does not cover the whole lifetime of the
        // stream.
        drop(self);
        network::stream(&network, watcher, closing, protocol, stream).await
    }

    fn begin_response(&mut self) -> Option<SendStream<Bytes>> {
        let mut response = Response::new(());
        response
            .headers_mut()
            .insert(header::CONTENT_TYPE, CONTENT_TYPE);
        self.send_head(response)
    }

    fn send_head(&mut self, mut response: Response<()>) -> Option<SendStream<Bytes>> {
        if let Some(check) = &self.position {
            check.answer(self.row.method, response.headers_mut());
        }
        self.respond.send_response(response, false).ok()
    }

    async fn routed(mut self, request: Request<RecvStream>) -> Option<()> {
        let mut routes = self.entry.routes.clone();
        let work = pin!(async {
            // The router can be called without polling it for readiness, because it is always
            // ready.
            let Ok(response) = routes
                .call(request.map(|body| Body::new(Incoming(body))))
                .await;
            Status::from_header_map(response.headers())
                .map(protocol::from_tonic)
                .map_or(Ok(response), Err)
        });
        let (head, body) = self.run(work).await?.into_parts();
        let stream = self.send_head(Response::from_parts(head, ()))?;
        let protocol = self.protocol;
        // End the call's tracing span now, so that it does not cover the sending of a streamed
        // reply.
        drop(self);
        protocol.send(body, stream).await
    }

    /// Runs `work` with a time limit, and records the result in the metrics. The limit is the
    /// caller's deadline or the method's timeout, whichever comes first.
    ///
    /// If `work` fails, sends the error to the caller and returns `None`. Cancels `work` if the
    /// caller disconnects.
    async fn run<T>(
        &mut self,
        work: Pin<&mut impl Future<Output = Result<T, Status>>>,
    ) -> Option<T> {
        let now = Instant::now();
        let left = self.protocol.deadline.map(|at| at.duration_since(now));
        let limit = self
            .row
            .deadline
            .into_iter()
            .chain(left)
            .min()
            .unwrap_or(Duration::MAX);
        let done = if limit.is_zero() {
            // The caller's deadline has already passed, so do not start the work.
            None
        } else {
            tokio::select! {
                biased;
                done = tokio::time::timeout(limit, work.instrument(self.span.clone())) => done.ok(),
                _ = poll_fn(|context| self.respond.poll_reset(context)) => return None,
            }
        };
        if done.is_none() && self.row.deadline != Some(limit) {
            let refusal = protocol::deadline_exceeded();
            attributes::rpc_ended(&self.span, Some(&refusal));
            self.protocol.refuse(&mut self.respond, refusal);
            return None;
        }
        let done = done.unwrap_or_else(|| Err(timeout_status(limit)));
        let refusal = done.as_ref().err();
        attributes::rpc_ended(&self.span, refusal);
        self.entry
            .calls
            .record(Some(self.row.method), refusal, self.begun.elapsed());
        done.map_err(|refused| self.protocol.refuse(&mut self.respond, refused))
            .ok()
    }
}

async fn request_message<Q: Message + Default>(body: &mut RecvStream) -> Result<Q, Status> {
    let message = read_message(body, MESSAGE_BYTES_MAX).await?;
    message.ok_or_else(|| {
        Status::internal("the client ended its gRPC call without sending a request message; retry the call, and report a bug in the \
            client if it recurs")
    })
}

/// Checks that the caller is identified and that its role may call this method. Returns the caller
/// and the method's row in the authorisation table.
pub(super) fn admit(
    caller: &Result<Caller, String>,
    method: &str,
) -> Result<(Caller, &'static Row), Status> {
    let denied = |message| status::refused(RefusalCode::Denied, message);
    let caller = caller.clone().map_err(denied)?;
    let row = authorisation::find(method).ok_or_else(|| {
        Status::unimplemented(format!(
            "this server does not implement the method {method}; if the client is newer, upgrade the servers"
        ))
    })?;
    if row.allows(caller.role) {
        return Ok((caller, row));
    }
    if caller.principal == Caller::anonymous().principal && caller.certificate.is_none() {
        return Err(denied(format!(
            "this server has no certificates, so only root, the server's user and the members of its group may call {method}; \
             use sudo, or join that group, for example with `sudo usermod --append --groups berth $USER`"
        )));
    }
    let Caller {
        principal, role, ..
    } = caller;
    Err(denied(format!(
        "{principal} may not call {method}: its certificate has the role {role}; use a certificate with a role that allows this call"
    )))
}

/// Returns the status for a call that reached the server's timeout. It states that the outcome is
/// unknown, because the request may still have taken effect.
pub(super) fn timeout_status(deadline: Duration) -> Status {
    let seconds = deadline.as_secs();
    let refused = status::refused(
        RefusalCode::OutcomeUnknown,
        format!(
            "the request timed out on the server after {seconds} s and may or may not have taken effect; retry it"
        ),
    );
    let details = refused.details().to_vec();
    Status::with_details(Code::DeadlineExceeded, refused.message(), details.into())
}

#[cfg(test)]
mod tests;
