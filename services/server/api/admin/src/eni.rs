//! Handles the admin call that lists the ENIs which Berth manages.

use super::{AdminService, node, view};
use berth_domain::id::{EniId, NodeName};
use berth_proto::v1;
use berthd_api::grpc::decode::{self, optional_name};
use berthd_api::grpc::principal::Caller;
use berthd_replica::failure::Failure;

pub(super) async fn list(
    service: &AdminService,
    _caller: &Caller,
    request: v1::ListEnisRequest,
) -> Result<v1::ListEnisResponse, Failure> {
    let size = decode::page_size(request.page_size)?;
    let after = decode::page_number(&request.page_token)?;
    let node_name = optional_name("node", &request.node, NodeName::parse_lenient)?;
    let page = service.read_ledger(request.stale, move |ledger| {
        let node = node::resolve_filter(ledger, node_name)?;
        Ok::<_, Failure>(view::enis(ledger, node, after, size))
    });
    let (mut enis, next_page_token, revision) = page.await??;
    for eni in &mut enis {
        eni.trouble = EniId::new(&eni.id)
            .ok()
            .and_then(|id| service.backend.sessions.missing_enis(&eni.node).remove(&id));
    }
    Ok(v1::ListEnisResponse {
        enis,
        next_page_token,
        revision,
    })
}
