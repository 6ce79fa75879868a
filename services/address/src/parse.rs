//! Parses IP addresses, networks and ranges in the forms that users type and logs print. All of
//! Berth's programs use this parser.
//!
//! Ambiguous input is rejected with an error that explains the cause. An IPv4-mapped IPv6 address
//! (`::ffff:10.0.3.7`, RFC 4291 §2.5.5.2) is parsed as IPv4.

use crate::AddressRange;
use ipnet::IpNet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The characters that can separate the first and last address of a range. Typographic dashes are
/// included, because text copied from documents often contains them.
const DASHES: [char; 5] = ['-', '\u{2010}', '\u{2011}', '\u{2013}', '\u{2014}'];

/// An error from parsing an address, network or range. Each message quotes the input and explains
/// the expected form.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The input is not an IP address.
    #[error("{0:?} is not an IP address such as 10.0.3.7")]
    Address(String),
    /// The input has a leading zero, as in "010.0.3.7". This is ambiguous, because some programs
    /// read "010" as 10 and others as 8.
    #[error(
        "{0:?} has a number with a leading zero, which some programs read as octal; write it without the zero"
    )]
    LeadingZero(String),
    /// The input is a network, but a single address was expected.
    #[error("{0:?} is a whole network, not one IP address")]
    WholeNetwork(String),
    /// The input is not a network in CIDR notation.
    #[error("{0:?} is not a CIDR such as 10.0.3.0/24 or fd00:3::/64")]
    Network(String),
    /// A network was expected, but the input is an address without a prefix length.
    #[error(
        "{0:?} is not a CIDR: it has no prefix length; write it like 10.0.3.0/24 or fd00:3::/64"
    )]
    NoLength(String),
    /// The input is a CIDR with bits set after its prefix, such as "10.0.3.7/24".
    #[error("{text:?} has host bits set; did you mean {network}?")]
    HostBits {
        /// The input as the user wrote it.
        text: String,
        /// The network that contains the address.
        network: IpNet,
    },
    /// The range ends before it starts, or its two ends belong to different address families.
    #[error(
        "{0:?} is not a valid range: both ends must be of the same IP family, lowest first, like 10.0.3.9-10.0.3.20 or 10.0.3.9-20"
    )]
    Range(String),
    /// The input has two addresses of the same family, but a pod can have only one.
    #[error("{0} and {1} are of the same IP family; give at most one IPv4 and one IPv6 address")]
    SameFamily(IpAddr, IpAddr),
}

/// Parses a single IP address. A prefix length, a port, an IPv6 zone, brackets and surrounding
/// whitespace are accepted and discarded.
pub fn address(text: &str) -> Result<IpAddr, Error> {
    let no_address = || Error::Address(truncate_for_message(text));
    let (host, length) = split_host_and_prefix(text).ok_or_else(no_address)?;
    let written = parse_host(host, text)?;
    if let Some(length) = length {
        let length = prefix_length(written, length).ok_or_else(no_address)?;
        if build_network(written, length).is_some_and(is_whole_network) {
            return Err(Error::WholeNetwork(truncate_for_message(text)));
        }
    }
    Ok(written.to_canonical())
}

/// Parses the addresses that one pod requests, and returns them with IPv4 first. Each string may
/// contain several comma-separated addresses. Fails if there are two different addresses of the
/// same family.
pub fn addresses<'a>(texts: impl IntoIterator<Item = &'a str>) -> Result<Vec<IpAddr>, Error> {
    let mut found: Vec<IpAddr> = Vec::new();
    for text in texts {
        for item in items(text)? {
            let address = address(item)?;
            let same = |other: &&IpAddr| other.is_ipv4() == address.is_ipv4();
            match found.iter().find(same) {
                Some(other) if *other != address => {
                    return Err(Error::SameFamily(*other, address));
                }
                Some(_) => {}
                None => found.push(address),
            }
        }
    }
    found.sort_by_key(IpAddr::is_ipv6);
    Ok(found)
}

/// Parses a network with a prefix length or a netmask. Host bits are preserved, so that the caller
/// can decide how to handle them.
pub fn network(text: &str) -> Result<IpNet, Error> {
    let no_network = || Error::Network(truncate_for_message(text));
    let by_space = || {
        let (host, mask) = trimmed(text).split_once(char::is_whitespace)?;
        Some((host, Some(mask)))
    };
    let (host, length) = match split_host_and_prefix(text) {
        Some((host, None)) => by_space().unwrap_or((host, None)),
        apart => apart.ok_or_else(no_network)?,
    };
    let written = parse_host(host, text).map_err(|error| match error {
        Error::Address(_) => no_network(),
        other => other,
    })?;
    let length = length.ok_or_else(|| Error::NoLength(truncate_for_message(text)))?;
    let length = prefix_length(written, length).ok_or_else(no_network)?;
    build_network(written, length).ok_or_else(no_network)
}

/// Parses a non-empty, comma-separated list of addresses, ranges and networks. A range is written
/// as `10.0.3.9-10.0.3.20` or, in short form, as `10.0.3.9-20`.
pub fn ranges(text: &str) -> Result<Vec<AddressRange>, Error> {
    items(text)?.map(range).collect()
}

fn range(text: &str) -> Result<AddressRange, Error> {
    if let Some((first, last)) = text.split_once(DASHES) {
        let first = address(first)?;
        let last = match expand_range_end(first, trimmed(last)) {
            Some(last) => last,
            None => address(last)?,
        };
        let runs_upwards = first.is_ipv4() == last.is_ipv4() && first <= last;
        let range = runs_upwards.then_some(AddressRange { first, last });
        return range.ok_or_else(|| Error::Range(truncate_for_message(text)));
    }
    if !text.contains('/') {
        return address(text).map(|single| AddressRange {
            first: single,
            last: single,
        });
    }
    let network = network(text)?;
    if network.trunc() != network {
        return Err(Error::HostBits {
            text: truncate_for_message(text),
            network: network.trunc(),
        });
    }
    Ok(AddressRange {
        first: network.network(),
        last: network.broadcast(),
    })
}

/// Expands the abbreviated end of a range by replacing the last component of `first`. For example,
/// "20" gives 10.0.3.20 after 10.0.3.9, and fd00::20 after fd00::9. Returns `None` if `end` is not
/// such an abbreviation.
fn expand_range_end(first: IpAddr, end: &str) -> Option<IpAddr> {
    match first {
        IpAddr::V4(first) => {
            let [a, b, c, _] = first.octets();
            let last = number(end).and_then(|last| u8::try_from(last).ok())?;
            Some(Ipv4Addr::new(a, b, c, last).into())
        }
        IpAddr::V6(first) => {
            let is_group =
                (1..=4).contains(&end.len()) && end.bytes().all(|c| c.is_ascii_hexdigit());
            let last = u16::from_str_radix(end, 16).ok().filter(|_| is_group)?;
            let mut segments = first.segments();
            segments[7] = last;
            Some(Ipv6Addr::from(segments).into())
        }
    }
}

/// Splits `text` at commas, semicolons and newlines, and skips empty items. Returns an error if
/// there are no items.
fn items(text: &str) -> Result<impl Iterator<Item = &str>, Error> {
    let items = || text.split([',', ';', '\n']).map(trimmed);
    if items().all(str::is_empty) {
        Err(Error::Address(truncate_for_message(text)))
    } else {
        Ok(items().filter(|item| !item.is_empty()))
    }
}

/// Truncates `text` so that it can be quoted in an error message.
fn truncate_for_message(text: &str) -> String {
    /// The maximum number of input characters to quote in an error message.
    const CHARS_MAX: usize = 60;
    match text.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Trims whitespace, as well as the byte order marks and zero-width spaces that editors and web
/// pages leave in text.
fn trimmed(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}'))
}

/// Splits `text` into an address and an optional prefix length, and discards any port. Accepts
/// forms such as "10.0.3.7/24", "[fd00::7]/64", "[fd00::7/64]", "[fd00::7]:443" and "10.0.3.7:443".
fn split_host_and_prefix(text: &str) -> Option<(&str, Option<&str>)> {
    let text = trimmed(text);
    let by_slash = |text| match str::split_once(text, '/') {
        Some((host, length)) => (host, Some(length)),
        None => (text, None),
    };
    if let Some(inside) = text.strip_prefix('[') {
        let (inside, behind) = inside.split_once(']')?;
        return match (behind.split_at_checked(1), by_slash(inside)) {
            (None, inside) => Some(inside),
            (Some(("/", length)), (host, None)) => Some((host, Some(length))),
            (Some((":", port)), (host, None)) if is_port(port) => Some((host, None)),
            _ => None,
        };
    }
    match text.split_once(':') {
        Some((host, port)) if host.contains('.') && is_port(port) => Some((host, None)),
        _ => Some(by_slash(text)),
    }
}

fn is_port(text: &str) -> bool {
    number(text).is_some_and(|port| port <= u32::from(u16::MAX))
}

/// Parses `host` as an IP address. `text` is the full input, which error messages quote.
///
/// An IPv4-mapped address is returned in its IPv6 form. The caller needs that form to interpret a
/// prefix length, as in "::ffff:10.0.3.0/120".
fn parse_host(host: &str, text: &str) -> Result<IpAddr, Error> {
    let host = trimmed(host);
    if let Ok(address) = host.parse() {
        return Ok(address);
    }
    // Discard the zone in an address such as "fe80::1%eth0". The zone identifies a link, and is not
    // part of the address (RFC 4007 §11).
    if let Some((host, zone)) = host.split_once('%')
        && !zone.is_empty()
        && let Ok(address) = host.parse::<Ipv6Addr>()
    {
        return Ok(address.into());
    }
    let dotted = host.rsplit(':').next().unwrap_or(host).split('.');
    let has_zero = |part: &str| part.len() > 1 && part.starts_with('0') && digits(part).is_some();
    if dotted.clone().count() == 4 && dotted.clone().any(has_zero) {
        Err(Error::LeadingZero(truncate_for_message(text)))
    } else {
        Err(Error::Address(truncate_for_message(text)))
    }
}

/// Parses a prefix length for `address`, given either as a number ("24") or as a netmask
/// ("255.255.255.0").
fn prefix_length(address: IpAddr, text: &str) -> Option<u8> {
    let text = trimmed(text);
    let most = if address.is_ipv4() { 32 } else { 128 };
    if let Some(length) = number(text) {
        return u8::try_from(length).ok().filter(|length| *length <= most);
    }
    let mask: IpAddr = text.parse().ok()?;
    let length = ipnet::ip_mask_to_prefix(mask).ok()?;
    match (address.is_ipv4(), mask.is_ipv4()) {
        (false, true) if address.to_canonical().is_ipv4() => Some(96 + length),
        (address_is_v4, mask_is_v4) => (address_is_v4 == mask_is_v4).then_some(length),
    }
}

/// Builds a network from an address and a prefix length. An IPv4-mapped IPv6 address gives an IPv4
/// network, so the 96 bits of the mapping prefix are subtracted from the length.
fn build_network(written: IpAddr, length: u8) -> Option<IpNet> {
    let address = written.to_canonical();
    let length = if written.is_ipv4() == address.is_ipv4() {
        length
    } else {
        length.checked_sub(96)?
    };
    IpNet::new(address, length).ok()
}

/// Returns true if `network` denotes a whole network, such as 10.0.3.0/24, rather than one host,
/// such as 10.0.3.7/24. A network of one or two addresses always counts as a host, because it has
/// no separate network address.
fn is_whole_network(network: IpNet) -> bool {
    network.prefix_len() + 1 < network.max_prefix_len() && network.addr() == network.network()
}

/// Parses a decimal number that has no sign and no leading zeros.
fn number(text: &str) -> Option<u32> {
    let number = digits(text)?;
    (text.len() == 1 || !text.starts_with('0')).then_some(number)
}

fn digits(text: &str) -> Option<u32> {
    let all = text.bytes().all(|c| c.is_ascii_digit());
    text.parse().ok().filter(|_| all)
}

#[cfg(test)]
mod tests;
