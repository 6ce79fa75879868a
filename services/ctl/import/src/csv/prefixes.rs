//! Decides which of the imported prefixes become subnets. Other IP address managers store a tree of
//! nested prefixes, but Berth's subnets cannot overlap, so only the innermost prefixes are used.

mod scope;

use std::cmp::Reverse;
use std::collections::HashMap;

use berth_address::{AddressRange, merge, parse};
use berth_proto::v1::{self, RowAction};

use super::entry::implied::Origin;
use super::entry::{Entry, Reservation};
use crate::report::csv::{ObjectKind, Row};
use scope::{Scope, scopes};

pub(super) type Rows = Vec<(Row, Option<Entry>)>;

/// Returns the address range of a CIDR, or `None` if the text is empty or has host bits set.
pub(super) fn span(cidr: &str) -> Option<AddressRange> {
    parse::ranges(cidr).ok()?.pop()
}

pub(super) fn spans(settings: &v1::CreateVSwitchRequest) -> Vec<AddressRange> {
    [&settings.ipv4_cidr, &settings.ipv6_cidr]
        .into_iter()
        .filter_map(|cidr| span(cidr))
        .collect()
}

pub(super) fn existing_spans(subnet: &v1::VSwitch) -> impl Iterator<Item = AddressRange> {
    span(&subnet.ipv4_cidr)
        .into_iter()
        .chain(span(&subnet.ipv6_cidr))
}

/// Copies each gateway from `from` that `to` does not have yet.
pub(super) fn fill_gateways(to: &mut v1::CreateVSwitchRequest, from: &v1::CreateVSwitchRequest) {
    for (to, from) in [
        (&mut to.ipv4_gateway, &from.ipv4_gateway),
        (&mut to.ipv6_gateway, &from.ipv6_gateway),
    ] {
        if to.is_empty() {
            to.clone_from(from);
        }
    }
}

/// Decides which of the imported prefixes become subnets. Also skips the reservations that lie
/// outside all subnets for a known reason.
///
/// Returns a warning if a new subnet has no row of its own, and was only inferred from address rows
/// or titles.
pub(super) fn resolve(rows: &mut Rows, subnets: &[v1::VSwitch]) -> Option<String> {
    let existing = Prefixes::new(subnets.iter().flat_map(existing_spans).collect());
    drop_unneeded(rows, &existing);
    drop_implied(rows, &existing);
    skip_parents(rows, &existing, subnets);
    reserve_withheld(rows, &existing);
    skip_outside(rows, &existing);
    let count = rows
        .iter()
        .filter(|(_, entry)| matches!(entry, Some(Entry::Implied(..))))
        .count();
    (count > 0).then(|| format!("new subnets that only address rows or titles name: {count}; pods can get all their other addresses, so check that the list is complete"))
}

struct Prefixes {
    /// The prefixes, sorted so that each is directly followed by the prefixes that it contains.
    sorted: Vec<AddressRange>,
    merged: Vec<AddressRange>,
}

fn order(range: &AddressRange) -> impl Ord + use<> {
    (range.first, Reverse(range.last))
}

impl Prefixes {
    fn new(mut sorted: Vec<AddressRange>) -> Self {
        sorted.sort_by_key(order);
        Self {
            merged: merge(sorted.clone()),
            sorted,
        }
    }

    fn from_rows(rows: &Rows, is_wanted: fn(&Entry) -> bool) -> Self {
        let entries = rows.iter().filter_map(|(_, entry)| entry.as_ref());
        Self::new(
            entries
                .filter(|entry| is_wanted(entry))
                .flat_map(Entry::prefixes)
                .collect(),
        )
    }

    fn has(&self, prefix: &AddressRange) -> bool {
        self.sorted
            .binary_search_by_key(&order(prefix), order)
            .is_ok()
    }

    fn children(&self, prefix: AddressRange) -> impl Iterator<Item = &AddressRange> {
        let next = self
            .sorted
            .partition_point(|other| order(other) <= order(&prefix));
        self.sorted[next..]
            .iter()
            .take_while(move |other| other.overlaps(&prefix))
    }

    fn overlapping(&self, range: &AddressRange) -> Option<&AddressRange> {
        let place = self
            .merged
            .partition_point(|other| other.last < range.first);
        self.merged.get(place).filter(|other| other.overlaps(range))
    }

    fn covers(&self, range: &AddressRange) -> bool {
        self.overlapping(range)
            .is_some_and(|other| other.first <= range.first && range.last <= other.last)
    }
}

fn is_subnet(entry: &Entry) -> bool {
    matches!(entry, Entry::Subnet { .. } | Entry::Implied(..))
}

fn is_skipped(entry: &Entry) -> bool {
    matches!(entry, Entry::Skipped { .. })
}

/// Skips each imported prefix that contains another prefix, because only the innermost prefixes
/// become subnets.
///
/// This only applies if both prefixes have the same zone, VRF, VPC and network view. Otherwise they
/// are not parent and child, but really conflict. We leave such a conflict for the server to
/// refuse.
fn skip_parents(rows: &mut Rows, existing: &Prefixes, subnets: &[v1::VSwitch]) {
    let imported = Prefixes::from_rows(rows, is_subnet);
    let scopes = scopes(rows, subnets);
    for (row, entry) in rows {
        let Some((settings, scope)) = entry
            .as_ref()
            .and_then(|subnet| Some((subnet.settings()?, Scope::from_entry(subnet))))
        else {
            continue;
        };
        // If the row gives its subnet a name, ignore the existing subnets inside it. The user asks
        // for exactly that subnet, so we must not skip the row. The server will report the overlap
        // as an error.
        let child = |prefix: &AddressRange| {
            let old = existing
                .children(*prefix)
                .filter(|_| settings.name.is_empty());
            let child = imported
                .children(*prefix)
                .chain(old)
                .find(|child| {
                    scopes
                        .get(*child)
                        .is_some_and(|child_scope| child_scope.agrees(&scope))
                })
                .filter(|_| !existing.has(prefix))?;
            let bits = if child.first.is_ipv4() { 32 } else { 128 };
            Some(format!("{}/{}", child.first, bits - child.size().ilog2()))
        };
        let prefixes = spans(settings);
        let children: Option<Vec<String>> = prefixes.iter().map(child).collect();
        if let Some([child, ..]) = children.as_deref() {
            let cause = format!(
                "it is a parent of {child}, and only the innermost prefixes become subnets"
            );
            row.decide(RowAction::Skip, cause.clone());
            *entry = Some(Entry::Skipped {
                kind: ObjectKind::Subnet,
                name: row.name.clone(),
                cause,
                prefixes,
                is_withheld: false,
            });
        }
    }
}

/// Removes subnets that were inferred from a mask or a title, if they overlap a subnet that is
/// known for certain. Masks and titles are often imprecise. A subnet is certain if it already
/// exists, or if a file gives its CIDR.
///
/// An inferred subnet is kept if a reservation would otherwise have no subnet.
fn drop_unneeded(rows: &mut Rows, existing: &Prefixes) {
    let named = Prefixes::from_rows(rows, |entry| {
        !matches!(entry, Entry::Implied(_, Origin::Context | Origin::Suffix))
    });
    let is_known = |range: &AddressRange| {
        named
            .overlapping(range)
            .or(existing.overlapping(range))
            .is_some()
    };
    let strays = rows.iter().filter_map(|(_, entry)| match entry {
        Some(Entry::Reservation(reservation)) if !is_known(&reservation.range) => {
            Some(reservation.range)
        }
        _ => None,
    });
    let strays = Prefixes::new(strays.collect());
    let lists_subnets = rows
        .iter()
        .any(|(_, entry)| matches!(entry, Some(Entry::Subnet { .. })));
    rows.retain(|(_, entry)| match entry {
        // If the files list subnets explicitly, do not infer any from addresses such as
        // `10.0.3.7/24`. NetBox adds a prefix length to every address. Inferring subnets from it
        // would bring back those that the user removed from the list.
        Some(Entry::Implied(_, Origin::Suffix)) if lists_subnets => false,
        Some(Entry::Implied(settings, Origin::Context | Origin::Suffix)) => spans(settings)
            .iter()
            .all(|prefix| !is_known(prefix) || strays.overlapping(prefix).is_some()),
        _ => true,
    });
}

/// Removes each inferred subnet that already exists in Berth, or that has a row of its own in the
/// files. If that row has no gateway, it takes the gateway of the inferred subnet.
fn drop_implied(rows: &mut Rows, existing: &Prefixes) {
    let listed = Prefixes::from_rows(rows, |entry| !matches!(entry, Entry::Implied(..)));
    let mut implied = HashMap::new();
    rows.retain(|(_, entry)| {
        let Some(Entry::Implied(settings, _)) = entry else {
            return true;
        };
        let Some(prefix) = spans(settings)
            .pop()
            .filter(|prefix| !existing.covers(prefix))
        else {
            return false;
        };
        implied.insert(prefix, settings.clone());
        !listed.has(&prefix)
    });
    for (_, entry) in rows {
        if let Some(Entry::Subnet {
            request: subnet, ..
        }) = entry
            && let Some(settings) = &mut subnet.settings
        {
            for from in spans(settings)
                .iter()
                .filter_map(|prefix| implied.get(prefix))
            {
                fill_gateways(settings, from);
            }
        }
    }
}

/// Reserves each prefix that pods must not use, if it is a part of a subnet that they do use.
fn reserve_withheld(rows: &mut Rows, existing: &Prefixes) {
    let imported = Prefixes::from_rows(rows, is_subnet);
    let is_part = |prefix: &&AddressRange| {
        [&imported, existing].into_iter().any(|all| {
            all.covers(prefix) && !all.has(prefix) && all.children(**prefix).next().is_none()
        })
    };
    for (row, entry) in std::mem::take(rows) {
        let count = rows.len();
        if let Some(Entry::Skipped {
            prefixes,
            cause,
            is_withheld: true,
            ..
        }) = &entry
        {
            for prefix in prefixes.iter().filter(is_part) {
                let reservation = Entry::Reservation(Reservation::of_withheld(*prefix, cause));
                let (kind, name) = reservation.label();
                let mut row = Row {
                    kind,
                    name,
                    ..row.clone()
                };
                row.decide(RowAction::Unchecked, String::new());
                rows.push((row, Some(reservation)));
            }
        }
        if rows.len() == count {
            rows.push((row, entry));
        }
    }
}

/// Skips a reservation that lies outside all subnets, if the files explain why. For example, its
/// prefix was skipped, or it is a DNS record. No pod can get such an address.
///
/// An address outside all subnets without an explanation may be a typo. We leave that row for the
/// server to refuse.
fn skip_outside(rows: &mut Rows, existing: &Prefixes) {
    let imported = Prefixes::from_rows(rows, is_subnet);
    let skipped = Prefixes::from_rows(rows, is_skipped);
    for (row, entry) in rows {
        match entry {
            Some(Entry::Reservation(reservation))
                if imported
                    .overlapping(&reservation.range)
                    .or(existing.overlapping(&reservation.range))
                    .is_none() =>
            {
                let cause = match (
                    skipped.covers(&reservation.range),
                    reservation.is_dns_record,
                ) {
                    (true, _) => "its prefix is skipped, so no pod can get it",
                    (_, true) => "it is a DNS record outside all subnets, so no pod can get it",
                    _ if reservation.is_link => {
                        "it is a loopback or a point-to-point link outside all subnets, so no pod can get it"
                    }
                    _ => continue,
                };
                row.decide(RowAction::Skip, cause.into());
                *entry = None;
            }
            Some(Entry::Skipped { prefixes, .. }) => {
                let is_inside = |all: &Prefixes| {
                    prefixes
                        .iter()
                        .any(|prefix| all.covers(prefix) && all.children(*prefix).next().is_none())
                };
                if is_inside(&imported) || is_inside(existing) {
                    row.cause += ", but it lies in a subnet; to keep pods out of it, use `berthctl reservation set`";
                }
            }
            _ => {}
        }
    }
}
