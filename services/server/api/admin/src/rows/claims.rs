//! Imports the rows that describe claims (static addresses). If a claim already exists, the import
//! can change its description, but never its address.

use super::super::{AdminService, chosen, description, pool, vswitch};
use super::reservations::containing;
use super::trial::{Action, Trial};
use berth_domain::Ledger;
use berth_domain::address::AddressRange;
use berth_domain::apply::{find_adoptable_allocation, settled_at_ms};
use berth_domain::command::{CreateClaim, DescribeClaim, ImportStep};
use berth_domain::id::{VSwitchId, VSwitchName};
use berth_domain::row::{Claim, VSwitch};
use berth_proto::v1;
use berthd_api::grpc::decode::{self, Decoded, invalid, name};
use berthd_leader::Requester;
use berthd_replica::failure::Failure;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

/// Returns the recently released addresses that the import may reuse without waiting for their
/// cooling period (the delay before reuse). That is allowed if a row requests an address for the
/// same claim that last had it. If another row requests that address too, the whole import fails.
pub(super) async fn own_cooling(
    service: &AdminService,
    ledger: &Ledger,
    request: &v1::ImportRowsRequest,
) -> Result<BTreeSet<IpAddr>, Failure> {
    let mut own = BTreeSet::new();
    for row in &request.claims {
        let mut cooling = decode::addresses("address", &row.addresses).unwrap_or_default();
        cooling.retain(|at| settled_at_ms(ledger, *at).is_some());
        if let Ok(name) = decode::claim_name("pod", &row.name) {
            let named = service.requested_addresses(Requester::Claim(name), singles(&cooling));
            own.extend(named.await?.own_cooling);
        }
    }
    Ok(own)
}

pub(super) fn try_all(
    trial: &mut Trial,
    request: &v1::ImportRowsRequest,
    own_cooling: &BTreeSet<IpAddr>,
) {
    let mut rows: Vec<_> = request.claims.iter().collect();
    // Process the rows that name addresses first, so that an automatically chosen address cannot be
    // one that a later row requests.
    rows.sort_by_key(|row| Reverse(row.addresses.len()));
    for row in rows {
        match try_one(trial, row, own_cooling) {
            Ok(action) => trial.record(row.row, action),
            Err(why) => trial.refuse(row.row, why),
        }
    }
}

fn try_one(
    trial: &mut Trial,
    row: &v1::ImportClaimRequest,
    own_cooling: &BTreeSet<IpAddr>,
) -> Decoded<Action> {
    let name = decode::claim_name("pod", &row.name)?;
    let wanted = CreateClaim {
        name: name.clone(),
        vswitch: VSwitchId(0),
        addresses: decode::addresses("address", &row.addresses)?,
        policy: decode::policy(&row.policy)?,
        security_groups: pool::groups(&row.security_groups)?,
    };
    let description = description::decode_description(&row.description)?;
    let known = trial.ledger.claim_named(&name).cloned();
    match &known {
        Some(known) => compare(&trial.ledger, known, row, &wanted)?,
        None => {
            create(trial, wanted, &row.vswitch, own_cooling)?;
            trial.new_claims.push((row.row, name.clone()));
        }
    }
    let is_changed = description.is_some()
        && trial.step(ImportStep::DescribeClaim(DescribeClaim {
            name,
            description,
        }))?;
    Ok(known.map_or(Action::Create, |_| Action::of_change(is_changed)))
}

fn create(
    trial: &mut Trial,
    mut wanted: CreateClaim,
    named: &str,
    own_cooling: &BTreeSet<IpAddr>,
) -> Decoded<()> {
    let vswitch = place(&trial.ledger, &wanted.addresses, named)?;
    let running = find_adoptable_allocation(&trial.ledger, &wanted.name).filter(|running| {
        running.vswitch == vswitch.id
            && wanted
                .addresses
                .iter()
                .all(|at| running.addresses.contains(at))
    });
    wanted.addresses = match running {
        Some(running) => running.addresses.clone(),
        None => {
            let named = chosen::RequestedAddresses {
                ranges: singles(&wanted.addresses),
                own_cooling: own_cooling.clone(),
            };
            let set = chosen::set(&trial.ledger, &vswitch, "address", &named);
            for address in set.as_ref().unwrap_or(&wanted.addresses) {
                trial.clear(*address, own_cooling);
            }
            let in_use = || {
                wanted
                    .addresses
                    .iter()
                    .find_map(|at| trial.ledger.in_use_error(*at))
            };
            set.map_err(|short| in_use().unwrap_or(short))?
        }
    };
    trial.step(ImportStep::CreateClaim(wanted)).map(drop)
}

fn place(ledger: &Ledger, addresses: &[IpAddr], named: &str) -> Decoded<Arc<VSwitch>> {
    match (addresses, named) {
        ([], "") => Err(invalid(
            "address",
            "is empty; fill in an address, or the vSwitch to assign one from",
        )),
        ([], named) => {
            let name = name("vswitch", named, VSwitchName::new)?;
            let found = ledger.vswitch_named(&name).cloned();
            found.ok_or_else(|| vswitch::missing(&name))
        }
        ([first, others @ ..], named) => {
            let row = containing(ledger, *first, named)?;
            for other in others {
                containing(ledger, *other, row.name.as_str())?;
            }
            Ok(row)
        }
    }
}

fn singles(addresses: &[IpAddr]) -> Vec<AddressRange> {
    addresses
        .iter()
        .map(|at| AddressRange {
            first: *at,
            last: *at,
        })
        .collect()
}

/// Refuses a row whose address, vSwitch, policy or security groups differ from those of the
/// existing claim.
fn compare(
    ledger: &Ledger,
    known: &Claim,
    row: &v1::ImportClaimRequest,
    wanted: &CreateClaim,
) -> Decoded<()> {
    let vswitch = ledger
        .vswitch(known.vswitch)
        .map_or("", |row| row.name.as_str());
    let groups = &wanted.security_groups;
    let differences = [
        (
            "address",
            !wanted
                .addresses
                .iter()
                .all(|at| known.addresses.contains(at)),
        ),
        ("vswitch", !["", vswitch].contains(&row.vswitch.as_str())),
        (
            "policy",
            !row.policy.is_empty() && wanted.policy != known.policy,
        ),
        (
            "security_groups",
            !groups
                .iter()
                .all(|group| known.security_groups.contains(group)),
        ),
    ];
    let name = &known.name;
    match differences.into_iter().find(|(_, differs)| *differs) {
        None => Ok(()),
        Some((field, _)) => Err(invalid(
            field,
            format_args!(
                "does not match the existing claim {name}, and an import can change only its description; correct the row to match `berthctl \
                 claim show {name}`, or change the claim first"
            ),
        )),
    }
}
