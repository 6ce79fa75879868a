//! Handles the admin calls that extend or transfer an existing claim, or end it with its pod.

use super::super::{AdminService, pod_networking, view};
use super::{find, missing};
use berth_domain::command::{ClaimNote, Command, ExtendClaim, NoteClaim, TransferClaim};
use berth_domain::id::{ClaimId, ClaimName};
use berth_domain::version::V13;
use berth_proto::v1;
use berthd_api::grpc::decode;
use berthd_api::grpc::principal::Caller;
use berthd_replica::failure::Failure;

pub(crate) async fn extend(
    service: &AdminService,
    caller: &Caller,
    request: v1::ExtendClaimRequest,
) -> Result<v1::Claim, Failure> {
    let change = decode::change(request.change)?;
    let claim = decode::claim_name("name", &request.name)?;
    let policy = match request.policy.as_str() {
        "" => None,
        text => Some(decode::policy(text)?),
    };
    if policy.is_none() && request.for_ms == 0 {
        let reason = "is missing: specify how long to extend the claim (--for), or a new release policy (--policy)";
        return Err(decode::invalid("for_ms", reason).into());
    }
    let command = Command::ExtendClaim(ExtendClaim {
        claim: id_of(service, &claim).await?,
        policy,
        for_ms: (request.for_ms > 0).then_some(request.for_ms),
    });
    service.propose(caller, change, command).await?;
    find_after_change(service, caller, claim).await
}

pub(crate) async fn transfer(
    service: &AdminService,
    caller: &Caller,
    request: v1::TransferClaimRequest,
) -> Result<v1::Claim, Failure> {
    let change = decode::change(request.change)?;
    let claim = decode::claim_name("name", &request.name)?;
    let to = decode::claim_name("to", &request.to)?;
    pod_networking::check_claim(service, &to).await?;
    let id = match id_of(service, &claim).await {
        Ok(id) => id,
        // No claim has the old name, so an earlier attempt of this request may already have
        // transferred it. Look it up under its new name, so that the ledger can recognise the
        // retry.
        Err(missing) => id_of(service, &to).await.map_err(|_| missing)?,
    };
    let command = Command::TransferClaim(TransferClaim {
        claim: id,
        to: to.clone(),
        override_holder: request.override_holder,
    });
    service.propose(caller, change, command).await?;
    find_after_change(service, caller, to).await
}

/// Records that the claim ends with the pod that still uses it. If `id` is not 0, this does nothing
/// unless the claim has that ID.
pub(super) async fn end_with_pod(
    service: &AdminService,
    caller: &Caller,
    change: &decode::Change,
    name: ClaimName,
    id: u64,
) -> Result<(), Failure> {
    let note = service.backend.reads.read(move |ledger| {
        let claim = ledger.claim_named(&name)?;
        let is_due = ledger.version() >= V13 && !claim.is_ending() && [0, claim.id.0].contains(&id);
        is_due.then_some(NoteClaim {
            claim: claim.id,
            name,
            note: ClaimNote::Ending,
        })
    });
    if let Some(note) = note.await? {
        let command = Command::NoteClaim(note);
        service
            .propose(caller, change.for_earlier_step(), command)
            .await?;
    }
    Ok(())
}

pub(super) async fn id_of(service: &AdminService, claim: &ClaimName) -> Result<ClaimId, Failure> {
    let missing = missing(claim);
    let claim = claim.clone();
    let query = service
        .backend
        .reads
        .read(move |ledger| view::claim_id(ledger, &claim));
    query.await?.ok_or(Failure::Refused(missing))
}

pub(super) async fn find_after_change(
    service: &AdminService,
    caller: &Caller,
    claim: ClaimName,
) -> Result<v1::Claim, Failure> {
    let changed = find(service, caller, claim, false).await;
    changed.map_err(Failure::into_unknown_outcome)
}
