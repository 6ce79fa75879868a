//! The recording server's two services.

use std::future::pending;
use std::sync::Arc;
use std::time::Instant;

use berth_proto::v1::allocator_server::Allocator;
use berth_proto::v1::sessions_server::Sessions;
use berth_proto::v1::*;
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use tonic::{Code, Request, Response, Status};

use super::{Heard, RecorderState};

#[derive(Clone, Debug)]
pub(super) struct Services {
    state: Arc<Mutex<RecorderState>>,
}

// === impl Services ===

impl Services {
    pub(super) fn new(state: Arc<Mutex<RecorderState>>) -> Self {
        Self { state }
    }

    /// Writes it down; the revision after it.
    fn hear(&self, heard: Heard) -> (MutexGuard<'_, RecorderState>, u64) {
        let mut state = self.state.lock();
        state.heard.push(heard);
        state.revision += 1;
        let revision = state.revision;
        (state, revision)
    }
}

fn container(attachment: Option<&AttachmentKey>) -> String {
    attachment.expect("agents name it").container_id.clone()
}

/// As the servers say it.
fn session_over() -> Status {
    refused(RefusalCode::SessionOver, "this session is over")
}

fn refused(code: RefusalCode, message: &str) -> Status {
    let refusal = Refusal {
        code: code.into(),
        message: message.to_owned(),
        ..Refusal::default()
    };
    let details = refusal.encode_to_vec().into();
    Status::with_details(Code::FailedPrecondition, refusal.message, details)
}

#[tonic::async_trait]
impl Allocator for Services {
    async fn allocate(
        &self,
        request: Request<AllocateRequest>,
    ) -> Result<Response<AllocateResponse>, Status> {
        let trace = request.metadata().get("traceparent");
        let trace = trace.and_then(|trace| trace.to_str().ok());
        let trace = trace.unwrap_or_default().to_owned();
        let request = request.into_inner();
        let container = container(request.attachment.as_ref());
        let (held, created, revision) = {
            let (mut state, revision) = self.hear(Heard::Allocate(request.clone()));
            state.traces.push(trace);
            if std::mem::take(&mut state.behaviour.ends_session_at_add) {
                state.epoch += 1;
            }
            if request.session_epoch != 0 && request.session_epoch != state.epoch {
                return Err(session_over());
            }
            let known = state.held.get(&container).cloned();
            let created = known.is_none();
            let held = known.unwrap_or_else(|| {
                let last = state.behaviour.next;
                state.behaviour.next += 1;
                let mut addresses = vec![format!("198.51.100.{last}")];
                if state.behaviour.dual_stack {
                    addresses.push(format!("fd00:51::{last}"));
                }
                NodeAllocation {
                    attachment: request.attachment,
                    generation: revision,
                    addresses,
                    fencing: state.behaviour.fencing.to_owned(),
                    claim: if state.behaviour.is_static {
                        "shop/db-0"
                    } else {
                        ""
                    }
                    .to_owned(),
                    ..NodeAllocation::default()
                }
            });
            if !state.behaviour.holds_adds {
                state.held.insert(container, held.clone());
            }
            (
                (!state.behaviour.holds_adds).then_some(held),
                created,
                revision,
            )
        };
        let Some(held) = held else {
            return pending().await;
        };
        let assigned = held.addresses.iter().map(|address| {
            let is_ipv6 = address.contains(':');
            AssignedAddress {
                address: address.clone(),
                prefix_length: if is_ipv6 { 64 } else { 24 },
                gateway: if is_ipv6 {
                    "fd00:51::1"
                } else {
                    "198.51.100.1"
                }
                .to_owned(),
                ..AssignedAddress::default()
            }
        });
        Ok(Response::new(AllocateResponse {
            has_outside: false,
            handover: 0,
            has_own_kernel: false,
            link: None,
            standby: false,
            addresses: assigned.collect(),
            generation: held.generation,
            revision,
            claim: held.claim,
            created,
            fencing: held.fencing,
            vlan_id: 0,
        }))
    }

    async fn allocate_all(
        &self,
        _: Request<AllocateAllRequest>,
    ) -> Result<Response<AllocateAllResponse>, Status> {
        Err(Status::unimplemented("not here"))
    }

    async fn release(
        &self,
        request: Request<ReleaseRequest>,
    ) -> Result<Response<ReleaseResponse>, Status> {
        let request = request.into_inner();
        let container = container(request.attachment.as_ref());
        let (mut state, revision) = self.hear(Heard::Release(request));
        if state.behaviour.denies == container {
            return Err(refused(RefusalCode::Denied, "it is another node's"));
        }
        let released = state.held.remove(&container).is_some();
        Ok(Response::new(ReleaseResponse { revision, released }))
    }

    async fn check(&self, _: Request<CheckRequest>) -> Result<Response<CheckResponse>, Status> {
        Err(Status::internal("an agent answers a CHECK by itself"))
    }

    async fn collect(
        &self,
        request: Request<CollectRequest>,
    ) -> Result<Response<CollectResponse>, Status> {
        let revision = self.hear(Heard::Collect(request.into_inner())).1;
        Ok(Response::new(CollectResponse {
            revision,
            released: 0,
        }))
    }

    async fn status(&self, _: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        Ok(Response::new(StatusResponse {
            ready: true,
            ..StatusResponse::default()
        }))
    }
}

#[tonic::async_trait]
impl Sessions for Services {
    async fn open(
        &self,
        request: Request<OpenSessionRequest>,
    ) -> Result<Response<OpenSessionResponse>, Status> {
        let request = request.into_inner();
        let said = request.fenced_revision;
        let is_ending = request.long_lease;
        let (mut state, revision) = self.hear(Heard::Open(request));
        state.followed = state.followed.max(said);
        Ok(Response::new(OpenSessionResponse {
            epoch: state.epoch,
            ttl_ms: state.behaviour.ttl_ms,
            fence_after_ms: state.behaviour.fence_after_ms,
            long_lease_ms: if is_ending {
                5 * state.behaviour.ttl_ms
            } else {
                0
            },
            allocations: state.held.values().cloned().collect(),
            revision,
            lending: None,
            registration: None,
            block: Vec::new(),
        }))
    }

    async fn renew(
        &self,
        request: Request<RenewSessionRequest>,
    ) -> Result<Response<RenewSessionResponse>, Status> {
        let request = request.into_inner();
        let epoch = request.epoch;
        let (mut state, revision) = self.hear(Heard::Renew(request));
        if state.behaviour.fails_renewals {
            return Err(Status::unavailable("this server fails renewals"));
        }
        if epoch != state.epoch {
            return Err(session_over());
        }
        state.renewed_at = Some(Instant::now());
        Ok(Response::new(RenewSessionResponse {
            revision,
            open_again: state.changed > state.followed,
            ended: Vec::new(),
            doubted: Vec::new(),
            lending: None,
            warnings: Vec::new(),
            enis: None,
            block: Vec::new(),
            silent_nodes: Vec::new(),
        }))
    }

    async fn sync_egress(
        &self,
        _: Request<SyncEgressRequest>,
    ) -> Result<Response<NodeEgress>, Status> {
        Err(Status::internal("it has no egress claim"))
    }

    async fn report_bind(
        &self,
        _: Request<ReportBindRequest>,
    ) -> Result<Response<ReportBindResponse>, Status> {
        Err(Status::internal("it has lent nothing"))
    }
}
