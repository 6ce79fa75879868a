//! Merges two rows that describe the same subnet or address range.

use crate::csv::entry::Entry;
use crate::csv::prefixes;

/// The maximum length of a reservation's owner, and of its comment.
const TEXT_BYTES_MAX: usize = 256;

/// Merges `second` into `first`, which describes the same subnet or address range. Returns false if
/// they conflict.
pub(super) fn merge(first: &mut Entry, second: Entry) -> bool {
    match (first, second) {
        (Entry::Implied(first, origin), Entry::Implied(second, other)) => {
            *origin = other.min(*origin);
            prefixes::fill_gateways(first, &second);
            if first.zone.is_empty() {
                first.zone = second.zone;
            }
            true
        }
        (Entry::Reservation(first), Entry::Reservation(second)) => {
            let merged = &mut first.request;
            let other = second.request;
            let is_disputed =
                first.is_exclusive && second.is_exclusive && merged.owner != other.owner;
            if is_disputed
                || merged.until_wall_ms != other.until_wall_ms
                || merged.vswitch != other.vswitch
            {
                return false;
            }
            append(&mut merged.owner, ", ", &other.owner);
            append(&mut merged.comment, "; ", &other.comment);
            first.is_dns_record &= second.is_dns_record;
            first.is_bare &= second.is_bare;
            true
        }
        _ => false,
    }
}

/// Appends each part of `more` that `text` does not contain yet. If a part would exceed the length
/// limit, appends an ellipsis instead.
fn append(text: &mut String, separator: &str, more: &str) {
    for part in more.split(separator).filter(|part| !part.is_empty()) {
        let room = TEXT_BYTES_MAX.saturating_sub(text.len());
        if text.is_empty() {
            text.push_str(part);
        } else if text.ends_with('…') || text.split(separator).any(|old| old == part) {
            continue;
        } else if separator.len() + part.len() + "…".len() <= room {
            text.extend([separator, part]);
        } else if "…".len() <= room {
            text.push('…');
        }
    }
}
