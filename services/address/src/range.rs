//! Operations on address ranges, such as measuring, merging and subtracting them.

use super::{AddressRange, address, number};
use std::net::IpAddr;

/// Sorts the ranges, and merges those of the same family that overlap or are adjacent.
pub fn merge(mut ranges: Vec<AddressRange>) -> Vec<AddressRange> {
    ranges.sort();
    let mut merged: Vec<AddressRange> = Vec::with_capacity(ranges.len());
    for range in ranges {
        match merged.last_mut() {
            Some(before) if before.overlaps_or_adjoins(&range) => {
                before.last = before.last.max(range.last)
            }
            _ => merged.push(range),
        }
    }
    merged
}

/// Returns the parts of `ranges` that are not covered by `removed`. If `ranges` is sorted and
/// disjoint, so is the result.
pub fn without(ranges: Vec<AddressRange>, removed: &[AddressRange]) -> Vec<AddressRange> {
    let span = |range: &AddressRange| (number(range.first), number(range.last));
    let mut gaps: Vec<(u128, u128)> = removed.iter().map(span).collect();
    gaps.sort_unstable();
    // `gaps` holds the ranges to remove. Drop any of them that lies inside an earlier one, because
    // the binary search below needs their ends in ascending order.
    gaps.dedup_by(|next, before| next.1 <= before.1);
    let mut left = Vec::with_capacity(ranges.len());
    for range in ranges {
        let (first, last) = span(&range);
        let from = gaps.partition_point(|(_, end)| *end < first);
        let mut rest = Some(range);
        for &(start, end) in gaps[from..].iter().take_while(|(start, _)| *start <= last) {
            let Some(first) = rest.map(|rest| number(rest.first)) else {
                break;
            };
            left.extend((first < start).then(|| AddressRange::from_numbers(first, start - 1)));
            rest = (end < last).then(|| AddressRange::from_numbers(end + 1, last));
        }
        left.extend(rest);
    }
    left
}

// === impl AddressRange ===

/// Formats the range as "10.0.3.9-10.0.3.20", or as "10.0.3.9" if it has only one address.
impl std::fmt::Display for AddressRange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.first == self.last {
            write!(f, "{}", self.first)
        } else {
            write!(f, "{}-{}", self.first, self.last)
        }
    }
}

impl AddressRange {
    /// Returns true if the two ranges have at least one address in common.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }

    /// Creates a range from the numeric values of its first and last address. Both must belong to
    /// the same family.
    pub fn from_numbers(first: u128, last: u128) -> Self {
        Self {
            first: address(first),
            last: address(last),
        }
    }

    /// Returns the number of addresses in the range.
    pub fn size(&self) -> u128 {
        // This could only saturate for a range that covers all of IPv6. Such a range is rejected
        // earlier, because subnets have at most 2^80 addresses.
        number(self.last)
            .saturating_sub(number(self.first))
            .saturating_add(1)
    }

    /// Returns true if the range contains `address`.
    pub fn contains(&self, address: IpAddr) -> bool {
        (number(self.first)..=number(self.last)).contains(&number(address))
    }

    /// Returns true if `next` overlaps this range or directly follows it. `next` must not start
    /// before this range.
    fn overlaps_or_adjoins(&self, next: &Self) -> bool {
        self.first.is_ipv4() == next.first.is_ipv4()
            && number(next.first) <= number(self.last).saturating_add(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(first: &str, last: &str) -> AddressRange {
        AddressRange {
            first: first.parse().expect("first"),
            last: last.parse().expect("last"),
        }
    }

    /// Promise: overlapping and touching ranges become one, others stay apart, families never mix.
    #[test]
    fn merged_ranges() {
        let merged = merge(vec![
            range("fd00::", "fd00::1"),
            range("10.0.0.9", "10.0.0.20"),
            range("10.0.0.0", "10.0.0.3"),
            range("10.0.0.4", "10.0.0.5"),
            range("10.0.0.10", "10.0.0.11"),
            range("255.255.255.255", "255.255.255.255"),
        ]);
        let expected = vec![
            range("10.0.0.0", "10.0.0.5"),
            range("10.0.0.9", "10.0.0.20"),
            range("255.255.255.255", "255.255.255.255"),
            range("fd00::", "fd00::1"),
        ];
        assert_eq!(merged, expected);
        assert_eq!(
            merged.iter().map(AddressRange::size).sum::<u128>(),
            6 + 12 + 1 + 2
        );
    }
}
