//! Changes a vSwitch's optional settings, such as tags, reservations and allowed namespaces. A
//! reservation is also stored as an excluded range, so the code that chooses addresses needs no
//! special case for it.

use super::set_vswitch::{find_vswitch, replace};
use super::{Context, Decided, invalid};
use crate::address::{AddressRange, Subnet, merge};
use crate::command::{Note, NoteVSwitch};
use crate::legacy;
use crate::outcome::Refusal;
use crate::row::{NetworkRanges, Notes, Reservation, VSwitch};

/// The maximum number of reservations in a vSwitch. It limits the row's size, because every change
/// copies the row, and a reply must be able to hold it.
const RESERVATIONS_MAX: usize = 4_096;
/// The maximum total size of the owners and comments of a vSwitch's reservations, so that the
/// vSwitch fits into one response.
const RESERVATION_TEXT_BYTES_MAX: usize = 512 * 1024;
/// The maximum number of tags on a vSwitch.
const TAGS_MAX: usize = 32;
/// The maximum number of namespaces that a vSwitch can be restricted to.
const NAMESPACES_MAX: usize = 256;
/// The maximum number of address ranges that a vSwitch stores for all its CNI networks together.
const NETWORK_RANGES_MAX: usize = 512;

pub(super) fn decide(context: &Context, command: &NoteVSwitch) -> Decided {
    let before = find_vswitch(context, &command.name)?;
    if before.cloud.is_some() && matches!(command.note, Note::AutoAssign(_)) {
        let reason = "is not for a cloud's vSwitch, which serves the node pools that list it; change the pool instead";
        return Err(invalid("auto_assign", reason));
    }
    let mut notes = before.notes.clone().unwrap_or_default();
    change(&mut notes, &command.note)?;
    for (field, count, most) in [
        ("tags", notes.tags.len(), TAGS_MAX),
        ("namespaces", notes.namespaces.len(), NAMESPACES_MAX),
        ("reservations", notes.reservations.len(), RESERVATIONS_MAX),
    ] {
        if count > most {
            return Err(invalid(
                field,
                format!(
                    "a vSwitch can have at most {most}, but would have {count} after this change; remove some first"
                ),
            ));
        }
    }
    check_size(context, &notes.reservations)?;
    let after = VSwitch {
        excluded: before.exclusions(),
        notes: (notes != Notes::default()).then_some(notes),
        ..(**before).clone()
    };
    replace(context, before, with_reservations(after)?)
}

fn check_size(context: &Context, all: &[Reservation]) -> Result<(), Refusal> {
    let text = |reservation: &Reservation| {
        reservation.owner.as_bytes().len() + reservation.comment.as_bytes().len()
    };
    legacy::check_few_reservations(context.ledger, all)?;
    if all.iter().map(text).sum::<usize>() <= RESERVATION_TEXT_BYTES_MAX {
        return Ok(());
    }
    let kib = RESERVATION_TEXT_BYTES_MAX / 1024;
    let reason = format!(
        "the owners and comments of this vSwitch's reservations would exceed {kib} KiB in total; shorten some"
    );
    Err(invalid("reservations", reason))
}

fn change(notes: &mut Notes, note: &Note) -> Result<(), Refusal> {
    let Notes {
        tags,
        reservations,
        namespaces,
        description,
        networks,
        auto_assign,
        added_family: _,
    } = notes;
    match note {
        Note::Reserve(new) => reserve(reservations, new)?,
        Note::ReserveAll(all) => all.iter().try_for_each(|new| reserve(reservations, new))?,
        Note::Describe(new) => description.clone_from(new),
        Note::AutoAssign(is_on) => *auto_assign = Some(*is_on),
        Note::Ranges(new) => set_ranges(networks, new),
        Note::Unreserve(range) => unreserve(reservations, range)?,
        Note::Lapse(wall_ms) => reservations.retain(|reservation| !reservation.is_due(*wall_ms)),
        Note::Namespaces(allowed) => {
            namespaces.clone_from(allowed);
            namespaces.sort();
            namespaces.dedup();
        }
        Note::Tags { set, remove } => {
            tags.retain(|old| !remove.contains(&old.key));
            // The new tags go first and the sort is stable, so a new tag replaces an old one with
            // the same key.
            tags.splice(..0, set.iter().cloned());
            tags.sort_by(|tag, other| tag.key.cmp(&other.key));
            tags.dedup_by(|tag, other| tag.key == other.key);
        }
    }
    Ok(())
}

/// Stores a network's address ranges, replacing its earlier ones. The ledger is never told when a
/// network definition is deleted. So it drops the oldest entries once the limit is exceeded.
fn set_ranges(all: &mut Vec<NetworkRanges>, new: &NetworkRanges) {
    if all.contains(new) {
        return;
    }
    all.retain(|old| !new.replaces(old));
    if (1..=NETWORK_RANGES_MAX).contains(&new.ranges.len()) {
        all.push(new.clone());
    }
    while all
        .iter()
        .map(|network| network.ranges.len())
        .sum::<usize>()
        > NETWORK_RANGES_MAX
    {
        all.remove(0);
    }
}

fn reserve(all: &mut Vec<Reservation>, new: &Reservation) -> Result<(), Refusal> {
    // Reservations are sorted and disjoint, so this finds the first one that can overlap the new
    // range.
    let place = all.partition_point(|old| old.range.last < new.range.first);
    match all.get_mut(place) {
        Some(old) if old.range == new.range => old.clone_from(new),
        Some(old) if old.range.overlaps(&new.range) => {
            return Err(reservation_conflict(old, "overlaps the requested range"));
        }
        _ => all.insert(place, new.clone()),
    }
    Ok(())
}

fn unreserve(all: &mut Vec<Reservation>, range: &AddressRange) -> Result<(), Refusal> {
    let count = all.len();
    all.retain(|reservation| reservation.range != *range);
    match all
        .iter()
        .find(|reservation| reservation.range.overlaps(range))
    {
        Some(cut) => Err(reservation_conflict(
            cut,
            "overlaps the requested range, but can only be deleted by its exact range",
        )),
        None if all.len() == count => Err(Refusal::NotFound {
            what: "reservation",
            name: range.to_string(),
        }),
        None => Ok(()),
    }
}

/// Validates the vSwitch's reservations, and adds their ranges to its excluded ranges.
pub(super) fn with_reservations(mut row: VSwitch) -> Result<VSwitch, Refusal> {
    for reservation in row.reservations() {
        let AddressRange { first, last } = reservation.range;
        let has_it = |subnet: &Subnet| subnet.contains(first) && subnet.contains(last);
        if first > last || !row.subnets().any(has_it) {
            return Err(reservation_conflict(
                reservation,
                "would be outside the subnet",
            ));
        }
        if let Some(other) = row
            .excluded
            .iter()
            .find(|other| other.overlaps(&reservation.range))
        {
            return Err(reservation_conflict(
                reservation,
                &format!("would overlap the exclusion {other}"),
            ));
        }
    }
    let reserved = row
        .reservations()
        .iter()
        .map(|reservation| reservation.range);
    row.excluded = merge(reserved.chain(row.excluded.iter().copied()).collect());
    Ok(row)
}

fn reservation_conflict(reservation: &Reservation, why: &str) -> Refusal {
    let Reservation { range, owner, .. } = reservation;
    invalid(
        "reservation",
        format!(
            "{range} (reserved for {owner}) {why}; see `berthctl vswitch show`, and choose another range"
        ),
    )
}
