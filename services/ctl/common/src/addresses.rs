//! Finds IP addresses in arbitrary bytes, such as a log line of unknown format.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Calls `found` for each IP address in `text`, in order. An IPv4-mapped IPv6 address is reported
/// as IPv4.
pub fn scan(text: &[u8], mut found: impl FnMut(IpAddr)) {
    let mut at = 0;
    while at < text.len() {
        let start = at;
        let mut dots = 0;
        let mut colons = 0;
        while at < text.len() {
            match text[at] {
                b'.' => dots += 1,
                b':' => colons += 1,
                b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z' => {}
                _ => break,
            }
            at += 1;
        }
        if (dots >= 3 || colons >= 2)
            && let Ok(word) = str::from_utf8(&text[start..at])
        {
            if colons >= 2
                && let Some(address) = ipv6(word)
            {
                found(address.to_canonical());
            } else if dots >= 3 {
                let is_reversed = text[at..].starts_with(b"-addr.arpa");
                for mut octets in word.split(':').filter_map(ipv4) {
                    if is_reversed {
                        octets.reverse();
                    }
                    found(Ipv4Addr::from(octets).into());
                }
            }
        }
        at += separator_length(&text[at..]);
    }
}

/// Returns the first `limit` distinct host addresses in `text`. Skips the unspecified addresses
/// `0.0.0.0` and `::`. Also skips anything that ends in `.0.0.0`, because that is usually a version
/// number, as in `Chrome/131.0.0.0`.
pub fn hosts(text: &[u8], limit: usize) -> Vec<IpAddr> {
    let mut hosts = Vec::new();
    scan(text, |address| {
        let is_host = match address {
            IpAddr::V4(address) => !address.octets().ends_with(&[0; 3]),
            IpAddr::V6(address) => !address.is_unspecified(),
        };
        if is_host && hosts.len() < limit && !hosts.contains(&address) {
            hosts.push(address);
        }
    });
    hosts
}

pub fn has_any(text: &[u8]) -> bool {
    let mut has = false;
    scan(text, |_| has = true);
    has
}

/// Returns the length of the separator at the start of `text`. An escape sequence or an ANSI colour
/// code is skipped as a whole, so that its trailing letters or digits are not taken as part of the
/// next word.
pub fn separator_length(text: &[u8]) -> usize {
    match text {
        [b'\\', b'u', _, _, _, _, ..] => 6,
        [b'\\', b'x', _, _, ..] | [b'#', b'0', b'1', b'1' | b'2', ..] => 4,
        [b'\\', b'n' | b'r' | b't' | b'\\', ..] => 2,
        [0x1b, b'[', rest @ ..] => {
            let last = rest.iter().take(24).position(u8::is_ascii_alphabetic);
            last.map_or(1, |last| last + 3)
        }
        _ => 1,
    }
}

/// Parses `word` as an IPv4 address. A fifth dot-separated part is ignored, because tcpdump appends
/// the port or service name that way. A word with more parts is rejected, since it is an OID or a
/// host name.
fn ipv4(word: &str) -> Option<[u8; 4]> {
    let mut parts = word
        .trim_matches('.')
        .as_bytes()
        .split(|byte| *byte == b'.');
    let mut octets = [0_u8; 4];
    for octet in &mut octets {
        for digit in parts.next().filter(|part| (1..=3).contains(&part.len()))? {
            let digit = digit.is_ascii_digit().then(|| digit - b'0')?;
            *octet = octet.checked_mul(10)?.checked_add(digit)?;
        }
    }
    let _port = parts.next();
    parts.next().is_none().then_some(octets)
}

/// Parses `word` as an IPv6 address. The address may be preceded by a label, as in
/// `inside:fd00::7`, and followed by a port or punctuation.
fn ipv6(word: &str) -> Option<Ipv6Addr> {
    if !word.contains("::") && !(7..=9).contains(&word.matches(':').count()) {
        return None;
    }
    let parse = |word: &str| {
        word.parse().ok().or_else(|| {
            let word = word.trim_end_matches(['.', ':']);
            let without_port = || word.rsplit_once(['.', ':'])?.0.parse().ok();
            word.parse().ok().or_else(without_port)
        })
    };
    parse(word).or_else(|| parse(word.split_once(':')?.1))
}
