//! Parses the value of the `berth.io/address` annotation, which is a list of addresses and ranges.
//! If the list has both address families, the n-th IPv4 address is paired with the n-th IPv6
//! address.

use berth_domain::address::{AddressRange, address, number, parse};
use std::net::IpAddr;

/// The parsed value of a `berth.io/address` annotation: the addresses for one or more pods. The
/// list is never empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressList {
    /// The ranges of each address family that occurs in the list, with IPv4 first.
    families: Vec<Vec<AddressRange>>,
}

fn count(ranges: &[AddressRange]) -> u128 {
    let sizes = ranges.iter().map(AddressRange::size);
    sizes.fold(0, u128::saturating_add)
}

/// Parses one item of the list. A prefix length after an address is ignored, because the vSwitch
/// determines the prefix length.
fn item(text: &str) -> Result<Vec<AddressRange>, parse::Error> {
    match parse::address(text) {
        Ok(single) => Ok(vec![AddressRange {
            first: single,
            last: single,
        }]),
        // Try the text as a range first, since a range may have spaces around its dash. If that
        // fails, treat the spaces as separators between items.
        Err(_) => parse::ranges(text).or_else(|error| {
            let words: Vec<&str> = text.split_whitespace().collect();
            let all: Option<Vec<_>> = (words.len() > 1)
                .then(|| words.into_iter().map(item).collect())
                .and_then(Result::<_, parse::Error>::ok);
            all.map(|all| all.concat()).ok_or(error)
        }),
    }
}

// === impl AddressList ===

impl AddressList {
    /// Parses a comma-separated list of addresses and ranges. Also accepts a JSON list, and
    /// semicolons, spaces or newlines instead of commas.
    pub fn parse(text: &str) -> Result<Self, String> {
        let is_padding = |c: char| c.is_whitespace() || matches!(c, '[' | ']' | '"');
        let items = text
            .split([',', ';', '\n'])
            .map(|part| part.trim_matches(is_padding));
        let mut all = Vec::new();
        for text in items.filter(|part| !part.is_empty()) {
            all.extend(item(text).map_err(|error| error.to_string())?);
        }
        let (ipv4, ipv6): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|range| range.first.is_ipv4());
        let families: Vec<Vec<AddressRange>> = [ipv4, ipv6]
            .into_iter()
            .filter(|ranges| !ranges.is_empty())
            .collect();
        match families.as_slice() {
            [] => Err("is empty; write an address, such as 10.0.3.7".to_owned()),
            [ipv4, ipv6] if count(ipv4) != count(ipv6) => Err(format!(
                "has {} IPv4 and {} IPv6 addresses; list the same number of each, or only one IP family",
                count(ipv4),
                count(ipv6)
            )),
            _ => Ok(Self { families }),
        }
    }

    /// Returns the number of pods for which the list has addresses.
    pub fn pods(&self) -> u128 {
        self.families.first().map_or(0, |ranges| count(ranges))
    }

    /// Returns the addresses for the pod with index `index`, with IPv4 first. Returns `None` if the
    /// list is too short.
    pub fn nth(&self, index: u32) -> Option<Vec<IpAddr>> {
        let of_family = |ranges: &Vec<AddressRange>| {
            let mut left = u128::from(index);
            ranges.iter().find_map(|range| {
                let found = (left < range.size()).then(|| address(number(range.first) + left));
                left = left.saturating_sub(range.size());
                found
            })
        };
        self.families.iter().map(of_family).collect()
    }

    /// Returns the index of the first pod for which the list has `wanted`. This is the inverse of
    /// [`Self::nth`].
    pub fn position(&self, wanted: IpAddr) -> Option<u32> {
        self.families.iter().find_map(|ranges| {
            let at = ranges.iter().position(|range| range.contains(wanted))?;
            let offset = number(wanted) - number(ranges[at].first);
            u32::try_from(count(&ranges[..at]).saturating_add(offset)).ok()
        })
    }

    /// Returns all address ranges in the list, of both families.
    pub fn ranges(&self) -> Vec<AddressRange> {
        self.families.concat()
    }
}

#[cfg(test)]
mod tests {
    use super::AddressList;

    /// Promise: a list is read as people and other programs write it, in the order in which it is written.
    #[test]
    fn lists_are_read_by_place() {
        for (text, place, expected) in [
            ("10.0.0.7/24", 0, "Some([10.0.0.7])"),
            (r#"["fd00::7", "10.0.0.7"]"#, 0, "Some([10.0.0.7, fd00::7])"),
            ("10.0.0.20, 10.0.0.7-9", 2, "Some([10.0.0.8])"),
            (
                "10.0.0.7,fd00::7;10.0.0.8,fd00::8",
                1,
                "Some([10.0.0.8, fd00::8])",
            ),
            ("10.0.0.7 10.0.0.9", 1, "Some([10.0.0.9])"),
            (" FD00::A - FD00::C ", 1, "Some([fd00::b])"),
            ("10.0.0.7, 10.0.0.8", 2, "None"),
        ] {
            let list = AddressList::parse(text).expect(text);
            assert_eq!(format!("{:?}", list.nth(place)), expected, "{text}");
            for address in list.nth(place).into_iter().flatten() {
                assert_eq!(list.position(address), Some(place), "{text}");
            }
        }
        for (text, reason) in [
            (" ", "is empty"),
            ("10.0.0.7-8, fd00::7", "2 IPv4 and 1 IPv6"),
            ("db", "db"),
        ] {
            let said = AddressList::parse(text).expect_err(text);
            assert!(said.contains(reason), "{said}");
        }
    }
}
