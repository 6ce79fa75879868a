//! Limits the encoded size of every paged reply, so that it never exceeds what a client accepts.
//!
//! A handler fills a page up to the requested number of items, and knows nothing of sizes. If the
//! encoded page is too large, the handler is called again with a smaller page size. That
//! is rarely needed, and works for every kind of page token.
//!
//! `ListHolders` is not listed here, because its pages have a small, fixed size.

use super::{
    AdminService, allocation, claim, eni, history, holdings, identity, job, node, session, vswitch,
};
use berth_proto::v1;
use berthd_api::grpc::decode;
use berthd_api::grpc::principal::Caller;
use berthd_replica::failure::Failure;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use prost::Message;
use tonic::Status;

/// The maximum encoded size of a page's items. gRPC clients refuse messages above 4 MiB by default,
/// and the remainder is left for the reply's other fields.
const PAGE_BYTES_MAX: usize = 3 << 20;
/// The maximum size of the header that protobuf puts before each item of a list. The header holds
/// the field number and the item's length.
const ITEM_HEADER_BYTES: usize = 7;
/// Separates the two parts of a history page token: the revision to continue after, and how many
/// changes of the next event were already sent. The character needs no escaping in a URL.
const SKIP_SEPARATOR: char = '_';

/// Defines a function for each paged call. The function wraps the call's handler, and limits the
/// size of the named list in its reply.
macro_rules! paged {
    ($($name:ident: $handler:path, $request:ident => $response:ident.$items:ident;)*) => {$(
        pub(super) async fn $name(
            service: &AdminService,
            caller: &Caller,
            mut request: v1::$request,
        ) -> Result<v1::$response, Failure> {
            loop {
                let page = $handler(service, caller, request.clone()).await?;
                match smaller_page_size(&page.$items, request.page_size) {
                    Some(size) => request.page_size = size,
                    None => return Ok(page),
                }
            }
        }
    )*};
}

paged! {
    list_allocations: allocation::list, ListAllocationsRequest => ListAllocationsResponse.allocations;
    list_claims: claim::list, ListClaimsRequest => ListClaimsResponse.claims;
    list_enis: eni::list, ListEnisRequest => ListEnisResponse.enis;
    list_history: read_history, ListHistoryRequest => ListHistoryResponse.groups;
    list_holdings: holdings::list, ListHoldingsRequest => ListHoldingsResponse.holdings;
    list_identities: identity::list, ListIdentitiesRequest => ListIdentitiesResponse.identities;
    list_jobs: job::list, ListJobsRequest => ListJobsResponse.jobs;
    list_nodes: node::list, ListNodesRequest => ListNodesResponse.nodes;
    list_sessions: session::list, ListSessionsRequest => ListSessionsResponse.sessions;
    list_vswitches: vswitch::list, ListVSwitchesRequest => ListVSwitchesResponse.vswitches;
}

/// Returns how many `items`, counted from the start, fit into one reply. The first item is included
/// even if it is too large, so that a listing always makes progress.
fn count_that_fits(items: &[impl Message]) -> usize {
    let mut bytes = 0;
    let too_many = items.iter().position(|item| {
        bytes += ITEM_HEADER_BYTES + item.encoded_len();
        bytes > PAGE_BYTES_MAX
    });
    too_many.map_or(items.len(), |count| count.max(1))
}

/// Returns a smaller page size with which to call the handler again, or `None` if `items` can be
/// sent as they are. A `requested` size of 0 stands for the call's default.
///
/// Asking for exactly the number of items that fit is not enough, because a handler may return more
/// items than requested in order to finish an event. So the size is also at least halved each time,
/// which keeps the number of attempts small.
fn smaller_page_size(items: &[impl Message], requested: u32) -> Option<u32> {
    let count = count_that_fits(items);
    let largest = if requested == 0 {
        u32::MAX
    } else {
        requested / 2
    };
    let size = u32::try_from(count).unwrap_or(u32::MAX).min(largest);
    (count < items.len() && size > 0).then_some(size)
}

/// Reads a page of the history. An event that is too large for one page is split across several.
/// The page token then points to the same event again, and says how many of its changes were
/// already sent.
async fn read_history(
    service: &AdminService,
    caller: &Caller,
    mut request: v1::ListHistoryRequest,
) -> Result<v1::ListHistoryResponse, Failure> {
    let mut resumed = None;
    if let Some((token, count)) = request.page_token.split_once(SKIP_SEPARATOR) {
        resumed = Some((decode::page_number(token)?, decode::page_number(count)?));
        request.page_token = token.to_owned();
    }
    let newest_first = request.newest_first;
    let mut page = history::list(service, caller, request).await?;
    let Some(first) = page.groups.first_mut() else {
        return Ok(page);
    };
    let previous = if newest_first {
        first.revision + 1
    } else {
        first.revision - 1
    };
    // The partly sent event may have expired from the history since the last page. This page then
    // starts with a different event, whose changes must not be skipped.
    let resumed = resumed.filter(|(after, _)| *after == previous);
    let sent = resumed.map_or(0, |(_, count)| count as usize);
    first.changes.drain(..sent.min(first.changes.len()));
    let count = count_that_fits(&first.changes);
    if count < first.changes.len() {
        first.changes.truncate(count);
        first.continues = true;
        page.next_page_token = format!("{previous}{SKIP_SEPARATOR}{}", sent + count);
        page.groups.truncate(1);
        page.more = true;
        page.hidden_events = 0;
    }
    Ok(page)
}

/// Streams the history. An event that exceeds one message is sent in several.
pub(super) async fn watch_history(
    service: &AdminService,
    caller: &Caller,
    request: v1::WatchHistoryRequest,
) -> Result<BoxStream<'static, Result<v1::EventGroup, Status>>, Failure> {
    let groups = history::watch(service, caller, request).await?;
    let parts = groups.map_ok(|group| stream::iter(split(group).into_iter().map(Ok)));
    Ok(parts.try_flatten().boxed())
}

/// Splits an event into parts that each fit into one message. All parts have the same revision.
fn split(mut group: v1::EventGroup) -> Vec<v1::EventGroup> {
    let mut rest = std::mem::take(&mut group.changes);
    let mut parts = Vec::new();
    while parts.is_empty() || !rest.is_empty() {
        let later = rest.split_off(count_that_fits(&rest));
        parts.push(v1::EventGroup {
            continues: !later.is_empty(),
            changes: std::mem::replace(&mut rest, later),
            ..group.clone()
        });
    }
    parts
}
