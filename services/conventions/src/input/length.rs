//! Parses human-readable durations such as `500ms`, `30s`, `10min`, `1h 30m` and `1.5 hours`.

use std::time::Duration;

use humantime::DurationError;

const FORM: &str = "use a value such as 500ms, 30s, 5m, 2h or 1h 30m";

/// Parses a duration such as `30s` or `1h 30m`, in any letter case. The error message explains what
/// is wrong and gives examples of valid values.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    // Some programs read "M" as months, but most users mean minutes.
    if text
        .split(|c: char| !c.is_alphabetic())
        .any(|unit| unit == "M")
    {
        return Err(format!(
            "{text:?}: the unit M could mean months or minutes (minutes are m or min); {FORM}"
        ));
    }
    // humantime skips spaces inside a number, so it would read "1 30m" as 130 minutes.
    let words = Vec::from_iter(text.split_whitespace());
    let is_digit = |c: char| c.is_ascii_digit();
    if (words.windows(2)).any(|pair| pair[0].ends_with(is_digit) && pair[1].starts_with(is_digit)) {
        return Err(format!("{text:?} has a number without a unit; {FORM}"));
    }
    // humantime knows this unit only by its short names.
    let lower = text
        .trim()
        .to_lowercase()
        .replace("milliseconds", "ms")
        .replace("millisecond", "ms");
    humantime::parse_duration(&lower).map_err(|error| match error {
        DurationError::UnknownUnit { unit, value, .. } if unit.is_empty() => {
            format!("{text:?} has no unit after {value}; {FORM}")
        }
        DurationError::UnknownUnit { unit, .. } => {
            format!("{text:?}: {unit:?} is not a unit of time; {FORM}")
        }
        _ => format!("{text:?} is not a valid duration; {FORM}"),
    })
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
            ("500 milliseconds", Duration::from_millis(500)),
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
            ("1 30m", "without a unit"),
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
