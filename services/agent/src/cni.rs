//! Serves the calls of `berth-cni` on a Unix socket. The agent implements the same gRPC service as
//! the servers, `berth.v1.Allocator`, but only for its own node.
//!
//! To follow an ADD, start at `Service::add`. It calls `attach::run`, which gets the pod's
//! addresses from `allocate::run` and then creates the pod's interface.

mod allocate;
mod attach;
mod call;
mod check;
mod collect;
mod conflicts;
mod offline;
mod outside;
mod release;
mod required;
pub mod socket;
pub mod spool;
mod status;
mod trace;

use std::time::Duration;

use berth_client::SANDBOX_HEADER;
use berth_proto::v1::allocator_server::Allocator;
use berth_proto::v1::*;
use berth_telemetry::{attributes, traceparent_of_current_span};
use tokio::time::Instant;
use tonic::{Request, Response, Status};
use tracing::{Instrument, Span, info_span};

use crate::features::Parts;
use crate::metrics::{Metrics, Outcome};
use crate::pods::record::Key;
use crate::refusal;
use call::Call;

/// The minimum and maximum of a request's `deadline_ms`, as allocator.proto defines them.
const DEADLINE_MS: (u64, u64) = (1_000, 120_000);
/// The agent stops working on a call this long before the plugin's deadline, so that its reply
/// still arrives in time.
const REPLY_MARGIN: Duration = Duration::from_millis(100);

/// The gRPC service that handles the CNI plugin's calls.
#[derive(Clone, Copy)]
pub struct Service {
    pub parts: &'static Parts,
    pub metrics: &'static Metrics,
}

impl Service {
    /// Splits a gRPC request into the call's context and its message. The callback `deadline_ms`
    /// reads the call's time limit from the message. That limit equals the plugin's gRPC timeout.
    fn call<Q>(
        &self,
        request: Request<Q>,
        span: &Span,
        deadline_ms: impl Fn(&Q) -> u64,
    ) -> (Call, Q) {
        let (headers, _, message) = request.into_parts();
        let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let sandbox = header(SANDBOX_HEADER).unwrap_or_default().to_owned();
        let traceparent = header(trace::HEADER);
        // If the agent does not export traces, forward the caller's trace context unchanged.
        let traceparent = span
            .in_scope(traceparent_of_current_span)
            .or(traceparent.map(str::to_owned));
        let timeout_ms = deadline_ms(&message).clamp(DEADLINE_MS.0, DEADLINE_MS.1);
        let deadline = Instant::now() + Duration::from_millis(timeout_ms) - REPLY_MARGIN;
        let client = self.parts.session.client.until(deadline);
        let call = Call {
            session: self.parts.session,
            pods: self.parts.pods,
            kernel: self.parts.kernel,
            scanner: self.parts.scanner,
            cluster: self.parts.cluster,
            announcer: self.parts.announcer,
            flows: self.parts.flows,
            client: match &traceparent {
                Some(traceparent) => client.traced(traceparent),
                None => client,
            },
            traceparent: traceparent.unwrap_or_default(),
            deadline,
            sandbox,
            makes_link: false,
        };
        (call, message)
    }

    fn span<Q>(&self, path: &'static str, request: &Request<Q>) -> Span {
        trace::call(path, request, &self.parts.session.identity.node)
    }

    /// Adds the container, the pod and the addresses to the trace span of a DEL or CHECK. These
    /// calls name only the sandbox, so the pod is looked up in the agent's records.
    fn describe(&self, span: &Span, key: &Key) {
        if span.is_disabled() {
            return;
        }
        attributes::container(span, &key.container_id);
        let attachments = self.parts.pods.attachments();
        if let Some(known) = attachments
            .matching(key)
            .first()
            .and_then(|key| attachments.get(key))
        {
            trace::describe_pod(span, known.pod.as_ref());
            attributes::addresses(span, &known.addresses);
        }
    }

    /// Handles an ADD. The work is registered as in flight, so that a DEL for the same interface
    /// can cancel it.
    async fn add(
        &self,
        rpc: &Span,
        request: Request<AllocateRequest>,
    ) -> Result<Response<AllocateResponse>, Status> {
        let started = Instant::now();
        let span = rpc.in_scope(|| info_span!("allocate"));
        let (call, request) = self.call(request, &span, |request| request.deadline_ms);
        trace::describe_pod(rpc, request.pod.as_ref());
        let key = required::key(request.attachment.as_ref())?;
        attributes::container(rpc, &key.container_id);
        required::field("invoked_at_ms", &request.invoked_at_ms)?;
        let work = attach::run(call, self.parts, key.clone(), request).instrument(span);
        let outcome = self.parts.pods.in_flight.run(key, work).await.unwrap_or_else(|| {
            Err(refusal::refusal(
                RefusalCode::Tombstone,
                "the ADD was cancelled, because the container runtime sent a DEL for the same interface before it finished; no action is \
                 needed",
            ))
        });
        // A generation of 0 means that the agent assigned the address itself, because the servers
        // give every allocation a non-zero generation.
        let ended = Outcome::classify(&outcome, |response| response.generation == 0);
        self.metrics.record_call("ADD", started, ended);
        if let Ok(response) = &outcome {
            attributes::addresses(
                rpc,
                response.addresses.iter().map(|assigned| &assigned.address),
            );
        }
        into_response(outcome)
    }

    async fn del(
        &self,
        rpc: &Span,
        request: Request<ReleaseRequest>,
    ) -> Result<Response<ReleaseResponse>, Status> {
        let started = Instant::now();
        let span = rpc.in_scope(|| info_span!("release"));
        let (call, request) = self.call(request, &span, |request| request.deadline_ms);
        let key = required::container(request.attachment.as_ref())?;
        self.describe(rpc, &key);
        required::field("invoked_at_ms", &request.invoked_at_ms)?;
        let outcome = release::run(call, key, request).instrument(span).await;
        // A revision of 0 means that the DEL was only queued, and has not reached the servers yet.
        let ended = Outcome::classify(&outcome, |done| done.released && done.revision == 0);
        self.metrics.record_call("DEL", started, ended);
        into_response(outcome)
    }

    async fn check_attachment(
        &self,
        rpc: &Span,
        request: Request<CheckRequest>,
    ) -> Result<Response<CheckResponse>, Status> {
        let started = Instant::now();
        let span = rpc.in_scope(|| info_span!("check"));
        let (call, request) = self.call(request, &span, |_| DEADLINE_MS.0);
        let key = required::key(request.attachment.as_ref())?;
        self.describe(rpc, &key);
        required::field("addresses", &request.addresses)?;
        let outcome = check::run(call, &key, request).instrument(span).await;
        let ended = Outcome::classify(&outcome, |_| false);
        self.metrics.record_call("CHECK", started, ended);
        into_response(outcome)
    }

    async fn collect_garbage(
        &self,
        rpc: &Span,
        request: Request<CollectRequest>,
    ) -> Result<Response<CollectResponse>, Status> {
        let span = rpc.in_scope(|| info_span!("collect"));
        let (call, request) = self.call(request, &span, |_| collect::DEADLINE_MS);
        required::field("cluster", &request.cluster)?;
        required::field("network", &request.network)?;
        required::field("invoked_at_ms", &request.invoked_at_ms)?;
        for valid in &request.valid {
            required::field("valid.container_id", &valid.container_id)?;
            required::field("valid.interface", &valid.interface)?;
        }
        into_response(collect::run(call, request).instrument(span).await)
    }
}

#[tonic::async_trait]
impl Allocator for Service {
    async fn allocate(
        &self,
        request: Request<AllocateRequest>,
    ) -> Result<Response<AllocateResponse>, Status> {
        let rpc = self.span("/berth.v1.Allocator/Allocate", &request);
        trace::record_outcome(&rpc, self.add(&rpc, request).await)
    }

    /// Always fails, because the agent does not support this call. A runtime adds one interface at
    /// a time, and the agent must prepare each one separately. The servers still allocate all of a
    /// pod's interfaces together.
    async fn allocate_all(
        &self,
        _: Request<AllocateAllRequest>,
    ) -> Result<Response<AllocateAllResponse>, Status> {
        into_response(Err(refusal::refusal(
            RefusalCode::Invalid,
            "berth-agent allocates only one interface per call; to allocate all of a pod's interfaces together, list them in its annotation \
             berth.io/interfaces",
        )))
    }

    async fn release(
        &self,
        request: Request<ReleaseRequest>,
    ) -> Result<Response<ReleaseResponse>, Status> {
        let rpc = self.span("/berth.v1.Allocator/Release", &request);
        trace::record_outcome(&rpc, self.del(&rpc, request).await)
    }

    async fn check(
        &self,
        request: Request<CheckRequest>,
    ) -> Result<Response<CheckResponse>, Status> {
        let rpc = self.span("/berth.v1.Allocator/Check", &request);
        trace::record_outcome(&rpc, self.check_attachment(&rpc, request).await)
    }

    async fn collect(
        &self,
        request: Request<CollectRequest>,
    ) -> Result<Response<CollectResponse>, Status> {
        let rpc = self.span("/berth.v1.Allocator/Collect", &request);
        trace::record_outcome(&rpc, self.collect_garbage(&rpc, request).await)
    }

    async fn status(
        &self,
        request: Request<StatusRequest>,
    ) -> Result<Response<StatusResponse>, Status> {
        let rpc = self.span("/berth.v1.Allocator/Status", &request);
        let span = rpc.in_scope(|| info_span!("status"));
        let (call, request) = self.call(request, &span, |_| DEADLINE_MS.0);
        let outcome = status::run(call, self.parts, request)
            .instrument(span)
            .await;
        trace::record_outcome(&rpc, into_response(outcome))
    }
}

fn into_response<T>(outcome: Result<T, Box<Refusal>>) -> Result<Response<T>, Status> {
    outcome
        .map(Response::new)
        .map_err(|refusal| refusal::status(&refusal))
}
