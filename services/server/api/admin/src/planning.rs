//! Handles the admin calls that compute node capacity and validate address plans. They do not read
//! the ledger. The leader fetches unknown instance types from the cloud.

use super::AdminService;
use berth_domain::id::InstanceType;
use berth_proto::v1;
use berthd_api::grpc::decode::name;
use berthd_api::grpc::principal::Caller;
use berthd_replica::failure::Failure;

pub(super) async fn capacity(
    service: &AdminService,
    _caller: &Caller,
    request: v1::CapacityRequest,
) -> Result<v1::CapacityResponse, Failure> {
    let instance_type = name("instance_type", &request.instance_type, InstanceType::new)?;
    service
        .backend
        .cloud
        .load_instance_type(&instance_type, false)
        .await?;
    Ok(berth_planning::capacity(&request, &|name| {
        service.backend.cloud.instance_types().find(name)
    })?)
}

pub(super) async fn validate(
    service: &AdminService,
    _caller: &Caller,
    request: v1::ValidatePlanRequest,
) -> Result<v1::ValidatePlanResponse, Failure> {
    for instance_type in berth_planning::instance_types(&request)? {
        // Ignore a failure of the cloud call. The validation then reports the instance type as
        // unknown.
        if let Err(failure @ Failure::NotLeader { .. }) = service
            .backend
            .cloud
            .load_instance_type(&instance_type, false)
            .await
        {
            return Err(failure);
        }
    }
    Ok(berth_planning::validate(&request, &|name| {
        service.backend.cloud.instance_types().find(name)
    })?)
}
