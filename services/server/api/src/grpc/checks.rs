//! The `Checks` gRPC service, with which clients verify the ledger's invariants and repair
//! problems. It also serves the operator's queries for events and scheduling. Each call has its own
//! module.

mod early_pods;
mod former_holders;
mod hash_at;
mod list_troubles;
mod load_test;
mod plan_repair;
mod repair;
mod repair_commands;
mod scheduling;
mod verify_history;

use super::split_request;
use berth_proto::v1::checks_server::Checks;
use berth_proto::v1::*;
use berthd_diagnostics::leader::LeaderFindings;
use berthd_leader::Backend;
use futures::stream::BoxStream;
use tonic::{Request, Response, Status};

#[derive(Clone)]
pub struct ChecksService {
    backend: Backend,
    findings: LeaderFindings,
}

// === impl ChecksService ===

impl ChecksService {
    pub fn new(backend: Backend, findings: LeaderFindings) -> Self {
        Self { backend, findings }
    }
}

#[tonic::async_trait]
impl Checks for ChecksService {
    type VerifyHistoryStream = BoxStream<'static, Result<VerifyHistoryResponse, Status>>;

    async fn hash_at(
        &self,
        request: Request<HashAtRequest>,
    ) -> Result<Response<HashAtResponse>, Status> {
        let (_, request) = split_request(request)?;
        Ok(Response::new(
            hash_at::hash_at(&self.backend, request).await?,
        ))
    }

    async fn verify_history(
        &self,
        request: Request<VerifyHistoryRequest>,
    ) -> Result<Response<Self::VerifyHistoryStream>, Status> {
        let (_, request) = split_request(request)?;
        let verdicts = verify_history::verify(&self.backend, request.replay).await?;
        Ok(Response::new(verdicts))
    }

    async fn plan_repair(
        &self,
        request: Request<PlanRepairRequest>,
    ) -> Result<Response<PlanRepairResponse>, Status> {
        let (_, request) = split_request(request)?;
        Ok(Response::new(
            plan_repair::plan(&self.backend, request).await?,
        ))
    }

    async fn repair(
        &self,
        request: Request<RepairRequest>,
    ) -> Result<Response<RepairResponse>, Status> {
        let (caller, request) = split_request(request)?;
        let repaired = repair::repair(&self.backend, &caller, request).await?;
        Ok(Response::new(repaired))
    }

    async fn list_node_resources(
        &self,
        request: Request<ListNodeResourcesRequest>,
    ) -> Result<Response<ListNodeResourcesResponse>, Status> {
        let (_, request) = split_request(request)?;
        let answer = scheduling::node_resources(&self.backend, request).await?;
        Ok(Response::new(answer))
    }

    async fn get_load_test_status(
        &self,
        request: Request<GetLoadTestStatusRequest>,
    ) -> Result<Response<GetLoadTestStatusResponse>, Status> {
        split_request(request)?;
        Ok(Response::new(load_test::status(&self.backend).await?))
    }

    async fn get_pod_placement(
        &self,
        request: Request<GetPodPlacementRequest>,
    ) -> Result<Response<GetPodPlacementResponse>, Status> {
        let (_, request) = split_request(request)?;
        let answer = scheduling::placement(&self.backend, request).await?;
        Ok(Response::new(answer))
    }

    async fn list_former_holders(
        &self,
        request: Request<ListFormerHoldersRequest>,
    ) -> Result<Response<ListFormerHoldersResponse>, Status> {
        let (_, request) = split_request(request)?;
        let answer = former_holders::list(&self.backend, request).await?;
        Ok(Response::new(answer))
    }

    async fn list_early_pods(
        &self,
        request: Request<ListEarlyPodsRequest>,
    ) -> Result<Response<ListEarlyPodsResponse>, Status> {
        let (_, request) = split_request(request)?;
        let answer = early_pods::list(&self.backend, request).await?;
        Ok(Response::new(answer))
    }

    async fn list_troubles(
        &self,
        request: Request<ListTroublesRequest>,
    ) -> Result<Response<ListTroublesResponse>, Status> {
        let (_, request) = split_request(request)?;
        let troubles = list_troubles::list(&self.findings, request).await?;
        Ok(Response::new(troubles))
    }
}
