//! Sets of numbers, stored as ranges. The rule model uses them for addresses, ports, interface
//! names and flags alike. This module does no I/O.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;
use std::rc::Rc;

use ipnet::IpNet;

/// A set of numbers, stored as sorted inclusive ranges that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Values(Rc<[[u128; 2]]>);

impl FromIterator<RangeInclusive<u128>> for Values {
    fn from_iter<T: IntoIterator<Item = RangeInclusive<u128>>>(ranges: T) -> Self {
        let ranges = ranges.into_iter().filter(|range| !range.is_empty());
        let mut ranges = Vec::from_iter(ranges.map(|range| [*range.start(), *range.end()]));
        ranges.sort();
        ranges.dedup_by(|next, kept| {
            let touches = next[0] <= kept[1].saturating_add(1);
            if touches {
                kept[1] = kept[1].max(next[1]);
            }
            touches
        });
        Self(ranges.into())
    }
}

impl Values {
    pub fn range(range: RangeInclusive<u128>) -> Self {
        std::iter::once(range).collect()
    }

    pub fn of<T: Into<u128>>(numbers: impl IntoIterator<Item = T>) -> Self {
        numbers
            .into_iter()
            .map(Into::into)
            .map(|number| number..=number)
            .collect()
    }

    pub fn of_networks(networks: impl IntoIterator<Item = IpNet>) -> Self {
        let number = |address| match address {
            IpAddr::V4(address) => address.to_bits().into(),
            IpAddr::V6(address) => address.to_bits(),
        };
        networks
            .into_iter()
            .map(|network| number(network.network())..=number(network.broadcast()))
            .collect()
    }

    /// Builds a set from interface names. As in iptables, a trailing `+` matches any suffix.
    pub fn of_links(names: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let range = |name: &str| match name.strip_suffix('+') {
            Some(prefix) => starting_with(prefix.as_bytes()),
            None => padded(name.as_bytes(), 0)..=padded(name.as_bytes(), 0),
        };
        names.into_iter().map(|name| range(name.as_ref())).collect()
    }

    pub fn ranges(&self) -> impl Iterator<Item = RangeInclusive<u128>> {
        self.0.iter().map(|[first, last]| *first..=*last)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn count(&self) -> u128 {
        self.0.iter().fold(0, |sum: u128, [first, last]| {
            sum.saturating_add(last - first).saturating_add(1)
        })
    }

    pub fn contains(&self, number: u128) -> bool {
        self.within(number, number).next().is_some()
    }

    pub fn covers(&self, other: &Self) -> bool {
        self.intersection(other) == *other
    }

    fn within(&self, first: u128, last: u128) -> impl Iterator<Item = RangeInclusive<u128>> {
        let later = &self.0[self.0.partition_point(|range| range[1] < first)..];
        let overlapping = later.iter().take_while(move |range| range[0] <= last);
        overlapping.map(move |range| range[0].max(first)..=range[1].min(last))
    }

    pub fn intersection(&self, other: &Self) -> Self {
        if self.0.len() > other.0.len() {
            return other.intersection(self);
        }
        self.0
            .iter()
            .flat_map(|[first, last]| other.within(*first, *last))
            .collect()
    }

    pub fn union(&self, other: &Self) -> Self {
        if self == other {
            return self.clone();
        }
        self.ranges().chain(other.ranges()).collect()
    }

    pub fn complement(&self) -> Self {
        let firsts = [Some(0)]
            .into_iter()
            .chain(self.0.iter().map(|range| range[1].checked_add(1)));
        let lasts = self
            .0
            .iter()
            .map(|range| range[0].checked_sub(1))
            .chain([Some(u128::MAX)]);
        firsts
            .zip(lasts)
            .filter_map(|(first, last)| Some(first?..=last?))
            .collect()
    }

    pub fn networks(&self, is_ipv6: bool) -> impl Iterator<Item = IpNet> {
        self.0.iter().flat_map(move |&[first, last]| {
            let mut next = Some(first);
            std::iter::from_fn(move || {
                let first = next.filter(|first| *first <= last)?;
                let fitting_bits = (last - first).checked_add(1).map_or(128, u128::ilog2);
                let host_bits = first.trailing_zeros().min(fitting_bits);
                next = 1u128
                    .checked_shl(host_bits)
                    .and_then(|size| first.checked_add(size));
                let host = IpNet::from(if is_ipv6 {
                    IpAddr::from(Ipv6Addr::from(first))
                } else {
                    Ipv4Addr::from(first as u32).into()
                });
                IpNet::new(
                    host.addr(),
                    host.prefix_len().saturating_sub(host_bits as u8),
                )
                .ok()
            })
        })
    }

    /// Converts the set back to interface names. Returns `None` if it includes a wildcard.
    pub fn links(&self) -> Option<Vec<String>> {
        let name = |number: u128| {
            String::from_utf8(
                number
                    .to_be_bytes()
                    .into_iter()
                    .take_while(|byte| *byte != 0)
                    .collect(),
            )
            .ok()
        };
        self.0
            .iter()
            .map(|[first, last]| name(*first).filter(|_| name(*first) == name(*last)))
            .collect()
    }
}

/// Returns the number whose most significant bytes are `bytes`, padded with `filler`. Comparing
/// such numbers gives the same order as the bytewise comparison in nftables.
pub fn padded(bytes: &[u8], filler: u8) -> u128 {
    u128::from_be_bytes(std::array::from_fn(|at| {
        bytes.get(at).copied().unwrap_or(filler)
    }))
}

pub fn starting_with(bytes: &[u8]) -> RangeInclusive<u128> {
    padded(bytes, 0)..=padded(bytes, 0xff)
}
