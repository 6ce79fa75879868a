//! Resolves overlaps between imported reservations. Berth's reservations cannot overlap, but other
//! IPAM tools list single addresses inside larger ranges. So each row gets only the addresses that
//! smaller rows and existing reservations do not cover.

use berth_domain::address::{AddressRange, without};
use berth_domain::row::{Reservation, VSwitch};
use berthd_api::grpc::decode::{Decoded, invalid};

/// The part of a row's range that no other reservation covers.
pub(super) enum Remainder {
    Ranges(Vec<AddressRange>),
    /// No address remains. The text explains what covers them.
    Covered(String),
}

/// Returns the part of `row` that no other reservation covers.
///
/// `taken` holds the reservations made for the import's smaller rows, sorted. `free` is the row's
/// range minus the vSwitch's exclusions.
pub(super) fn remainder(
    vswitch: &VSwitch,
    taken: &[Reservation],
    row: &Reservation,
    free: Vec<AddressRange>,
) -> Decoded<Remainder> {
    let ranges = |all: &[&Reservation]| {
        all.iter()
            .map(|reservation| reservation.range)
            .collect::<Vec<_>>()
    };
    let mut others: Vec<&Reservation> = overlapping(taken, row.range).collect();
    let parts = without(free, &ranges(&others));
    // Add the vSwitch's existing reservations that overlap the row, with two exceptions. A
    // reservation that equals one of `parts` is this same row from an earlier import. A reservation
    // that a smaller row updates is already in `others`.
    others.extend(
        overlapping(vswitch.reservations(), row.range).filter(|old| {
            parts.binary_search(&old.range).is_err()
                && overlapping(taken, old.range).next().is_none()
        }),
    );
    others.iter().try_for_each(|other| check(row, other))?;
    let parts = without(parts, &ranges(&others));
    Ok(match (parts.is_empty(), &others[..]) {
        (false, _) => Remainder::Ranges(parts),
        (true, [covering]) => Remainder::Covered(format!(
            "it lies in {}, which is already {}",
            covering.range,
            covering.purpose()
        )),
        (true, _) => Remainder::Covered("all its addresses are already reserved".into()),
    })
}

fn overlapping(sorted: &[Reservation], range: AddressRange) -> impl Iterator<Item = &Reservation> {
    let from = sorted.partition_point(|reservation| reservation.range.last < range.first);
    sorted[from..]
        .iter()
        .take_while(move |reservation| reservation.range.overlaps(&range))
}

fn check(row: &Reservation, other: &Reservation) -> Decoded<()> {
    let holds = |outer: AddressRange, inner: AddressRange| {
        outer.contains(inner.first) && outer.contains(inner.last)
    };
    let end = |reservation: &Reservation| reservation.until_wall_ms.unwrap_or(u64::MAX);
    let problem = if !holds(row.range, other.range) && !holds(other.range, row.range) {
        "only in part; correct one of the two ranges"
    } else if end(other) < end(row) {
        "which ends earlier, so pods would get those addresses too soon; give both the same end"
    } else {
        return Ok(());
    };
    Err(invalid(
        "range",
        format!("overlaps {}, {}, {problem}", other.range, other.purpose()),
    ))
}
