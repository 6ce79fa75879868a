//! Imports the rows that describe reservations. All reservations of one vSwitch are made in a
//! single step, because each step stores a full copy of the vSwitch in the history.

use super::overlaps::{Remainder, remainder};
use super::trial::{Action, Trial};
use berth_domain::Ledger;
use berth_domain::address::{AddressRange, without};
use berth_domain::command::{ImportStep, Note, NoteVSwitch};
use berth_domain::id::{Reason, VSwitchId};
use berth_domain::outcome::Refusal;
use berth_domain::row::{AddressState, Reservation, VSwitch};
use berth_proto::v1;
use berthd_api::grpc::decode::{self, Decoded, invalid, name};
use berthd_leader::wall_clock::now_wall_ms;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// Once this many rows have been refused, the remaining rows are not checked. Finding each refused
/// row is expensive, because the bisection takes about a dozen attempts.
const REFUSED_MAX: usize = 100;

struct PlannedReservation {
    row: u32,
    reservation: Reservation,
    action: Action,
}

pub(super) fn try_all(trial: &mut Trial, request: &v1::ImportRowsRequest) {
    let mut by_vswitch: BTreeMap<VSwitchId, (Arc<VSwitch>, Vec<_>)> = BTreeMap::new();
    for row in &request.reservations {
        match locate(&trial.ledger, row) {
            Ok((range, vswitch)) => {
                let (_, rows) = by_vswitch
                    .entry(vswitch.id)
                    .or_insert((vswitch, Vec::new()));
                rows.push((range, row));
            }
            Err(why) => trial.refuse(row.row, why),
        }
    }
    let mut refused = 0;
    for (vswitch, rows) in by_vswitch.into_values() {
        let changes = changes(trial, &vswitch, rows, &request.default_owner);
        expect_lent_returned(trial, vswitch.id, &changes);
        bisect(trial, &vswitch, &changes, &mut refused);
    }
}

/// Returns the reservations that these rows would create or change. Rows that are skipped,
/// unchanged or refused are recorded in `trial`.
fn changes(
    trial: &mut Trial,
    vswitch: &VSwitch,
    mut rows: Vec<(AddressRange, &v1::ImportReservationRequest)>,
    default_owner: &str,
) -> Vec<PlannedReservation> {
    rows.sort_by_key(|(range, _)| (range.size(), range.first));
    let exclusions = vswitch.exclusions();
    let mut changes = Vec::new();
    let mut taken: Vec<Reservation> = Vec::new();
    for (range, row) in rows {
        let wanted = |range| plan_reservation(vswitch, range, row, default_owner);
        // Leave out addresses that the vSwitch already excludes, because other IPAM tools list the
        // gateway as a reserved address.
        let free = without(vec![range], &exclusions);
        let remainder = if free.is_empty() {
            Ok(Remainder::Covered(format!(
                "the address is already excluded in vSwitch {}",
                vswitch.name
            )))
        } else {
            wanted(range).and_then(|whole| remainder(vswitch, &taken, &whole.reservation, free))
        };
        let parts: Decoded<Vec<PlannedReservation>> =
            remainder.and_then(|remainder| match remainder {
                Remainder::Ranges(parts) => parts.into_iter().map(wanted).collect(),
                Remainder::Covered(cause) => {
                    trial.record(row.row, Action::Skip(cause));
                    Ok(Vec::new())
                }
            });
        if let Err(why) = &parts {
            trial.refuse(row.row, why);
        }
        for part in parts.unwrap_or_default() {
            let place = taken.partition_point(|earlier| earlier.range < part.reservation.range);
            taken.insert(place, part.reservation.clone());
            match part.action {
                Action::Keep => trial.record(row.row, Action::Keep),
                _ => changes.push(part),
            }
        }
    }
    changes
}

fn locate(
    ledger: &Ledger,
    row: &v1::ImportReservationRequest,
) -> Decoded<(AddressRange, Arc<VSwitch>)> {
    let [range] = decode::ranges("range", std::slice::from_ref(&row.range))?[..] else {
        return Err(invalid(
            "range",
            "must be one address, range or CIDR; use a separate row for each",
        ));
    };
    Ok((range, containing(ledger, range.first, &row.vswitch)?))
}

/// Returns the vSwitch that contains the address. If the row names a vSwitch (`named` is not
/// empty), it must be that one.
pub(super) fn containing(ledger: &Ledger, address: IpAddr, named: &str) -> Decoded<Arc<VSwitch>> {
    let reason = match ledger.vswitch_containing(address) {
        Some(row) if ["", row.name.as_str()].contains(&named) => return Ok(row.clone()),
        Some(row) => format!(
            "{address} is in vSwitch {}, not in {named}; correct the row's address or vSwitch",
            row.name
        ),
        None => {
            format!(
                "{address} is not in any subnet; add its subnet to the import, or remove the row"
            )
        }
    };
    Err(invalid("address", reason))
}

fn plan_reservation(
    vswitch: &VSwitch,
    range: AddressRange,
    row: &v1::ImportReservationRequest,
    default_owner: &str,
) -> Decoded<PlannedReservation> {
    let old = vswitch
        .reservation_of(range.first)
        .filter(|old| old.range == range);
    let text = |field, value: &str, otherwise: &str| match value.trim() {
        "" => name(field, otherwise, Reason::new),
        value => name(field, value, Reason::new),
    };
    let reservation = Reservation {
        range,
        owner: text(
            "owner",
            &row.owner,
            old.map_or(default_owner.trim(), |old| old.owner.as_str()),
        )?,
        comment: text(
            "comment",
            &row.comment,
            old.map_or("", |old| old.comment.as_str()),
        )?,
        until_wall_ms: match row.until_wall_ms {
            Some(until) => decode::optional_time("until", until)?,
            None => old.and_then(|old| old.until_wall_ms),
        },
    };
    if reservation.owner.as_str().is_empty() {
        return Err(invalid(
            "owner",
            "is empty; fill it in, or set a default owner with --owner. If the address is free, give its row the status free",
        ));
    }
    if reservation.is_due(now_wall_ms()) {
        return Err(invalid(
            "until",
            "is in the past; choose a later end date, or remove the row",
        ));
    }
    Ok(PlannedReservation {
        row: row.row,
        action: old.map_or(Action::Create, |old| Action::of_change(*old != reservation)),
        reservation,
    })
}

fn expect_lent_returned(trial: &mut Trial, vswitch: VSwitchId, wanted: &[PlannedReservation]) {
    let is_wanted = |at: IpAddr| {
        wanted
            .iter()
            .any(|change| change.reservation.range.contains(at))
    };
    let lent = trial
        .ledger
        .addresses(vswitch)
        .filter(|(at, state)| matches!(state, AddressState::Lent { .. }) && is_wanted(*at));
    for address in lent.map(|(at, _)| at).collect::<Vec<_>>() {
        trial.expect_back(vswitch, address);
    }
}

/// Tries to apply all reservations in one step. If the ledger refuses that, tries each half
/// recursively to find the rows that cause the refusal.
fn bisect(
    trial: &mut Trial,
    vswitch: &VSwitch,
    wanted: &[PlannedReservation],
    refused: &mut usize,
) {
    if wanted.is_empty() || *refused >= REFUSED_MAX {
        return wanted
            .iter()
            .for_each(|change| trial.record(change.row, Action::Unchecked));
    }
    let step = ImportStep::Note(NoteVSwitch {
        name: vswitch.name.clone(),
        note: Note::ReserveAll(
            wanted
                .iter()
                .map(|change| change.reservation.clone())
                .collect(),
        ),
    });
    match (trial.step(step), wanted) {
        (Ok(_), _) => wanted
            .iter()
            .for_each(|change| trial.record(change.row, change.action.clone())),
        (Err(why), [change]) => {
            *refused += 1;
            let holder = holder(&trial.ledger, vswitch.id, change.reservation.range);
            trial.refuse(change.row, holder.unwrap_or(why));
        }
        (Err(_), _) => {
            let (first, second) = wanted.split_at(wanted.len() / 2);
            bisect(trial, vswitch, first, refused);
            bisect(trial, vswitch, second, refused);
        }
    }
}

/// Returns an error that names a pod or claim with an address in the range, if there is one.
fn holder(ledger: &Ledger, vswitch: VSwitchId, range: AddressRange) -> Option<Refusal> {
    let (address, _) = ledger.addresses(vswitch).find(|(at, state)| {
        range.contains(*at)
            && matches!(
                state,
                AddressState::Bound { .. } | AddressState::Held { .. }
            )
    })?;
    ledger.in_use_error(address)
}
