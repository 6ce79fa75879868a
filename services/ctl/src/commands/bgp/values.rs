//! Parses the option values of `berthctl bgp set`. The servers check that the values are consistent
//! with each other.

use std::io::{self, Read};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use berth_address::parse;
use berth_conventions::input;

use berthctl_common::error::Error;

/// The maximum number of bytes to read from stdin for a password, because a pipe may never end. It
/// is far more than the longest password that the servers accept.
const STDIN_BYTES_MAX: u64 = 4096;

/// Parses an AS number in asplain or asdot notation (RFC 5396), with or without an "AS" prefix.
pub(super) fn asn(text: &str) -> Result<u32, String> {
    let lower = text.trim().to_lowercase();
    let digits = ["asn", "as"]
        .iter()
        .find_map(|prefix| lower.strip_prefix(*prefix))
        .unwrap_or(&lower)
        .trim_start();
    // Reject leading zeros in asdot notation. Routers never print them, so the dot in "65.001" is
    // probably a thousands separator.
    let half = |half: &str| {
        let number = half.parse::<u16>().ok()?;
        (number.to_string() == half).then_some(u32::from(number))
    };
    let number = match digits.split_once('.') {
        Some((high, low)) => half(high)
            .zip(half(low))
            .map(|(high, low)| (high << 16) | low),
        None => digits.parse().ok(),
    };
    number
        .filter(|number| *number != 0)
        .ok_or_else(|| "not an AS number; write it like 65001, AS65001 or, in asdot, 1.10".into())
}

pub(super) fn address(text: &str) -> Result<String, String> {
    // Reject an address with a port here, because the shared address parser would silently drop the
    // port.
    if text.trim().parse::<SocketAddr>().is_ok() {
        return Err("write the address without a port; the router's port is --peer-port".into());
    }
    let address = parse::address(text).map_err(|why| why.to_string())?;
    Ok(address.to_string())
}

pub(super) fn port(text: &str) -> Result<u32, String> {
    match text.parse() {
        Ok(port @ 1..=65_535) => Ok(port),
        _ => Err("write a port from 1 to 65535".into()),
    }
}

pub(super) fn number(text: &str) -> Result<u32, String> {
    text.parse()
        .map_err(|_| format!("write a whole number from 0 to {}", u32::MAX))
}

/// Parses a BGP timer into whole seconds. A number without a unit means seconds, as on routers.
///
/// Zero is rejected. On a router, zero disables the timer, but Berth's API would read it as "use
/// the default".
pub(super) fn seconds(text: &str) -> Result<u32, String> {
    let time = text
        .parse()
        .map(Duration::from_secs)
        .or_else(|_| input::parse_duration(text))?;
    match u16::try_from(time.as_secs()) {
        _ if time.is_zero() => {
            Err("the timer cannot be turned off; write a time such as 30s, or default".into())
        }
        Ok(seconds) if time.subsec_nanos() == 0 => Ok(seconds.into()),
        _ => Err("write whole seconds, at most 65535s".into()),
    }
}

pub(super) fn password(path: &Path) -> Result<String, Error> {
    let text = if path == Path::new("-") {
        stdin().map_err(Error::Input)?
    } else {
        input::text_file(path).map_err(|source| Error::Unreadable {
            path: path.to_owned(),
            source,
        })?
    };
    // Trim only newlines, because spaces may be part of the password.
    let password = text.trim_matches('\n');
    let (what, next) = if password.trim().is_empty() {
        (
            "it is empty",
            "put the password in it, or use --no-password",
        )
    } else if password.contains('\n') {
        ("it has several lines", "put only the password in it")
    } else {
        if password != password.trim() {
            berth_conventions::output::note(
                "berthctl: warning: the password begins or ends with a space; remove it unless the router's does too",
            );
        }
        return Ok(password.to_owned());
    };
    Err(Error::with_remedy(format!("--password-file: {what}"), next))
}

fn stdin() -> io::Result<String> {
    let mut bytes = Vec::new();
    io::stdin().take(STDIN_BYTES_MAX).read_to_end(&mut bytes)?;
    input::text(bytes)
}

#[cfg(test)]
mod tests {
    use super::{asn, password, seconds};

    /// Promise: an AS number is read as routers and registries write it, and nothing else is taken for one.
    #[test]
    fn as_numbers_are_read_in_every_notation() {
        for text in [
            "65546",
            "AS65546",
            " as 65546 ",
            "ASN65546",
            "1.10",
            "AS1.10",
        ] {
            assert_eq!(asn(text), Ok(65_546), "{text}");
        }
        assert_eq!(asn("64086.59904"), Ok(4_200_000_000));
        for text in [
            "",
            "AS",
            "0",
            "-1",
            "4294967296",
            "1.65536",
            "1.",
            "1.2.3",
            "65.001",
            "65,001",
        ] {
            assert!(asn(text).is_err(), "{text}");
        }
    }

    /// Promise: a timer is never rounded, and 0 does not silently become the default.
    #[test]
    fn timers_are_whole_seconds() {
        for text in ["90", "90s", "1m30s", "1.5 min"] {
            assert_eq!(seconds(text), Ok(90), "{text}");
        }
        for text in ["0", "0s", "500ms", "3.5s", "65536", "soon"] {
            assert!(seconds(text).is_err(), "{text}");
        }
    }

    /// Promise: a password is the same however an editor saved it, and a refusal does not show it.
    #[test]
    fn a_password_has_no_bom_or_line_end() {
        let read = |bytes: &[u8]| {
            let file = tempfile::NamedTempFile::new().expect("a file");
            std::fs::write(&file, bytes).expect("written");
            password(file.path()).map_err(|error| error.to_full_message())
        };
        let saved: [&[u8]; 4] = [
            b"a b",
            b"a b\n\n",
            b"\xef\xbb\xbfa b\r\n",
            b"\xff\xfea\0 \0b\0\r\0\n\0",
        ];
        for bytes in saved {
            assert_eq!(read(bytes).as_deref(), Ok("a b"), "{bytes:?}");
        }
        assert!(read(b"\r\n").expect_err("empty").contains("--no-password"));
        let said = read(b"secret\nmore").expect_err("two lines");
        assert!(
            said.contains("several lines") && !said.contains("secret"),
            "{said}"
        );
    }
}
