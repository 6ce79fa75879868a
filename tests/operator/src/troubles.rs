//! Says what is wrong, as Berth's servers do.

use std::pin::Pin;
use std::sync::Arc;

use berth_proto::v1::checks_server::Checks;
use berth_proto::v1::*;
use futures::Stream;
use parking_lot::Mutex;
use tonic::{Request, Response, Status};

/// What the servers say. Clones say the same.
#[derive(Clone, Default)]
pub struct Troubles {
    troubles: Arc<Mutex<Vec<Trouble>>>,
    former_holders: Arc<Mutex<Vec<FormerHolder>>>,
}

impl Troubles {
    /// From now on.
    pub fn are(&self, troubles: Vec<Trouble>) {
        *self.troubles.lock() = troubles;
    }

    pub fn set_former_holders(&self, pods: Vec<FormerHolder>) {
        *self.former_holders.lock() = pods;
    }
}

fn not_here<T>() -> Result<Response<T>, Status> {
    Err(Status::unimplemented("not here"))
}

#[tonic::async_trait]
impl Checks for Troubles {
    type VerifyHistoryStream =
        Pin<Box<dyn Stream<Item = Result<VerifyHistoryResponse, Status>> + Send>>;

    async fn list_troubles(
        &self,
        _: Request<ListTroublesRequest>,
    ) -> Result<Response<ListTroublesResponse>, Status> {
        let troubles = self.troubles.lock().clone();
        Ok(Response::new(ListTroublesResponse {
            troubles,
            ..Default::default()
        }))
    }

    async fn list_former_holders(
        &self,
        _: Request<ListFormerHoldersRequest>,
    ) -> Result<Response<ListFormerHoldersResponse>, Status> {
        let pods = self.former_holders.lock().clone();
        Ok(Response::new(ListFormerHoldersResponse { pods }))
    }

    async fn list_early_pods(
        &self,
        _: Request<ListEarlyPodsRequest>,
    ) -> Result<Response<ListEarlyPodsResponse>, Status> {
        not_here()
    }

    async fn list_node_resources(
        &self,
        _: Request<ListNodeResourcesRequest>,
    ) -> Result<Response<ListNodeResourcesResponse>, Status> {
        not_here()
    }

    async fn get_load_test_status(
        &self,
        _: Request<GetLoadTestStatusRequest>,
    ) -> Result<Response<GetLoadTestStatusResponse>, Status> {
        not_here()
    }

    async fn get_pod_placement(
        &self,
        _: Request<GetPodPlacementRequest>,
    ) -> Result<Response<GetPodPlacementResponse>, Status> {
        not_here()
    }

    async fn hash_at(&self, _: Request<HashAtRequest>) -> Result<Response<HashAtResponse>, Status> {
        not_here()
    }

    async fn verify_history(
        &self,
        _: Request<VerifyHistoryRequest>,
    ) -> Result<Response<Self::VerifyHistoryStream>, Status> {
        not_here()
    }

    async fn plan_repair(
        &self,
        _: Request<PlanRepairRequest>,
    ) -> Result<Response<PlanRepairResponse>, Status> {
        not_here()
    }

    async fn repair(&self, _: Request<RepairRequest>) -> Result<Response<RepairResponse>, Status> {
        not_here()
    }
}
