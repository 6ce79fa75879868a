//! The gRPC service for flows, which are the recorded connections of pods. Each agent receives
//! queries on a stream and sends back its results. Administrators use the service to list flows, or
//! to find the pods behind a source address. Agents also use it to export their flows.

pub(super) mod callers;
mod export;
mod listing;
mod port_blocks;

use super::{AdminService, holdings, other_network};
use berth_domain::id::NodeName;
use berth_proto::v1::{self, flows_server};
use berthd_api::grpc::allocator::require_own_node;
use berthd_api::grpc::decode::name;
use berthd_api::grpc::network::Closing;
use berthd_api::grpc::principal::Caller;
use berthd_api::grpc::split_request;
use berthd_replica::failure::Failure;
use berthd_watch::flows::holders::Holders;
use futures::stream::{self, BoxStream, StreamExt};
use tonic::{Request, Response, Status};

/// The maximum number of aggregated flow records in an agent's reply, chosen so that they fit into
/// one message.
const RECORDS_MAX: usize = 20_000;
/// The maximum number of holdings (periods in which a pod or node had an address) that one query
/// may load. It limits the query's memory use.
const HOLDINGS_MAX: usize = 200_000;
/// The maximum number of addresses in one `ListHoldings` request, and of results in one page of its
/// reply.
const PAGE_SIZE: usize = 10_000;

#[tonic::async_trait]
impl flows_server::Flows for AdminService {
    type WatchStream = BoxStream<'static, Result<v1::FlowQuery, Status>>;

    async fn list_flows(
        &self,
        request: Request<v1::ListFlowsRequest>,
    ) -> Result<Response<v1::ListFlowsResponse>, Status> {
        let (caller, request) = split_request(request)?;
        Ok(Response::new(listing::list(self, &caller, request).await?))
    }

    async fn list_callers(
        &self,
        request: Request<v1::ListCallersRequest>,
    ) -> Result<Response<v1::ListCallersResponse>, Status> {
        let (caller, request) = split_request(request)?;
        Ok(Response::new(callers::list(self, &caller, request).await?))
    }

    async fn export(
        &self,
        request: Request<v1::ExportFlowsRequest>,
    ) -> Result<Response<v1::ExportFlowsResponse>, Status> {
        let (caller, request) = split_request(request)?;
        Ok(Response::new(export::list(self, &caller, request).await?))
    }

    async fn watch(
        &self,
        mut request: Request<v1::WatchFlowQueriesRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let closing = Closing::of(&mut request)?;
        let (caller, request) = split_request(request)?;
        let watcher = self
            .flow_agents
            .watch(calling_node(&caller, &request.node)?.as_str())?;
        let queries = stream::try_unfold((watcher, closing), |(mut watcher, mut closing)| async {
            let query = tokio::select! {
                query = watcher.next() => query,
                failure = closing.closed() => Err(failure),
            };
            Ok(Some((query?, (watcher, closing))))
        });
        Ok(Response::new(queries.boxed()))
    }

    async fn answer(
        &self,
        request: Request<v1::FlowAnswer>,
    ) -> Result<Response<v1::FlowAnswerResponse>, Status> {
        let (caller, answer) = split_request(request)?;
        let node = calling_node(&caller, &answer.node)?;
        self.flow_agents.deliver_answer(node.as_str(), answer).await;
        Ok(Response::new(v1::FlowAnswerResponse {}))
    }
}

fn calling_node(caller: &Caller, node_name: &str) -> Result<NodeName, Failure> {
    let node = name("node", node_name, NodeName::parse_lenient)?;
    require_own_node(caller, &node)?;
    Ok(node)
}

/// Runs these `ListHoldings` requests and reads all their pages. Returns who had each address and
/// when, including the pods of other network plugins. Also returns the periods that the history
/// does not cover.
async fn holders(
    service: &AdminService,
    caller: &Caller,
    listings: impl IntoIterator<Item = v1::ListHoldingsRequest>,
) -> Result<(Holders, Vec<v1::HistoryGap>), Failure> {
    let mut all = Vec::new();
    let mut gaps = Vec::new();
    for mut request in listings {
        all.extend(other_network::list(service, &request).await?);
        request.page_size = PAGE_SIZE as u32;
        loop {
            let page = holdings::list(service, caller, request.clone()).await?;
            all.extend(page.holdings);
            if all.len() > HOLDINGS_MAX {
                let reason = format!(
                    "the period has more than {HOLDINGS_MAX} holders of these addresses; ask for a shorter one"
                );
                return Err(berthd_api::grpc::decode::invalid("from_wall_ms", reason).into());
            }
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                gaps.extend(page.gaps);
                break;
            }
        }
    }
    Ok((all.into_iter().collect(), gaps))
}

/// Builds the `ListHoldings` requests that find the pods and nodes which had these addresses in the
/// given periods.
fn of_addresses(addresses: &[v1::AddressPeriod], stale: bool) -> Vec<v1::ListHoldingsRequest> {
    let listing = |addresses: &[v1::AddressPeriod]| v1::ListHoldingsRequest {
        addresses: addresses.to_vec(),
        with_nodes: true,
        stale,
        ..Default::default()
    };
    addresses.chunks(PAGE_SIZE).map(listing).collect()
}
