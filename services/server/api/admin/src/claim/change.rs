//! Handles the admin calls that extend, transfer or move an existing claim.

use super::super::{AdminService, chosen, pod_networking, view};
use super::{find, missing};
use berth_domain::address::{AddressRange, Family};
use berth_domain::command::{Command, ExtendClaim, MoveClaim, TransferClaim};
use berth_domain::id::{ClaimId, ClaimName, VSwitchName};
use berth_domain::outcome::Refusal;
use berth_domain::row::VSwitch;
use berth_proto::v1;
use berthd_api::grpc::authorisation::Role;
use berthd_api::grpc::decode::{self, name};
use berthd_api::grpc::principal::Caller;
use berthd_leader::Requester;
use berthd_replica::failure::Failure;
use std::net::IpAddr;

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

/// Moves a claim to another vSwitch, where it gets a new address.
///
/// This also extends a single-stack claim whose vSwitch has become dual-stack. If the request names
/// that same vSwitch, the claim can keep its address and gain one of the other IP family.
pub(crate) async fn relocate(
    service: &AdminService,
    caller: &Caller,
    request: v1::MoveClaimRequest,
) -> Result<v1::Claim, Failure> {
    let change = decode::change(request.change)?;
    let claim = decode::claim_name("name", &request.name)?;
    let vswitch = name("vswitch", &request.vswitch, VSwitchName::new)?;
    let ranges = decode::ranges("addresses", &request.addresses)?;
    let id = id_of(service, &claim).await?;
    let named = service
        .requested_addresses(Requester::Claim(claim.clone()), ranges)
        .await?;
    let is_operator = caller.role == Role::Operator;
    let choose = move |ledger: &berth_domain::Ledger| {
        let row = ledger
            .vswitch_named(&vswitch)
            .ok_or_else(|| Refusal::NotFound {
                what: "vSwitch",
                name: vswitch.to_string(),
            })?;
        let kept = addresses_to_keep(ledger, id, row, &named.ranges)?;
        if kept.is_empty() && is_operator {
            let reason =
                "only an administrator may replace a claim's address; run `berthctl claim move`";
            return Err(decode::invalid("addresses", reason));
        }
        Ok(Command::MoveClaim(MoveClaim {
            claim: id,
            vswitch: row.id,
            addresses: chosen::sets(ledger, row, "addresses", &named, vec![kept])?,
        }))
    };
    service.propose_chosen(caller, change, choose).await?;
    find_after_change(service, caller, claim).await
}

/// Returns the addresses that the claim keeps in a move to `vswitch`. If the move only adds a
/// missing IP family, the claim keeps its current address. Otherwise the list is empty.
fn addresses_to_keep(
    ledger: &berth_domain::Ledger,
    claim: ClaimId,
    vswitch: &VSwitch,
    ranges: &[AddressRange],
) -> Result<Vec<IpAddr>, Refusal> {
    let Some(claim) = ledger.claim(claim).filter(|row| row.vswitch == vswitch.id) else {
        return Ok(Vec::new());
    };
    let is_unknown = |range: &&AddressRange| vswitch.subnet(Family::of(range.first)).is_none();
    if let Some(range) = ranges.iter().find(is_unknown) {
        let reason = format!(
            "{range} is of an IP family that vSwitch {} does not have; remove it, or add that family to the vSwitch",
            vswitch.name
        );
        return Err(Refusal::Invalid {
            field: "addresses",
            reason,
        });
    }
    let is_allowed = |address: &IpAddr| {
        let is_its_family = |range: &AddressRange| range.first.is_ipv4() == address.is_ipv4();
        !ranges.iter().any(is_its_family) || ranges.iter().any(|range| range.contains(*address))
    };
    let is_kept =
        vswitch.is_missing_added_family(&claim.addresses) && claim.addresses.iter().all(is_allowed);
    Ok(if is_kept {
        claim.addresses.clone()
    } else {
        Vec::new()
    })
}

async fn id_of(service: &AdminService, claim: &ClaimName) -> Result<ClaimId, Failure> {
    let missing = missing(claim);
    let claim = claim.clone();
    let query = service
        .backend
        .reads
        .read(move |ledger| view::claim_id(ledger, &claim));
    query.await?.ok_or(Failure::Refused(missing))
}

async fn find_after_change(
    service: &AdminService,
    caller: &Caller,
    claim: ClaimName,
) -> Result<v1::Claim, Failure> {
    let changed = find(service, caller, claim, false).await;
    changed.map_err(Failure::into_unknown_outcome)
}
