//! Handles the admin calls that list findings (the problems that `berthctl check` reports), and
//! that acknowledge or unacknowledge them.

use super::AdminService;
use berth_domain::Ledger;
use berth_domain::command::{Acknowledge, Command, Unacknowledge};
use berth_domain::id::FindingId;
use berth_domain::row::Acknowledgement;
use berth_proto::v1;
use berthd_api::grpc::decode::{self, Decoded, invalid};
use berthd_api::grpc::principal::Caller;
use berthd_diagnostics::finding::{Finding, encode_acknowledgement};
use berthd_diagnostics::leader::Freshness;
use berthd_diagnostics::usage::warnings;
use berthd_diagnostics::{lists, moving};
use berthd_leader::wall_clock::{date, now_wall_ms};
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;
use std::sync::Arc;
use std::time::Duration;

/// How long to wait for the forecasts of subnet usage. It must stay below the 2.5 s that the
/// console waits for the list of warnings.
const FORECAST_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The longest time for which a finding can be acknowledged, in days.
const ACKNOWLEDGED_DAYS_MAX: u64 = 366;
const NO_FORECASTS: &str = "subnets that will soon be full are not listed yet, because the server is still reading its history; ask again in a minute";

struct Found {
    findings: Vec<Finding>,
    not_compared: Vec<String>,
    reports_pending: bool,
    is_from_leader: bool,
    has_forecasts: bool,
}

pub(super) async fn list(
    service: &AdminService,
    _caller: &Caller,
    request: v1::ListWarningsRequest,
) -> Result<v1::ListWarningsResponse, Failure> {
    let found = find(service, request.stale).await?;
    let ledger = service.read_ledger(true, Ledger::clone).await?;
    let facts = service.backend.reads.facts().clone();
    blocking(move || {
        let mut unused = ledger.acknowledgements().clone();
        unused.retain(|_, row| row.is_in_force(now_wall_ms()));
        for row in found
            .findings
            .iter()
            .flat_map(|finding| &finding.acknowledgement)
        {
            unused.remove(&row.finding);
        }
        let mut report = v1::ListWarningsResponse {
            complete: found.is_from_leader,
            reports_pending: found.reports_pending,
            not_compared: found.not_compared,
            beside: moving::statuses(&ledger, &facts),
            chosen_values: facts
                .pod_networks()
                .iter()
                .flat_map(|network| network.fact.chosen_values.clone())
                .collect(),
            unused_acknowledgements: unused
                .values()
                .map(|row| encode_acknowledgement(row))
                .collect(),
            revision: ledger.revision().0,
            ..lists::report(found.findings)
        };
        if !found.has_forecasts {
            report.left_out.push(NO_FORECASTS.into());
        }
        Ok(report)
    })
    .await
}

pub(super) async fn acknowledge(
    service: &AdminService,
    caller: &Caller,
    request: v1::AcknowledgeFindingRequest,
) -> Result<v1::Acknowledgement, Failure> {
    let change = decode::change(request.change)?;
    if change.reason.as_str().trim().is_empty() {
        return Err(invalid(
            "change.reason",
            "is missing; say why the finding is acceptable",
        )
        .into());
    }
    check_end(request.until_wall_ms)?;
    let typed = decode::name("finding", request.finding.trim(), FindingId::new)?;
    let mut known = acknowledged_ids(service).await?;
    known.extend(find(service, false).await?.findings.iter().map(Finding::id));
    let unknown = || {
        invalid(
            "finding",
            "there is no such finding now; copy its ID from `berthctl finding list`",
        )
    };
    let row = Arc::new(Acknowledgement {
        finding: resolve(&typed, &known).ok_or_else(unknown)?,
        principal: caller.principal.clone(),
        reason: change.reason.clone(),
        until_wall_ms: request.until_wall_ms,
    });
    let answer = encode_acknowledgement(&row);
    service
        .propose(caller, change, Command::Acknowledge(Acknowledge { row }))
        .await?;
    Ok(answer)
}

pub(super) async fn unacknowledge(
    service: &AdminService,
    caller: &Caller,
    request: v1::UnacknowledgeFindingRequest,
) -> Result<v1::DeleteResponse, Failure> {
    let change = decode::change(request.change)?;
    let typed = decode::name("finding", request.finding.trim(), FindingId::new)?;
    let Some(finding) = resolve(&typed, &acknowledged_ids(service).await?) else {
        let missing = invalid(
            "finding",
            "it is not acknowledged; see `berthctl finding list`",
        );
        return service
            .succeed_if_already_deleted(caller, &change, missing)
            .await;
    };
    service
        .propose_for_revision(
            caller,
            change,
            Command::Unacknowledge(Unacknowledge { finding }),
        )
        .await
}

async fn find(service: &AdminService, stale: bool) -> Result<Found, Failure> {
    let of_leader = if stale {
        service.findings.get(Freshness::Recent).await.ok()
    } else {
        Some(service.findings.get(Freshness::Fresh).await?)
    };
    let is_from_leader = of_leader.is_some();
    let of_leader = of_leader.unwrap_or_default();
    let forecasts = service.forecaster.recent(FORECAST_TIMEOUT).await;
    let has_forecasts = forecasts.is_some();
    let forecasts = forecasts.unwrap_or_default();
    let mut findings = warnings::list(&service.backend, &service.certificates, forecasts).await?;
    findings.extend(of_leader.of_holders);
    findings.extend(of_leader.of_objects);
    Ok(Found {
        findings,
        not_compared: of_leader.not_compared,
        reports_pending: of_leader.reports_pending.is_some(),
        is_from_leader,
        has_forecasts,
    })
}

async fn acknowledged_ids(service: &AdminService) -> Result<Vec<String>, Failure> {
    let ids = |ledger: &Ledger| {
        Vec::from_iter(ledger.acknowledgements().keys().map(FindingId::to_string))
    };
    service.read_ledger(false, ids).await
}

/// Finds the known finding ID that the user meant. An exact match is preferred; otherwise case is
/// ignored.
fn resolve(typed: &FindingId, known: &[String]) -> Option<FindingId> {
    let exact = known.iter().find(|id| *id == typed.as_str());
    let id = exact.or_else(|| {
        known
            .iter()
            .find(|id| id.eq_ignore_ascii_case(typed.as_str()))
    })?;
    FindingId::new(id).ok()
}

fn check_end(until_wall_ms: u64) -> Decoded<()> {
    let now_ms = now_wall_ms();
    if now_ms < until_wall_ms && until_wall_ms <= now_ms + ACKNOWLEDGED_DAYS_MAX * 86_400_000 {
        return Ok(());
    }
    let reason = format!(
        "choose an end within the next {ACKNOWLEDGED_DAYS_MAX} days; the server's time is {}",
        date(now_ms)
    );
    Err(invalid("until_wall_ms", reason))
}
