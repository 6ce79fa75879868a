//! Handles the admin calls about address usage: address maps, forecasts, the largest consumers, and
//! search.

use super::{AdminService, vswitch};
use berth_domain::Ledger;
use berth_domain::id::VSwitchName;
use berth_domain::row::VSwitch;
use berth_proto::v1;
use berthd_api::grpc::decode::{self, Decoded, invalid, number, optional_name};
use berthd_api::grpc::principal::Caller;
use berthd_diagnostics::usage::map::Map;
use berthd_diagnostics::usage::{SubnetUsage, search};
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;
use std::sync::Arc;

/// The maximum number of consumers (namespaces, nodes or vSwitches) in one reply.
const CONSUMERS_MAX: usize = 10_000;

pub(super) async fn map(
    service: &AdminService,
    _caller: &Caller,
    request: v1::GetAddressMapRequest,
) -> Result<v1::AddressMap, Failure> {
    let cidr = Some(request.cidr.trim())
        .filter(|text| !text.is_empty())
        .map(|text| decode::network("cidr", text))
        .transpose()?;
    let at = decode::optional_time("at_wall_ms", request.at_wall_ms)?;
    let now = service.read_ledger(request.stale, move |ledger| {
        let row = named(ledger, &request.vswitch)?
            .or_else(|| ledger.vswitch_containing(cidr?.network()))
            .ok_or_else(|| {
                invalid(
                    "cidr",
                    "is missing or outside every subnet; see `berthctl vswitch list`",
                )
            })?;
        Decoded::Ok((Arc::clone(row), ledger.phases(), ledger.revision()))
    });
    let (row, phases, revision) = now.await??;
    let history = service.backend.reads.history();
    let mut map = Map::of(&phases, revision, &row, cidr).ok_or_else(|| {
        invalid(
            "cidr",
            format_args!(
                "is outside vSwitch {}; specify only the CIDR or only the vSwitch",
                row.name
            ),
        )
    })?;
    // Drop the snapshot of the address states early. As long as the snapshot exists, the ledger has
    // to copy each row that it changes.
    drop(phases);
    if let Some(at) = at {
        map = map.rewind(history, &service.forecaster, at).await?;
    }
    map.into_message(history).await
}

/// Looks up a vSwitch by name. Returns `None` if the name is empty, and an error if no such vSwitch
/// exists.
fn named<'a>(ledger: &'a Ledger, text: &str) -> Decoded<Option<&'a Arc<VSwitch>>> {
    let name = optional_name("vswitch", text.trim(), VSwitchName::new)?;
    name.map(|name| {
        ledger
            .vswitch_named(&name)
            .ok_or_else(|| vswitch::missing(&name))
    })
    .transpose()
}

pub(super) async fn forecasts(
    service: &AdminService,
    _caller: &Caller,
    request: v1::ListForecastsRequest,
) -> Result<v1::ListForecastsResponse, Failure> {
    number("utc_offset_hours", request.utc_offset_hours, -12..=14)?;
    number(
        "ipv4_prefix_length",
        request.ipv4_prefix_length.unwrap_or(32),
        8..=32,
    )?;
    number(
        "growth_per_day",
        request.growth_per_day.unwrap_or(0.0),
        -1e9..=1e9,
    )?;
    let index = service.forecaster.index().await;
    let name = request.vswitch.clone();
    let (fills, revision) = service
        .read_ledger(request.stale, move |ledger| {
            let only = named(ledger, &name)?;
            let mut fills = SubnetUsage::all(ledger);
            fills.retain(|fill| only.is_none_or(|row| row.id == fill.vswitch.id));
            Decoded::Ok((fills, ledger.revision()))
        })
        .await??;
    service
        .forecaster
        .forecasts(index, fills, revision, request)
        .await
}

pub(super) async fn refused_pods(
    service: &AdminService,
    _caller: &Caller,
    request: v1::ListRefusedPodsRequest,
) -> Result<v1::ListRefusedPodsResponse, Failure> {
    service.read_ledger(request.stale, |_| ()).await?;
    Ok(service.backend.refusals.list(&request))
}

pub(super) async fn consumers(
    service: &AdminService,
    _caller: &Caller,
    request: v1::ListConsumersRequest,
) -> Result<v1::ListConsumersResponse, Failure> {
    let by = search::grouping(&request.by)
        .ok_or_else(|| invalid("by", "must be namespace, node or vswitch"))?;
    scan_ledger(service, request.stale, move |ledger| {
        let vswitch = named(ledger, &request.vswitch)?.map(|row| row.id);
        let mut consumers = search::consumers(ledger, by, vswitch);
        let omitted = consumers.len().saturating_sub(CONSUMERS_MAX) as u64;
        consumers.truncate(CONSUMERS_MAX);
        Ok(v1::ListConsumersResponse {
            consumers,
            omitted,
            revision: ledger.revision().0,
        })
    })
    .await
}

pub(super) async fn matches(
    service: &AdminService,
    _caller: &Caller,
    request: v1::ListMatchesRequest,
) -> Result<v1::ListMatchesResponse, Failure> {
    let words = decode::words("text", &request.text)?.ok_or_else(|| {
        invalid(
            "text",
            "is empty; give an address, a CIDR, a MAC or a part of a name",
        )
    })?;
    let facts = service.backend.reads.facts().clone();
    scan_ledger(service, request.stale, move |ledger| {
        Ok(search::matches(ledger, &facts, request.text.trim(), &words))
    })
    .await
}

/// Runs a query that scans a snapshot of the whole ledger, on a blocking thread. Only one such
/// query runs at a time, which limits their memory and CPU use.
pub(super) async fn scan_ledger<T: Send + 'static>(
    service: &AdminService,
    stale: bool,
    query: impl FnOnce(&Ledger) -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let turn = Arc::clone(&service.scan_lock).lock_owned().await;
    let ledger = service.read_ledger(stale, Ledger::clone).await?;
    blocking(move || {
        let _turn = turn;
        query(&ledger)
    })
    .await
}
