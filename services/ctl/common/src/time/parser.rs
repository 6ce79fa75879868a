//! Parses a point in time from the formats that users type or copy from logs.

use berth_conventions::input::parse_duration;
use jiff::civil::{Date, Time};
use jiff::tz::{Offset, TimeZone};
use jiff::{Timestamp, ToSpan};

use super::Moment;

const FORMS: &str =
    "write 2026-01-31 14:02, 14:02, \"yesterday 14:02\", 1h (ago) or seconds since 1970";

/// The date, time of day and time zone that were found in a text. Each part may appear at most
/// once.
#[derive(Default)]
struct TimeParts {
    date: Option<Date>,
    clock: Option<Time>,
    zone: Option<TimeZone>,
}

/// Parses `text` as a point in time. Relative times are resolved against `now`, and times without
/// an offset are read in the zone `here`.
pub(super) fn read(text: &str, now: Moment, here: &TimeZone) -> Result<Moment, String> {
    let text = text.trim();
    if text.eq_ignore_ascii_case("now") {
        return Ok(now);
    }
    if let Some(moment) = since_1970(text) {
        return moment;
    }
    if let Some(parts) = TimeParts::read(text, now, here) {
        return parts.moment(text, now, here);
    }
    let distance = distance(text)?;
    let distance_ms = u64::try_from(distance.as_millis()).unwrap_or(u64::MAX);
    Ok(Moment(now.0.saturating_sub(distance_ms)))
}

/// Parses a time relative to now, and returns how long ago it is. `5m ago`, `5m` and `-5m` all mean
/// five minutes ago.
fn distance(text: &str) -> Result<std::time::Duration, String> {
    let before = text.strip_prefix('-').unwrap_or(text);
    let cut = before.len().saturating_sub("ago".len());
    let length = match before.get(cut..) {
        Some(end) if end.eq_ignore_ascii_case("ago") => &before[..cut],
        _ => before,
    };
    let is_number = |c: char| c.is_ascii_digit() || matches!(c, '.' | ' ');
    let unit = length.trim_start_matches(is_number);
    let is_length = unit.len() < length.len() && unit.starts_with(char::is_alphabetic);
    if is_length {
        parse_duration(length).map_err(|why| format!("{why}; for a point in time, {FORMS}"))
    } else {
        Err(format!("{text:?} is not a valid time; {FORMS}"))
    }
}

/// Parses a Unix timestamp. The number of digits determines whether it is in seconds, ms, µs or ns.
/// Returns `None` if `text` is not a number.
fn since_1970(text: &str) -> Option<Result<Moment, String>> {
    let number = text.strip_prefix('@').unwrap_or(text);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    if whole.is_empty() || !digits(whole) || !digits(fraction) {
        return None;
    }
    let ms = whole
        .parse::<u64>()
        .ok()
        .and_then(|count| match whole.len() {
            9..=10 => {
                let fraction_ms = format!("{fraction:0<3}")[..3].parse::<u64>().ok()?;
                Some(count * 1_000 + fraction_ms)
            }
            12..=13 => Some(count),
            15..=16 => Some(count / 1_000),
            18..=19 => Some(count / 1_000_000),
            _ => None,
        });
    Some(ms.map(Moment).ok_or_else(|| {
        format!("{text:?} has no unit, and is not a plausible Unix timestamp; {FORMS}")
    }))
}

// === impl Said ===

impl TimeParts {
    /// Parses a date, a time of day, or both, with an optional zone. Returns `None` if any part of
    /// `text` is something else.
    fn read(text: &str, now: Moment, here: &TimeZone) -> Option<Self> {
        let mut parts = Self::default();
        let mut words: Vec<&str> = text.split_whitespace().collect();
        // Split a value such as `2026-01-31T14:02` into its date and its time of day.
        if let Some((date, rest)) = words.first()?.split_once(['T', 't'])
            && date.ends_with(|c: char| c.is_ascii_digit())
        {
            words.splice(..1, [date, rest]);
        }
        let mut half = None;
        for word in words {
            let lower = word.to_ascii_lowercase();
            let is_new = match lower.as_str() {
                "today" => parts.date.replace(day(now, here, 0)?).is_none(),
                "yesterday" => parts.date.replace(day(now, here, 1)?).is_none(),
                "am" | "pm" => half.replace(lower == "pm").is_none(),
                _ if lower.contains(':') && lower.starts_with(|c: char| c.is_ascii_digit()) => {
                    let (clock, rest) = split_clock(word);
                    let is_first = parts.clock.replace(clock_time(clock)?).is_none();
                    is_first && parts.rest_of_clock(rest, &mut half)?
                }
                _ => match date(word) {
                    Some(date) => parts.date.replace(date).is_none(),
                    None => parts.zone.replace(zone(word)?).is_none(),
                },
            };
            if !is_new {
                return None;
            }
        }
        if let Some(is_afternoon) = half {
            parts.clock = Some(to_24_hour(parts.clock?, is_afternoon)?);
        }
        // Accept a time zone only together with a time of day. A zone alone, or with just a date,
        // is not a valid time.
        (parts.clock.is_some() || (parts.date.is_some() && parts.zone.is_none())).then_some(parts)
    }

    /// Parses the text that directly follows a time of day. It can be an offset such as `+08:00` or
    /// `Z`, or it can be `am` or `pm`.
    ///
    /// Returns `Some(true)` if the text is valid or empty, and `None` if it is invalid. Returns
    /// `Some(false)` if it is a second offset or a second `am` or `pm`.
    fn rest_of_clock(&mut self, rest: &str, half: &mut Option<bool>) -> Option<bool> {
        if rest.eq_ignore_ascii_case("am") || rest.eq_ignore_ascii_case("pm") {
            return Some(half.replace(rest.eq_ignore_ascii_case("pm")).is_none());
        }
        if rest.is_empty() {
            Some(true)
        } else {
            Some(self.zone.replace(zone(rest)?).is_none())
        }
    }

    fn moment(self, text: &str, now: Moment, here: &TimeZone) -> Result<Moment, String> {
        let zone = self.zone.as_ref().unwrap_or(here);
        let none = || format!("{text:?} is before 1970 or not a valid time; {FORMS}");
        let clock = self.clock.unwrap_or_default();
        let on = |date: Date| {
            let maybe_ambiguous = zone.to_ambiguous_timestamp(date.to_datetime(clock));
            let time = maybe_ambiguous.unambiguous().map_err(|_| {
                format!("{text:?} is ambiguous or does not exist, because of a daylight saving time change: add the offset, such as +01:00")
            })?;
            u64::try_from(time.as_millisecond())
                .map(Moment)
                .map_err(|_| none())
        };
        if let Some(date) = self.date {
            return on(date);
        }
        // Without a date, use the most recent occurrence of this time of day: today, or yesterday
        // if it has not been reached yet.
        let today = day(now, zone, 0).ok_or_else(none)?;
        match on(today)? {
            moment if moment > now => on(today.checked_sub(1.day()).map_err(|_| none())?),
            moment => Ok(moment),
        }
    }
}

/// Returns the date `before` days before today in the time zone `zone`.
fn day(now: Moment, zone: &TimeZone, before: i64) -> Option<Date> {
    let now = Timestamp::from_millisecond(i64::try_from(now.0).ok()?).ok()?;
    let today = zone.to_datetime(now).date();
    today.checked_sub(before.days()).ok()
}

/// Parses a date such as `2026-01-31` or `2026/1/31`. The year must come first, because a date like
/// 01/02/2026 is ambiguous.
fn date(word: &str) -> Option<Date> {
    let parts: Vec<&str> = word.split(['-', '/']).collect();
    let [year, month, day] = parts.as_slice() else {
        return None;
    };
    if year.len() != 4 || month.len() > 2 || day.len() > 2 {
        return None;
    }
    Date::new(year.parse().ok()?, month.parse().ok()?, day.parse().ok()?).ok()
}

/// Splits `word` into a leading time of day and the text that follows it.
fn split_clock(word: &str) -> (&str, &str) {
    let belongs = |c: char| c.is_ascii_digit() || matches!(c, ':' | '.' | ',');
    word.split_at(word.find(|c| !belongs(c)).unwrap_or(word.len()))
}

/// Parses a time of day such as `14:02`, `9:02:11` or `14:02:11.250`. A decimal comma is accepted
/// too, because some programs log `14:02:11,250`.
fn clock_time(text: &str) -> Option<Time> {
    let (clock, fraction) = text.split_once(['.', ',']).unwrap_or((text, "0"));
    let parts: Vec<&str> = clock.split(':').collect();
    let (hour, minute, second) = match parts.as_slice() {
        [hour, minute] if !text.contains(['.', ',']) => (hour, minute, &"00"),
        [hour, minute, second] => (hour, minute, second),
        _ => return None,
    };
    if hour.is_empty() || hour.len() > 2 || minute.len() != 2 || second.len() != 2 {
        return None;
    }
    let nanosecond = format!("{fraction:0<9}").get(..9)?.parse().ok()?;
    Time::new(
        hour.parse().ok()?,
        minute.parse().ok()?,
        second.parse().ok()?,
        nanosecond,
    )
    .ok()
}

/// Converts a 12-hour time to a 24-hour time. 12 am becomes hour 0, and 12 pm hour 12.
fn to_24_hour(clock: Time, is_afternoon: bool) -> Option<Time> {
    let hour = match clock.hour() {
        hour @ 1..=12 => hour % 12 + if is_afternoon { 12 } else { 0 },
        _ => return None,
    };
    clock.with().hour(hour).build().ok()
}

/// Parses a time zone such as `Z`, `UTC`, `+08:00`, `+0800`, `+08` or `Asia/Shanghai`.
/// Abbreviations such as CST are not accepted, because they are ambiguous.
pub(super) fn zone(word: &str) -> Option<TimeZone> {
    // In a value such as `+08:00[Asia/Shanghai]`, use only the offset, which already determines the
    // time.
    let word = word.split_once('[').map_or(word, |(offset, _)| offset);
    if ["z", "utc", "gmt"].contains(&word.to_ascii_lowercase().as_str()) {
        return Some(TimeZone::UTC);
    }
    let sign = match word.as_bytes().first()? {
        b'+' => 1,
        b'-' => -1,
        _ => return word.contains('/').then(|| TimeZone::get(word).ok())?,
    };
    let digits = word[1..].replace(':', "");
    let (hours, minutes) = match digits.len() {
        2 => (digits.as_str(), "0"),
        4 if digits.is_ascii() => digits.split_at(2),
        _ => return None,
    };
    let hours: i32 = hours.parse().ok()?;
    let minutes: i32 = minutes.parse().ok()?;
    let seconds = sign * (hours * 60 + minutes) * 60;
    let offset = Offset::from_seconds(seconds)
        .ok()
        .filter(|_| minutes < 60)?;
    Some(TimeZone::fixed(offset))
}

#[cfg(test)]
mod tests;
