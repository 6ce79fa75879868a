//! Finds free address ranges of the sizes that a scenario asks for. This module does no I/O.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use berth_proto::v1::VSwitch;
use ipnet::IpNet;

use crate::Error;

/// The address ranges from which a run takes its subnets if it cannot use the requested ones. RFC
/// 1112 and RFC 3849 reserve these ranges. So they are unlikely to conflict with a VPC, or with a
/// subnet that someone adds during the run.
const SPARE: [IpNet; 2] = [
    IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(240, 0, 0, 0)), 5),
    IpNet::new_assert(
        IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 0)),
        32,
    ),
];

/// The CIDRs of one subnet, with IPv4 first if it is dual-stack.
pub(crate) type Ranges = Vec<IpNet>;

/// Parses a scenario's `cidrs`. Each entry is one CIDR, or an IPv4 and an IPv6 CIDR separated by a
/// comma.
pub(crate) fn parse(cidrs: &[String]) -> Result<Vec<Ranges>, Error> {
    let refused = |reason: String| Error::Refused(format!("cidrs: {reason}"));
    let mut all: Vec<Ranges> = Vec::new();
    for entry in cidrs {
        let parsed: Result<Ranges, _> = entry.split(',').map(|text| text.trim().parse()).collect();
        let mut ranges = parsed.unwrap_or_default();
        ranges.sort();
        if !matches!(ranges[..], [_] | [IpNet::V4(_), IpNet::V6(_)]) {
            return Err(refused(format!(
                "cannot read {entry:?}; write \"10.0.0.0/16\", or \"10.0.0.0/16,fd00::/64\" for dual stack"
            )));
        }
        if let Some(range) = ranges.iter().find(|range| range.trunc() != **range) {
            return Err(refused(format!(
                "{range} has host bits set; use {}",
                range.trunc()
            )));
        }
        if !are_free(&ranges, &all.concat()) {
            return Err(refused(format!(
                "{entry} overlaps an earlier entry; change one of them"
            )));
        }
        all.push(ranges);
    }
    Ok(all)
}

pub(super) fn from_vswitch(row: &VSwitch) -> Ranges {
    [&row.ipv4_cidr, &row.ipv6_cidr]
        .iter()
        .filter_map(|text| text.parse().ok())
        .collect()
}

pub(super) fn taken(rows: &[VSwitch]) -> Vec<IpNet> {
    rows.iter().flat_map(from_vswitch).collect()
}

pub(super) fn text(ranges: &[IpNet]) -> String {
    Vec::from_iter(ranges.iter().map(IpNet::to_string)).join(",")
}

pub(super) fn are_free(ranges: &[IpNet], taken: &[IpNet]) -> bool {
    let overlaps = |range: &IpNet| {
        taken
            .iter()
            .any(|other| range.contains(other) || other.contains(range))
    };
    !ranges.iter().any(overlaps)
}

/// Returns free ranges from `SPARE` with the same sizes as `like`, and adds them to `taken`.
pub(super) fn spare(like: &[IpNet], taken: &mut Vec<IpNet>) -> Result<Ranges, Error> {
    let find_spare = |like: &IpNet| {
        let within = SPARE[usize::from(like.addr().is_ipv6())];
        let found = first_free(within, like.prefix_len(), taken).ok_or_else(|| {
            Error::Refused(format!("{within} has no free range as large as {like}; use smaller cidrs, run `berth-loadtest clean`, or add --local"))
        })?;
        taken.push(found);
        Ok(found)
    };
    like.iter().map(find_spare).collect()
}

fn first_free(within: IpNet, length: u8, taken: &[IpNet]) -> Option<IpNet> {
    if are_free(&[within], taken) {
        return within.subnets(length).ok()?.next();
    }
    if within.prefix_len() >= length || taken.iter().any(|other| other.contains(&within)) {
        return None;
    }
    let mut halves = within.subnets(within.prefix_len() + 1).ok()?;
    halves.find_map(|half| first_free(half, length, taken))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranges(entries: &str) -> Result<Ranges, Error> {
        Ok(parse(&Vec::from_iter(entries.split(';').map(str::to_owned)))?.concat())
    }

    /// Promise: spare ranges keep their sizes and overlap nothing; where none is left, the run is refused.
    #[test]
    fn spare_ranges_are_free() {
        let mut taken = ranges("240.0.3.0/24;2001:db8::/48").unwrap();
        let like = ranges("FD00::/120, 10.0.0.0/16").unwrap();
        let mut next = || text(&spare(&like, &mut taken).unwrap());
        assert_eq!(next(), "240.1.0.0/16,2001:db8:1::/120");
        assert_eq!(next(), "240.2.0.0/16,2001:db8:1::100/120");
        assert!(spare(&like, &mut ranges("240.0.0.0/4").unwrap()).is_err());
    }

    /// Promise: moving a scenario's ranges hides none of its mistakes.
    #[test]
    fn wrong_ranges_are_refused() {
        for wrong in [
            "pods",
            "10.0.0.1/24",
            "10.0.0.0/24,10.1.0.0/24",
            "10.0.0.0/16;10.0.1.0/24",
        ] {
            assert!(ranges(wrong).is_err(), "{wrong}");
        }
    }
}
