//! Handles the admin call that lists the cloud jobs in progress. A cloud job is a change that takes
//! several calls to the cloud API.

use super::{AdminService, node, view};
use berth_domain::id::NodeName;
use berth_proto::v1;
use berthd_api::grpc::decode::{self, optional_name};
use berthd_api::grpc::principal::Caller;
use berthd_replica::failure::Failure;

pub(super) async fn list(
    service: &AdminService,
    _caller: &Caller,
    request: v1::ListJobsRequest,
) -> Result<v1::ListJobsResponse, Failure> {
    let size = decode::page_size(request.page_size)?;
    let after = decode::page_number(&request.page_token)?;
    let node_name = optional_name("node", &request.node, NodeName::parse_lenient)?;
    let page = service.read_ledger(request.stale, move |ledger| {
        let node = node::resolve_filter(ledger, node_name)?;
        Ok::<_, Failure>(view::jobs(ledger, node, after, size))
    });
    let (jobs, next_page_token, revision) = page.await??;
    Ok(v1::ListJobsResponse {
        jobs,
        next_page_token,
        revision,
    })
}
