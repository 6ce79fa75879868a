//! Who held which address from when to when.

use super::AdminService;
use crate::grpc::principal::Caller;
use berth_proto::v1;
use berthd_replica::failure::Failure;

pub(super) async fn list(
    service: &AdminService,
    _caller: &Caller,
    request: v1::ListHoldingsRequest,
) -> Result<v1::ListHoldingsResponse, Failure> {
    service.look(request.stale, |_| ()).await?;
    Err(Failure::Unavailable {
        reason: "this server does not list holdings yet".into(),
    })
}
