//! The fake's `Checks` service. It only reports that nobody else uses the cluster.

use super::*;
use berth_proto::rpc::Reply;

#[tonic::async_trait]
impl checks_server::Checks for Fake {
    type VerifyHistoryStream = tokio_stream::Empty<Result<VerifyHistoryResponse, Status>>;

    async fn get_load_test_status(
        &self,
        _: Request<GetLoadTestStatusRequest>,
    ) -> Reply<GetLoadTestStatusResponse> {
        Ok(Response::new(Default::default()))
    }

    async fn hash_at(&self, _: Request<HashAtRequest>) -> Reply<HashAtResponse> {
        Err(Status::unimplemented("not here"))
    }

    async fn verify_history(
        &self,
        _: Request<VerifyHistoryRequest>,
    ) -> Reply<Self::VerifyHistoryStream> {
        Err(Status::unimplemented("not here"))
    }

    async fn plan_repair(&self, _: Request<PlanRepairRequest>) -> Reply<PlanRepairResponse> {
        Err(Status::unimplemented("not here"))
    }

    async fn repair(&self, _: Request<RepairRequest>) -> Reply<RepairResponse> {
        Err(Status::unimplemented("not here"))
    }

    async fn list_troubles(&self, _: Request<ListTroublesRequest>) -> Reply<ListTroublesResponse> {
        Err(Status::unimplemented("not here"))
    }

    async fn list_node_resources(
        &self,
        _: Request<ListNodeResourcesRequest>,
    ) -> Reply<ListNodeResourcesResponse> {
        Err(Status::unimplemented("not here"))
    }

    async fn get_pod_placement(
        &self,
        _: Request<GetPodPlacementRequest>,
    ) -> Reply<GetPodPlacementResponse> {
        Err(Status::unimplemented("not here"))
    }

    async fn list_former_holders(
        &self,
        _: Request<ListFormerHoldersRequest>,
    ) -> Reply<ListFormerHoldersResponse> {
        Err(Status::unimplemented("not here"))
    }

    async fn list_early_pods(
        &self,
        _: Request<ListEarlyPodsRequest>,
    ) -> Reply<ListEarlyPodsResponse> {
        Err(Status::unimplemented("not here"))
    }
}
