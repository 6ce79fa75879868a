//! Why a question about the past found nothing.

use super::AdminService;
use crate::grpc::principal::Caller;
use berth_proto::v1;
use berthd_replica::failure::Failure;

pub(super) async fn list(
    _service: &AdminService,
    _caller: &Caller,
    request: v1::ListHintsRequest,
) -> Result<v1::ListHintsResponse, Failure> {
    let mut hints = Vec::new();
    if (1..request.from_wall_ms).contains(&request.until_wall_ms) {
        hints.push("the period ends before it begins; swap its two times".to_owned());
    }
    Ok(v1::ListHintsResponse { hints })
}
