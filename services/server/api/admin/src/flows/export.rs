//! Returns a node's own flows (recorded connections) with pod names added, so that its agent can
//! export them.

use super::{AdminService, calling_node, listing};
use berth_proto::v1;
use berth_proto::v1::FlowGapCause;
use berthd_api::grpc::principal::Caller;
use berthd_leader::wall_clock::now_wall_ms;
use berthd_replica::failure::Failure;

/// The maximum age of the flows that a node may export. Exported flows get pod names, so a node
/// could forge flow records to find out which pod had an address. This limits how far back it can
/// look.
const AGE_MAX_MS: u64 = 86_400_000;
/// The interval between a node's exports is this value times the number of nodes. All nodes
/// together then export at most 20 times per second.
const INTERVAL_PER_NODE_MS: u64 = 50;

pub(super) async fn list(
    service: &AdminService,
    caller: &Caller,
    request: v1::ExportFlowsRequest,
) -> Result<v1::ExportFlowsResponse, Failure> {
    let node = calling_node(caller, &request.node)?.to_string();
    if !service.allows_flows_export {
        return Err(Failure::Denied {
            principal: caller.principal.to_string(),
            what: "export flows; set flows.export=true in the chart, or allow_flows_export on the servers"
                .into(),
        });
    }
    let oldest_wall_ms = now_wall_ms().saturating_sub(AGE_MAX_MS);
    let node_request = v1::ListFlowsRequest {
        node: node.clone(),
        from_wall_ms: request.from_wall_ms.max(oldest_wall_ms),
        until_wall_ms: request.until_wall_ms.max(oldest_wall_ms),
        ..Default::default()
    };
    let mut listing = listing::list(service, caller, node_request).await?;
    if request.from_wall_ms < oldest_wall_ms {
        listing.gaps.push(v1::FlowGap {
            message: format!(
                "node {node} exported no flows for over a day; `berthctl flows` may still have them"
            ),
            nodes: vec![node],
            from_wall_ms: request.from_wall_ms,
            until_wall_ms: oldest_wall_ms,
            cause: FlowGapCause::NotExported.into(),
            missed: 0,
        });
    }
    let nodes = service
        .read_ledger(true, |ledger| ledger.nodes().count())
        .await?;
    Ok(v1::ExportFlowsResponse {
        listing: Some(listing),
        interval_ms: nodes as u64 * INTERVAL_PER_NODE_MS,
    })
}
