//! The value of `berth.io/address`: addresses and ranges. With both families, the n-th IPv4 address goes with the n-th IPv6 address.

use berth_domain::address::{AddressRange, address, number, parse};
use std::net::IpAddr;

/// See the module. Never empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressList {
    /// IPv4 first; only the families that it has.
    families: Vec<Vec<AddressRange>>,
}

fn count(ranges: &[AddressRange]) -> u128 {
    let sizes = ranges.iter().map(AddressRange::size);
    sizes.fold(0, u128::saturating_add)
}

/// A prefix length after an address is the vSwitch's business.
fn item(text: &str) -> Result<Vec<AddressRange>, parse::Error> {
    match parse::address(text) {
        Ok(one) => Ok(vec![AddressRange {
            first: one,
            last: one,
        }]),
        // Spaces may stand around a range's dash, or between two items.
        Err(_) => parse::ranges(text).or_else(|error| {
            let words: Vec<&str> = text.split_whitespace().collect();
            let all = (words.len() > 1).then(|| words.into_iter().map(item).collect());
            let all: Option<Vec<_>> = all.and_then(Result::<_, parse::Error>::ok);
            all.map(|all| all.concat()).ok_or(error)
        }),
    }
}

// === impl AddressList ===

impl AddressList {
    /// Also reads a JSON list, and semicolons, spaces or line ends in place of commas.
    pub fn parse(text: &str) -> Result<Self, String> {
        let is_padding = |c: char| c.is_whitespace() || matches!(c, '[' | ']' | '"');
        let items = text.split([',', ';', '\n']);
        let items = items.map(|one| one.trim_matches(is_padding));
        let mut all = Vec::new();
        for text in items.filter(|one| !one.is_empty()) {
            all.extend(item(text).map_err(|error| error.to_string())?);
        }
        let (ipv4, ipv6): (Vec<_>, Vec<_>) = all.into_iter().partition(|one| one.first.is_ipv4());
        let families = [ipv4, ipv6].into_iter().filter(|one| !one.is_empty());
        let families: Vec<Vec<AddressRange>> = families.collect();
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

    /// For how many pods it has addresses.
    pub fn pods(&self) -> u128 {
        self.families.first().map_or(0, |ranges| count(ranges))
    }

    /// Those of the pod at this place, IPv4 first; none = the list is shorter.
    pub fn nth(&self, place: u32) -> Option<Vec<IpAddr>> {
        let of_family = |ranges: &Vec<AddressRange>| {
            let mut left = u128::from(place);
            ranges.iter().find_map(|range| {
                let found = (left < range.size()).then(|| address(number(range.first) + left));
                left = left.saturating_sub(range.size());
                found
            })
        };
        self.families.iter().map(of_family).collect()
    }

    /// The addresses of all pods.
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
