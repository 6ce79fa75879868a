//! Lists the pods and claims that have the addresses of a range, either now or at a given time.

use super::{AdminService, history};
use berth_domain::Ledger;
use berth_domain::address::{AddressRange, address, number, parse, without};
use berth_domain::ledger::Phases;
use berth_domain::row::Phase;
use berth_proto::v1;
use berthd_api::grpc::decode::{self, Decoded, invalid};
use berthd_api::grpc::principal::Caller;
use berthd_replica::failure::Failure;
use berthd_replica::history::{VSwitches, blocking};
use futures::stream::{self, StreamExt, TryStreamExt};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The maximum number of entries in one page. It is small because each entry needs a lookup in the
/// history.
const PAGE_ENTRIES: usize = 200;
/// The time after which a page is returned even if it is not full. History queries run at a low
/// priority, so on a busy server a full page could make the call time out.
const PAGE_TIME: Duration = Duration::from_secs(1);
/// The number of history lookups that run concurrently. A lookup spends most of its time waiting
/// for other threads.
const CONCURRENT_LOOKUPS: usize = 8;

pub(super) async fn list(
    service: &AdminService,
    _caller: &Caller,
    request: v1::ListHoldersRequest,
) -> Result<v1::ListHoldersResponse, Failure> {
    let range = range(&request)?;
    let at = decode::optional_time("at_wall_ms", request.at_wall_ms)?;
    let query = |ledger: &Ledger| {
        let rows: VSwitches = ledger
            .vswitches()
            .map(|row| (row.id, Arc::clone(row)))
            .collect();
        (rows, ledger.phases(), ledger.revision())
    };
    let (mut rows, phases, revision) = service.read_ledger(request.stale, query).await?;
    let mut answer = v1::ListHoldersResponse {
        revision: revision.0,
        ..Default::default()
    };
    if let Some(at) = at {
        let history = service.backend.reads.history();
        let addresses = number(range.first)..=number(range.last);
        let then = history
            .vswitches_at(at, rows.clone(), revision, addresses)
            .await?;
        answer.left_out = shrunk_subnet_warnings(&then, &rows, range);
        rows = then;
    }
    let entries = blocking(move || Ok(entries(&rows, &phases, range, at.is_some()))).await?;
    answer.holders = look_up(service, &entries, request.at_wall_ms).await?;
    if let Some(next) = entries.get(answer.holders.len()) {
        answer.next_page_token = next.first.to_string();
    }
    let unused = [v1::AddressState::Free, v1::AddressState::Unspecified];
    answer
        .holders
        .retain(|holder| !unused.contains(&holder.state()));
    Ok(answer)
}

/// Looks up who had each of the first `entries`, in order. Starts no more lookups after a full page
/// or after `PAGE_TIME`, but always returns at least one result if there are entries.
async fn look_up(
    service: &AdminService,
    entries: &[AddressRange],
    at_wall_ms: u64,
) -> Result<Vec<v1::WhoHasResponse>, Failure> {
    let started = Instant::now();
    let look_up_entry = |entry: AddressRange| async move {
        let asked = v1::WhoHasRequest {
            address: entry.first.to_string(),
            at_wall_ms,
            // A stale read is enough, because this replica has already applied the revision that
            // the entries were read at.
            stale: true,
        };
        let mut holder = history::state(service, &asked).await?;
        holder.address = entry.to_string();
        Ok::<_, Failure>(holder)
    };
    let page = entries[..entries.len().min(PAGE_ENTRIES)].to_vec();
    look_up_until(page, || started.elapsed() >= PAGE_TIME, look_up_entry).await
}

/// Looks up the entries in order, and starts no more lookups once `is_late` returns true.
///
/// Every lookup that has started is also awaited. Otherwise the next page would repeat it, and a
/// busy server would get even more work.
async fn look_up_until<E, T, F: Future<Output = Result<T, Failure>>>(
    entries: Vec<E>,
    is_late: impl Fn() -> bool,
    look_up: impl Fn(E) -> F,
) -> Result<Vec<T>, Failure> {
    let timely = entries
        .into_iter()
        .enumerate()
        .take_while(|(index, _)| *index < CONCURRENT_LOOKUPS || !is_late());
    let lookups = stream::iter(timely).map(|(_, entry)| look_up(entry));
    lookups.buffered(CONCURRENT_LOOKUPS).try_collect().await
}

/// Returns the part of the requested address range that earlier pages have not covered.
fn range(request: &v1::ListHoldersRequest) -> Decoded<AddressRange> {
    let ranges = parse::ranges(&request.range).map_err(|error| invalid("range", error))?;
    let [whole] = ranges[..] else {
        return Err(invalid(
            "range",
            "contains several address ranges; specify only one",
        ));
    };
    if request.page_token.is_empty() {
        return Ok(whole);
    }
    let first = request
        .page_token
        .parse()
        .ok()
        .filter(|first| whole.contains(*first))
        .ok_or_else(|| {
            invalid(
                "page_token",
                "is not a valid page token; restart the listing without it",
            )
        })?;
    Ok(AddressRange { first, ..whole })
}

/// Returns a warning for each subnet in the range that has been deleted or shrunk since the
/// requested time. The ledger no longer records which of its addresses were in use, so the list may
/// be incomplete.
fn shrunk_subnet_warnings(then: &VSwitches, now: &VSwitches, range: AddressRange) -> Vec<String> {
    let mut sentences = Vec::new();
    for row in then.values() {
        for subnet in row.subnets() {
            let (first, last) = subnet.span();
            let mut successors = now.get(&row.id).into_iter().flat_map(|row| row.subnets());
            let is_kept = successors.any(|successor| successor.cidr.contains(&subnet.cidr));
            if !is_kept && AddressRange::from_numbers(first, last).overlaps(&range) {
                sentences.push(format!(
                    "subnet {} of vSwitch {} has been deleted or shrunk since the requested time, so addresses may be missing from this \
                     list; look them up one at a time",
                    subnet.cidr, row.name
                ));
            }
        }
    }
    sentences
}

/// Returns the addresses and excluded ranges within `range` that may not be free, lowest first.
/// Returns at most one entry more than fits on a page.
///
/// If `is_past` is true, the query is about an earlier time. Addresses that are free now are then
/// included too, because they may have been in use.
fn entries(
    rows: &VSwitches,
    phases: &Phases,
    range: AddressRange,
    is_past: bool,
) -> Vec<AddressRange> {
    let mut excluded = Vec::new();
    for row in rows.values() {
        let mut reserved: Vec<_> = row
            .reservations()
            .iter()
            .map(|reservation| reservation.range)
            .collect();
        reserved.retain(|reserved_range| reserved_range.overlaps(&range));
        reserved.sort_unstable();
        // Later reservations cannot be part of this page.
        reserved.truncate(PAGE_ENTRIES + 1);
        excluded.extend(without(row.excluded.clone(), &reserved));
        excluded.extend(reserved);
    }
    excluded.retain(|exclusion| exclusion.overlaps(&range));
    let used = phases
        .span((number(range.first), number(range.last)))
        .filter(|(_, phase)| is_past || !matches!(phase, Phase::Free | Phase::NeverUsed))
        .filter(|(at, _)| {
            !excluded
                .iter()
                .any(|exclusion| exclusion.contains(address(*at)))
        })
        .map(|(at, _)| AddressRange::from_numbers(at, at))
        // Filter by the range again. IPv4 and IPv6 addresses are mapped to the same numbers, so the
        // span of numbers can include addresses of the other family.
        .filter(|entry| entry.overlaps(&range));
    let clipped = excluded.iter().map(|exclusion| AddressRange {
        first: exclusion.first.max(range.first),
        last: exclusion.last.min(range.last),
    });
    let mut entries: Vec<_> = used.take(PAGE_ENTRIES + 1).chain(clipped).collect();
    entries.sort_unstable();
    entries.truncate(PAGE_ENTRIES + 1);
    entries
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    /// Promise: a page that runs out of time returns every lookup that it has started. Control: a
    /// timely page has all entries.
    #[tokio::test]
    async fn a_late_page_wastes_no_lookup() {
        for (is_late, expected) in [(true, CONCURRENT_LOOKUPS), (false, 20)] {
            let started = Cell::new(0);
            let look_up = |entry| {
                started.set(started.get() + 1);
                async move { Ok(entry) }
            };
            let found = look_up_until(Vec::from_iter(0..20), || is_late, look_up).await;
            assert_eq!(found.expect("no failure"), Vec::from_iter(0..expected));
            assert_eq!(started.get(), expected);
        }
    }
}
