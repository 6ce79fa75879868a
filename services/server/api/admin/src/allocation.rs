//! Handles the admin calls that list allocations page by page, and that release them.

mod release;

pub(super) use release::release;

use super::view::{Filter, cursor};
use super::{AdminService, view};
use berth_domain::id::{Generation, Namespace, NodeName, PodName, VSwitchName};
use berth_proto::v1;
use berthd_api::grpc::decode::{self, optional_name};
use berthd_api::grpc::principal::Caller;
use berthd_diagnostics::mismatches::{self, Mismatch};
use berthd_replica::failure::Failure;
use std::sync::Arc;

/// The maximum number of ledger queries used to fill one page of results. With a narrow filter over
/// many rows, the page may not be full after that. It is then returned as it is, and the caller
/// continues with the next page.
const QUERIES_PER_PAGE_MAX: usize = 32;

pub(super) async fn list(
    service: &AdminService,
    _caller: &Caller,
    request: v1::ListAllocationsRequest,
) -> Result<v1::ListAllocationsResponse, Failure> {
    let size = decode::page_size(request.page_size)?;
    if request.only_with_warnings {
        let after = Generation(decode::page_number(&request.page_token)?);
        return list_mismatched(service, after, size).await;
    }
    let mut next = cursor::read(&request.page_token)?;
    let filter = Arc::new(Filter {
        node: optional_name("node", &request.node, NodeName::parse_lenient)?,
        vswitch: optional_name("vswitch", &request.vswitch, VSwitchName::new)?,
        namespace: optional_name("namespace", &request.namespace, Namespace::new)?,
        pod: optional_name("pod", &request.pod, PodName::new)?,
    });
    let mut page = v1::ListAllocationsResponse::default();
    for _ in 0..QUERIES_PER_PAGE_MAX {
        let filter = Arc::clone(&filter);
        let left = size - page.allocations.len();
        let turn = service.read_ledger(request.stale, move |ledger| {
            let found = view::allocations(ledger, &filter, next, left);
            found.map(|(rows, next)| (rows, next, ledger.revision()))
        });
        let (rows, after, revision) = turn.await??;
        page.allocations.extend(rows);
        page.revision = revision.0;
        next = after;
        if next.is_none() || page.allocations.len() == size {
            break;
        }
    }
    page.next_page_token = cursor::write(next);
    Ok(page)
}

/// Returns one page of the allocations that do not match what their pods ask for in Kubernetes.
async fn list_mismatched(
    service: &AdminService,
    after: Generation,
    size: usize,
) -> Result<v1::ListAllocationsResponse, Failure> {
    let found = mismatches::find(&service.backend, None).await?;
    let mut left = { found.into_iter() }
        .filter(|mismatch| mismatch.fails_check() && mismatch.allocation.generation > after);
    let page: Vec<Mismatch> = left.by_ref().take(size).collect();
    let more = left.next().is_some();
    let last = page.last().map(|mismatch| mismatch.allocation.generation);
    let query = service.read_ledger(false, move |ledger| {
        let shown = page.into_iter().map(|mismatch| v1::Allocation {
            warnings: mismatch.warnings,
            ..view::allocation(ledger, &mismatch.allocation)
        });
        (shown.collect(), ledger.revision().0)
    });
    let (allocations, revision) = query.await?;
    let next = last.filter(|_| more).map(|last| last.to_string());
    Ok(v1::ListAllocationsResponse {
        allocations,
        next_page_token: next.unwrap_or_default(),
        revision,
    })
}
