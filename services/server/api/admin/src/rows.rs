//! Imports subnets, reservations and claims from the rows of a spreadsheet. Each row is first
//! applied to a copy of the ledger, so a dry run uses exactly the same rules as a real import. If
//! no row is refused, a single command makes all the changes.

mod claims;
mod overlaps;
mod reservations;
mod subnets;
mod trial;

use super::{AdminService, history_imports, pod_networking};
use berth_domain::Ledger;
use berth_domain::command::{Command, Import, Proposal};
use berth_domain::row::AllocationType;
use berth_proto::v1;
use berthd_api::grpc::decode::{self, invalid};
use berthd_api::grpc::limits::IMPORT_BYTES_MAX;
use berthd_api::grpc::principal::Caller;
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;
use std::sync::Arc;
pub(super) use trial::Trial;

/// The maximum number of attempts at an import. An attempt fails if a pod takes one of its
/// addresses between the trial run and the commit. The next trial run then reports the affected
/// row, or chooses another address.
const TRIES: u32 = 3;

pub(super) async fn import(
    service: &AdminService,
    caller: &Caller,
    request: v1::ImportRowsRequest,
) -> Result<v1::ImportRowsResponse, Failure> {
    let change = decode::change(Some(v1::Change {
        reason: request.reason.clone(),
        request_id: String::new(),
    }))?;
    let caller = &Caller {
        trace_id: Some(caller.trace_id.unwrap_or_else(history_imports::trace_id)),
        ..caller.clone()
    };
    let empty = Command::Import(Import { steps: Vec::new() });
    let template = change.clone().proposal(caller, empty);
    let request = Arc::new(request);
    let mut tries = 0;
    loop {
        let mut trial = run_trial(service, template.clone(), Arc::clone(&request)).await?;
        let import = Import {
            steps: std::mem::take(&mut trial.steps),
        };
        let size_bytes = import.size_bytes();
        if size_bytes > IMPORT_BYTES_MAX {
            let rows = request.subnets.len() + request.reservations.len() + request.claims.len();
            let reason = format!(
                "the import is too large: its {rows} rows need {} KiB, and the limit is {} KiB; split the file into smaller ones",
                size_bytes.div_ceil(1024),
                IMPORT_BYTES_MAX / 1024
            );
            return Err(invalid("rows", reason).into());
        }
        let mut response = trial.response();
        response.applied = !request.dry_run && !trial.is_refused();
        if !response.applied || import.steps.is_empty() {
            return Ok(response);
        }
        for (vswitch, lent) in trial.lent {
            let goes = move |at| lent.contains(&at);
            service
                .backend
                .admission
                .recall_from_vswitch(vswitch, goes)
                .await?;
        }
        service
            .backend
            .admission
            .await_clearance(trial.clearance)
            .await?;
        tries += 1;
        match service
            .propose(caller, change.clone(), Command::Import(import))
            .await
        {
            Err(Failure::Refused(_)) if tries < TRIES => {}
            done => {
                response.revision = done?.0.0;
                return Ok(response);
            }
        }
    }
}

async fn run_trial(
    service: &AdminService,
    template: Proposal,
    request: Arc<v1::ImportRowsRequest>,
) -> Result<Trial, Failure> {
    let turn = Arc::clone(&service.scan_lock).lock_owned().await;
    let ledger = service.backend.reads.read(Ledger::clone).await?;
    let forbids_claims = ledger
        .pod_networkings()
        .any(|rule| rule.spec.allocation == AllocationType::ElasticOnly);
    let own_cooling = claims::own_cooling(service, &ledger, &request).await?;
    let in_use = super::vswitch::overlaps::InUse::read(service, &ledger).await;
    let mut trial = blocking(move || {
        let _turn = turn;
        let mut trial = Trial::new(ledger, template)?;
        subnets::try_all(&mut trial, &request, &in_use);
        reservations::try_all(&mut trial, &request);
        claims::try_all(&mut trial, &request, &own_cooling);
        Ok(trial)
    })
    .await?;
    // Check the new claims against PodNetworking rules separately. That needs the pods' labels from
    // the operator, which the ledger does not have.
    if forbids_claims {
        for (row, claim) in std::mem::take(&mut trial.new_claims) {
            if let Err(why) = pod_networking::check_claim(service, &claim).await {
                trial.refuse(row, why);
            }
        }
    }
    Ok(trial)
}
