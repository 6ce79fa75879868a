//! The gRPC service that CNI plugins and node agents call for ADD, DEL, CHECK, GC and STATUS. It
//! decodes each call, checks that the caller acts only for its own node, and passes the call on to
//! the leader's admission gate.

use super::authorisation::Role;
use super::decode;
use super::principal::Caller;
use super::trace;
use berth_domain::Ledger;
use berth_domain::id::*;
use berth_proto::v1::allocator_server::Allocator;
use berth_proto::v1::*;
use berth_telemetry::attributes;
use berthd_facts::{Facts, Lookup};
use berthd_leader::guard::LedgerGuard;
use berthd_leader::registration::{BootCall, BootNote};
use berthd_leader::wall_clock::now_wall_ms;
use berthd_leader::{Backend, in_use, return_command};
use berthd_replica::failure::Failure;
use berthd_replica::request;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Request, Response, Status};
use tracing::Span;

mod check;
mod definition;
mod encode;
mod first_add;
mod omitted;
mod requests;

pub use encode::gateway;
pub(super) use encode::{assigned, fencing, fencing_of};
pub(super) use requests::allocate;
use requests::{allocate_all, collect, release};

/// An ADD is answered at least this long before its deadline. This is documented in
/// allocator.proto.
const REPLY_MARGIN_MS: u64 = 500;

#[derive(Clone)]
pub struct AllocatorService {
    /// Wrapped in an `Arc`, because the service is cloned for every ADD.
    backend: Arc<Backend>,
}

// === impl AllocatorService ===

impl AllocatorService {
    pub fn new(backend: Backend) -> Self {
        Self {
            backend: Arc::new(backend),
        }
    }

    pub(super) fn guard(&self) -> &Arc<LedgerGuard> {
        &self.backend.guard
    }

    /// Records the caller's client certificate in a background task, if the caller is a node
    /// without an agent.
    pub(super) fn note_plugin(&self, caller: &Caller) {
        if let Some(note) = caller.certificate_note(false) {
            tokio::spawn(self.backend.registration.clone().record_certificate(note));
        }
    }

    /// Handles a CNI ADD. This is not an `async fn`, so that the request message is decoded at once
    /// and the future does not have to store it.
    pub(super) fn add(
        self,
        caller: &Caller,
        request: AllocateRequest,
    ) -> impl Future<Output = Result<AllocateResponse, Status>> + use<> {
        let span = Span::current();
        trace::describe_add(&span, &request);
        // Detect a request from `berthctl import`. Such a request asks for specific addresses.
        // Unlike an agent's request, it has no session. Unlike a CNI plugin's request, it has no
        // `host-local` leases and no description of the main plugin.
        let is_import = request.session_epoch == 0
            && request.host_local.is_none()
            && request.main_plugin.is_none()
            && !request.requested_addresses.is_empty();
        let request = self
            .decode_and_authorise(caller, request)
            .map_err(Status::from);
        let certificate = caller
            .certificate
            .clone()
            .filter(|_| caller.role == Role::Node);
        let note = request.as_ref().ok().and_then(|add| boot_note(caller, add));
        async move {
            let mut request = request?;
            if note.is_some() {
                Box::pin(
                    self.backend
                        .registration
                        .record_boot(note.as_deref().cloned()),
                )
                .await?;
            }
            let egress_deadline = self.egress_deadline(&request).await?;
            if egress_deadline.is_some() {
                // Don't use the addresses that the agent offers for this pod. The ADD can still
                // fail after the allocation, while it waits for egress rules. The agent would then
                // give the offered addresses to another pod, although they are allocated.
                Arc::make_mut(&mut request).offered.clear();
            }
            if !omitted::is_ordered(&request.boot, request.invoked_at_ms) {
                Box::pin(omitted::check_add(&self.backend, &request)).await?;
            }
            let _kept = if is_import {
                Box::pin(self.backend.auditor.free_for_import(&request)).await
            } else {
                Vec::new()
            };
            let allocated = match self.backend.admission.allocate(Arc::clone(&request)).await {
                Err(failure) if self.backend.registration.is_first_add(&request, &failure) => {
                    Box::pin(first_add::allocate(
                        &self.backend,
                        &request,
                        certificate,
                        note,
                    ))
                    .await
                }
                allocated => allocated,
            };
            let allocated = match (allocated, egress_deadline) {
                (Ok(allocated), Some(deadline)) => {
                    let admitted = Box::pin(self.backend.egress.admit(&allocated, deadline)).await;
                    admitted.map(|()| allocated)
                }
                (allocated, _) => allocated,
            };
            let failure = match allocated {
                Ok(allocated) => {
                    let response = encode::allocated(&allocated, self.backend.reads.facts());
                    attributes::addresses(
                        &span,
                        response.addresses.iter().map(|assigned| &assigned.address),
                    );
                    return Ok(response);
                }
                Err(failure) => omitted::explain_add(failure, &request),
            };
            let failure = Box::pin(self.explain_failure(failure, Arc::clone(&request))).await;
            self.backend
                .refusals
                .count(&request, &failure, now_wall_ms());
            Err(failure.into())
        }
    }

    /// Returns the time until which the ADD may wait for its node to apply egress rules, or `None`
    /// if the pod's namespace has no egress claim.
    async fn egress_deadline(
        &self,
        request: &request::Allocate,
    ) -> Result<Option<Instant>, Failure> {
        let covers = self
            .backend
            .egress
            .has_claim_in_namespace(&request.key.cluster, &request.pod.namespace);
        let wait = Duration::from_millis(request.deadline_ms.saturating_sub(REPLY_MARGIN_MS));
        Ok(covers.await?.then(|| Instant::now() + wait))
    }

    fn decode_and_authorise(
        &self,
        caller: &Caller,
        mut request: AllocateRequest,
    ) -> Result<Arc<request::Allocate>, Failure> {
        let leases = request.host_local.take();
        let request = Arc::new(allocate(caller, request)?);
        require_own_node(caller, &request.node)?;
        require_pod_on_node(caller, &request, self.backend.reads.facts())?;
        if let Some(leases) = leases {
            let addresses = leases
                .addresses
                .iter()
                .filter_map(|text| decode::address("host_local", text).ok());
            self.backend
                .auditor
                .report_leases(&request, addresses.collect());
        }
        Ok(request)
    }

    /// Handles a CNI DEL by releasing the attachment's addresses.
    pub(super) async fn del(
        &self,
        caller: &Caller,
        request: ReleaseRequest,
    ) -> Result<ReleaseResponse, Status> {
        let has_session = request.session_epoch != 0;
        let mut request = release(caller, request).map_err(Failure::from)?;
        check::require_own_attachment(&self.backend, caller, &request).await?;
        if let Some(node) = &request.node
            && caller.address.is_some()
            && !has_session
            && caller.may_act_for(node.as_str())
        {
            let call = BootCall::Del(request.machine.clone());
            let note = caller.boot_note(node, &request.boot, call);
            Box::pin(self.backend.registration.record_boot(note)).await?;
        }
        if request.node.is_none()
            || request.named.cluster.is_none()
            || !omitted::is_ordered(&request.boot, request.invoked_at_ms)
        {
            let completed = omitted::complete_del(&self.backend, &mut request);
            Box::pin(berthd_replica::costs::count(completed)).await?;
        }
        let span = Span::current();
        if !span.is_disabled() {
            Box::pin(self.describe_del(&span, request.clone())).await;
        }
        let named = request.named.clone();
        let released = self.backend.admission.release(request).await?;
        if !released.released {
            let container = &named.container;
            let interface = named.interface.as_ref();
            tracing::info!(%container, interface = interface.map(tracing::field::display), "a CNI DEL request found no address to release; no action is needed");
        }
        Ok(ReleaseResponse {
            revision: released.revision.0,
            released: released.released,
        })
    }

    async fn describe_del(&self, span: &Span, request: request::Release) {
        attributes::container(span, request.named.container.as_str());
        if let Some(node) = &request.node {
            attributes::node(span, node.as_str());
        }
        let rows = self
            .backend
            .reads
            .read_stale(move |ledger, _| omitted::targets(ledger, &request));
        // Ignore a failed read, which is only needed for tracing. The DEL itself will report the
        // error.
        if let Some(allocation) = rows.await.unwrap_or_default().first() {
            trace::describe_del(span, allocation);
        }
    }

    /// Improves the error of an ADD that asked for a specific address. If the ADD failed with
    /// `Unavailable` and the address is in use, returns an error that says who uses it.
    async fn explain_failure(&self, failure: Failure, request: Arc<request::Allocate>) -> Failure {
        if request.requested.is_empty() || !matches!(failure, Failure::Unavailable { .. }) {
            return failure;
        }
        let query = move |ledger: &Ledger| {
            let taken = |address: &IpAddr| in_use(ledger, *address, &request);
            // Skip addresses that are lent to an agent. They are being recalled, so the caller
            // should get the original error and retry.
            let is_not_lent = |address: &&IpAddr| return_command(ledger, **address).is_none();
            request.requested.iter().filter(is_not_lent).find_map(taken)
        };
        match self.backend.reads.read(query).await {
            Ok(Some(refusal)) => Failure::Refused(refusal),
            _ => failure,
        }
    }
}

#[tonic::async_trait]
impl Allocator for AllocatorService {
    async fn allocate(
        &self,
        request: Request<AllocateRequest>,
    ) -> Result<Response<AllocateResponse>, Status> {
        let (caller, request) = super::split_request(request)?;
        self.clone().add(&caller, request).await.map(Response::new)
    }

    async fn allocate_all(
        &self,
        request: Request<AllocateAllRequest>,
    ) -> Result<Response<AllocateAllResponse>, Status> {
        let (caller, request) = super::split_request(request)?;
        if let Some(first) = request.interfaces.first() {
            trace::describe_add(&Span::current(), first);
        }
        let requests = allocate_all(&caller, request).map_err(Failure::from)?;
        for request in &requests {
            require_own_node(&caller, &request.node)?;
            require_pod_on_node(&caller, request, self.backend.reads.facts())?;
            omitted::check_add(&self.backend, request).await?;
        }
        let first = requests.first();
        let note = first.and_then(|first| boot_note(&caller, first));
        self.backend
            .registration
            .record_boot(note.as_deref().cloned())
            .await?;
        let egress_deadline = match first {
            Some(first) => self.egress_deadline(first).await?,
            None => None,
        };
        let mut allocated = self.backend.admission.allocate_all(requests.clone()).await;
        if let (Err(failure), Some(first)) = (&allocated, first)
            && self.backend.registration.is_first_add(first, failure)
        {
            allocated =
                first_add::allocate_all(&self.backend, &requests, caller.certificate, note).await;
        }
        if let (Err(failure), Some(first)) = (&mut allocated, first) {
            *failure = omitted::explain_add(failure.clone(), first);
            self.backend.refusals.count(first, failure, now_wall_ms());
        }
        let allocated = allocated?;
        if let Some(deadline) = egress_deadline {
            for interface in &allocated {
                self.backend.egress.admit(interface, deadline).await?;
            }
        }
        let encode = |interface| encode::allocated(interface, self.backend.reads.facts());
        Ok(Response::new(AllocateAllResponse {
            interfaces: allocated.iter().map(encode).collect(),
        }))
    }

    async fn release(
        &self,
        request: Request<ReleaseRequest>,
    ) -> Result<Response<ReleaseResponse>, Status> {
        let (caller, request) = super::split_request(request)?;
        self.del(&caller, request).await.map(Response::new)
    }

    async fn check(
        &self,
        request: Request<CheckRequest>,
    ) -> Result<Response<CheckResponse>, Status> {
        let (caller, request) = super::split_request(request)?;
        let checked = check::check(&self.backend, &caller, request).await?;
        Ok(Response::new(checked))
    }

    async fn collect(
        &self,
        request: Request<CollectRequest>,
    ) -> Result<Response<CollectResponse>, Status> {
        let (caller, request) = super::split_request(request)?;
        let lacks_cluster = request.cluster.is_empty();
        let request = collect(&caller, request).map_err(Failure::from)?;
        require_own_node(&caller, &request.node)?;
        if lacks_cluster {
            omitted::check_gc_cluster(&self.backend, &request).await?;
        }
        omitted::check_gc(&self.backend, &request).await?;
        let call = BootCall::AddOrGc(request.machine.clone());
        let note = caller.boot_note(&request.node, &request.boot, call);
        self.backend.registration.record_boot(note).await?;
        let collected = first_add::collect(&self.backend, request).await?;
        Ok(Response::new(CollectResponse {
            revision: collected.revision.0,
            released: collected.released,
        }))
    }

    async fn status(
        &self,
        request: Request<StatusRequest>,
    ) -> Result<Response<StatusResponse>, Status> {
        let (caller, request) = super::split_request(request)?;
        let status = check::status(&self.backend, &caller, request).await?;
        Ok(Response::new(status))
    }
}

/// Returns the details needed to record the IP address from which an ADD comes. Returns `None` for
/// an agent's ADD, because the agent's address is recorded with its session.
fn boot_note(caller: &Caller, add: &request::Allocate) -> Option<Box<BootNote>> {
    if add.session.is_some() {
        return None;
    }
    let call = BootCall::AddOrGc(add.machine.clone());
    caller.boot_note(&add.node, &add.boot, call).map(Box::new)
}

/// Returns an error if the caller is a node and tries to act for a different node.
pub fn require_own_node(caller: &Caller, node: &NodeName) -> Result<(), Failure> {
    if caller.may_act_for(node.as_str()) {
        return Ok(());
    }
    Err(Failure::Denied {
        principal: caller.principal.to_string(),
        what: format!("act for node {node}"),
    })
}

/// Refuses an ADD from a node if the pod is scheduled on a different node. Otherwise a compromised
/// node could take another pod's static address.
///
/// The pod's node is taken from the operator's report. A slightly stale report does no harm,
/// because a pod never changes its node. If the operator has not reported the pod, the ADD is
/// allowed.
fn require_pod_on_node(
    caller: &Caller,
    request: &request::Allocate,
    facts: &Facts,
) -> Result<(), Failure> {
    let pod = &request.pod;
    if caller.role != Role::Node {
        return Ok(());
    }
    match facts.pod(&request.key.cluster, &pod.namespace, &pod.name) {
        Lookup::Known(fact, _)
            if fact.uid == pod.uid.as_str()
                && !fact.node.is_empty()
                && !request.node.matches_lenient(&fact.node) =>
        {
            Err(Failure::Denied {
                principal: caller.principal.to_string(),
                what: format!(
                    "request an address for pod {}/{}, which is scheduled to node {}; check the node name in this node's agent or CNI \
                     configuration",
                    pod.namespace, pod.name, fact.node
                ),
            })
        }
        _ => Ok(()),
    }
}
