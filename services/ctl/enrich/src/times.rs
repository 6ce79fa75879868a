//! Finds and parses timestamps in arbitrary bytes, in the formats that common logs use.

mod cursor;

use jiff::civil::Time;

use super::stamp::{Civil, Day, Period, Stamp};
use cursor::Cursor;

/// Returns the first timestamp in `text`. A Unix time or a time without a date is recognized only
/// at the start of the text, because elsewhere it could be a size or a duration.
pub fn find(text: &[u8]) -> Option<Stamp> {
    let padding = text.iter().take_while(|byte| b" \t[\"'".contains(byte));
    let text = &text[padding.count()..];
    if let Some(period) = unix(text) {
        return Some(Stamp::Unix(period));
    }
    let leading_clock = Cursor(text)
        .clock(None)
        .filter(|civil| civil.precision_ms <= 1_000);
    let mut rest = Cursor(text);
    let first = leading_clock.or_else(|| rest.next_dated())?;
    // If the first timestamp has neither a year nor a zone, look for a second one that denotes the
    // same moment, and prefer it. Programs often repeat the time in full after the syslog header.
    if !Stamp::Civil(first).has_year()
        && first.zone.is_none()
        && let Some(second) = rest.next_dated()
        && let Some(other) = second.day
        && first
            .day
            .is_none_or(|day| day.month == other.month && day.day == other.day)
        && first.time.duration_until(second.time).as_secs().abs() <= 5
    {
        return Some(Stamp::Civil(second));
    }
    Some(Stamp::Civil(first))
}

/// Parses a timestamp at the very start of `text`. It must be a Unix time or include a date.
pub fn leading(text: &[u8]) -> Option<Stamp> {
    unix(text)
        .map(Stamp::Unix)
        .or_else(|| Cursor(text).dated().map(Stamp::Civil))
}

/// Parses a date and a time of day at the very start of `text`. Returns the timestamp and its
/// length in bytes.
pub fn leading_dated(text: &[u8]) -> Option<(Stamp, usize)> {
    let mut rest = Cursor(text);
    let civil = rest.dated()?;
    Some((Stamp::Civil(civil), text.len() - rest.0.len()))
}

/// Returns true if `text` holds a timestamp with no other text after it.
pub fn is_whole(text: &[u8]) -> bool {
    let mut rest = Cursor(text);
    (rest.next_dated().is_some() && rest.0.is_empty())
        || (unix(text).is_some() && !text.contains(&b' '))
}

/// Parses `text` if it holds nothing but a date. Spreadsheets append the time 00:00 to a date, so
/// that time may follow.
pub fn whole_date(text: &[u8]) -> Option<Day> {
    let mut rest = Cursor(text);
    let day = rest.date()?;
    let is_midnight = |civil: Civil| civil.time == Time::midnight();
    (rest.0.is_empty() || Cursor(text).dated().is_some_and(is_midnight)).then_some(day)
}

/// Parses `text` if it holds nothing but a time of day, with an optional time zone.
pub fn whole_clock(text: &[u8]) -> Option<Civil> {
    let mut rest = Cursor(text);
    rest.clock(None).filter(|_| rest.0.is_empty())
}

/// Parses a Unix time in seconds, ms, µs or ns at the start of `text`. Only times from 2014 to 2065
/// are accepted. A 12-digit number, such as an AWS account ID, is never a time.
pub fn unix(text: &[u8]) -> Option<Period> {
    let mut cursor = Cursor(text);
    let digits = cursor.run(u8::is_ascii_digit);
    let (from_ms, precision_ms) = match digits.len() {
        10 => {
            let (fraction_ms, precision_ms) = cursor.fraction();
            (value(digits) * 1_000 + fraction_ms, precision_ms)
        }
        // Accept scientific notation such as `1.769868131e+09`, which the zap logger writes.
        // Require enough digits, since a spreadsheet's `1.77E+09` has lost its precision.
        1 if cursor.one_of(b".").is_some() && cursor.run(u8::is_ascii_digit).len() >= 7 => {
            cursor.0 = cursor.0.strip_prefix(b"e+09")?;
            let number = str::from_utf8(&text[..text.len() - cursor.0.len()]).ok()?;
            ((number.parse::<f64>().ok()? * 1e3) as u64, 1)
        }
        13 | 16 | 19 => (value(&digits[..13]), 1),
        _ => return None,
    };
    let is_time =
        cursor.is_at_boundary() && (1_400_000_000_000..3_000_000_000_000).contains(&from_ms);
    is_time.then_some(Period {
        from_ms,
        until_ms: from_ms + precision_ms - 1,
    })
}

fn value(digits: &[u8]) -> u64 {
    digits
        .iter()
        .fold(0, |sum, digit| sum * 10 + u64::from(digit - b'0'))
}
