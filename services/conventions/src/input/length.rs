//! Parses human-readable durations such as `500ms`, `30s`, `10min`, `1h 30m` and `1.5 hours`.

use std::time::Duration;

/// The lowercase names of each time unit, and its length in nanoseconds. Months and years use their
/// average calendar length.
const UNITS: [(&[&str], u64); 10] = [
    (&["ns", "nsec", "nanosecond"], 1),
    (&["us", "µs", "μs", "usec", "microsecond"], 1_000),
    (&["ms", "msec", "millisecond"], 1_000_000),
    (&["s", "sec", "second"], 1_000_000_000),
    (&["m", "min", "minute"], 60 * 1_000_000_000),
    (&["h", "hr", "hour"], 3_600 * 1_000_000_000),
    (&["d", "day"], 86_400 * 1_000_000_000),
    (&["w", "wk", "week"], 7 * 86_400 * 1_000_000_000),
    (&["month"], 2_630_016 * 1_000_000_000),
    (&["y", "yr", "year"], 31_557_600 * 1_000_000_000),
];
const FORM: &str = "use a value such as 500ms, 30s, 5m, 2h or 1h 30m";

/// Parses a duration such as `30s` or `1h 30m`. The error message explains what is wrong and gives
/// examples of valid values.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let invalid = || format!("{text:?} is not a valid duration; {FORM}");
    let mut rest = text.trim();
    if rest == "0" {
        return Ok(Duration::ZERO);
    }
    let mut nanoseconds: u128 = 0;
    while !rest.is_empty() {
        let is_number = |c: char| c.is_ascii_digit() || c == '.';
        let (number, after) = split(rest, is_number);
        let (unit, after) = split(after.trim_start(), char::is_alphabetic);
        if number.is_empty() {
            return Err(invalid());
        }
        if unit.is_empty() {
            return Err(if after.is_empty() {
                format!("{text:?} has no unit after {number}; {FORM}")
            } else {
                invalid()
            });
        }
        let length = unit_length(unit).map_err(|why| format!("{text:?}: {why}; {FORM}"))?;
        let part = multiply_decimal(number, length).ok_or_else(invalid)?;
        nanoseconds = nanoseconds.checked_add(part).ok_or_else(invalid)?;
        rest = after.trim_start();
    }
    match nanoseconds {
        _ if text.trim().is_empty() => Err(invalid()),
        _ => { u64::try_from(nanoseconds / 1_000_000_000) }
            .map(|seconds| Duration::new(seconds, (nanoseconds % 1_000_000_000) as u32))
            .map_err(|_| invalid()),
    }
}

/// Splits `text` before the first character for which `belongs` returns false.
fn split(text: &str, belongs: impl Fn(char) -> bool) -> (&str, &str) {
    let end = text.find(|c| !belongs(c)).unwrap_or(text.len());
    text.split_at(end)
}

fn unit_length(unit: &str) -> Result<u64, String> {
    // Reject "M" as ambiguous: some programs read it as months, but most users mean minutes.
    if unit == "M" {
        return Err("the unit M could mean months or minutes (minutes are m or min)".to_owned());
    }
    let lower = unit.to_lowercase();
    let singular = lower.strip_suffix('s').filter(|rest| rest.len() > 1);
    let is_meant = |name: &str| name == lower || singular == Some(name);
    let found = UNITS
        .iter()
        .find(|(names, _)| names.iter().any(|name| is_meant(name)));
    let (_, length) = found.ok_or_else(|| format!("{unit:?} is not a unit of time"))?;
    Ok(*length)
}

/// Multiplies a decimal number such as "1.5" by a unit's `length`, without floating-point rounding.
/// Returns `None` if `number` is invalid or the result overflows.
fn multiply_decimal(number: &str, length: u64) -> Option<u128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    let whole_ns = whole.parse::<u128>().ok()?.checked_mul(length.into())?;
    let parts = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    let fraction_ns = fraction.parse::<u128>().ok()?.checked_mul(length.into())? / parts;
    whole_ns.checked_add(fraction_ns)
}

#[cfg(test)]
mod tests {
    use super::parse_duration;
    use std::time::Duration;

    /// Promise: every usual spelling of a length means the same.
    #[test]
    fn usual_spellings_are_read() {
        let minutes = |count: u64| Duration::from_secs(60 * count);
        for (text, length) in [
            ("10min", minutes(10)),
            ("10m", minutes(10)),
            (" 10 Minutes ", minutes(10)),
            ("10mins", minutes(10)),
            ("600s", minutes(10)),
            ("600 sec", minutes(10)),
            ("1h", minutes(60)),
            ("1H", minutes(60)),
            ("1.5h", minutes(90)),
            ("1h30m", minutes(90)),
            ("1 hr 30 min", minutes(90)),
            ("2 days", minutes(2 * 24 * 60)),
            ("1w", minutes(7 * 24 * 60)),
            ("500ms", Duration::from_millis(500)),
            ("0", Duration::ZERO),
            ("0s", Duration::ZERO),
        ] {
            assert_eq!(parse_duration(text), Ok(length), "{text}");
        }
    }

    /// Promise: `5M` is never five months, and what is no length is refused with the cause.
    #[test]
    fn what_is_unclear_is_refused() {
        for (text, cause) in [
            ("5M", "months or minutes"),
            ("5", "no unit"),
            ("1h 30", "no unit"),
            ("", "not a valid duration"),
            ("ten", "not a valid duration"),
            ("-5s", "not a valid duration"),
            ("5 parsecs", "\"parsecs\" is not a unit"),
            ("1.2.3s", "not a valid duration"),
            ("1,5h", "not a valid duration"),
            ("99999999999999999999y", "not a valid duration"),
        ] {
            let said = parse_duration(text).expect_err(text);
            assert!(said.contains(cause) && said.contains("30s"), "{said}");
        }
    }
}
