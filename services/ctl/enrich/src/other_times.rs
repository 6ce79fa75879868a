//! Finds all the timestamps in a log event, together with the keys that they belong to.
//!
//! A line can have several times, for example when the event happened and when it was delivered. If
//! we do not know the log's format, we cannot tell at which of these times the line's IP addresses
//! were in use. So we look up who had the addresses at each time.

use super::calendar::Calendar;
use super::fields::Field;
use super::stamp::{Civil, Period, SESSION_MS_MAX, Stamp, Zone};
use super::times;
use berthctl_common::addresses::separator_length;

/// The maximum number of additional timestamps that are kept for one log event. If there are more,
/// the latest ones are merged into a single time range.
const PERIODS_MAX: usize = 8;
/// The maximum number of bytes from the start of a timestamp to the colon after its hour. For
/// example, `2026-01-05 14:02` has 13.
const DATE_BYTES_MAX: usize = 28;
/// A timestamp counts as the start of its line if it begins within this many bytes. This leaves
/// room for a syslog priority such as `<134>` before the timestamp.
const LINE_START_BYTES: usize = 8;

/// A timestamp is ignored if its key contains one of these words. Such a timestamp does not say
/// when the event's addresses were in use. It either describes an object such as a certificate or
/// an instance, or says when a collector received the log.
const UNRELATED_WORDS: [&str; 14] = [
    "expir",
    "valid",
    "until",
    "notbefore",
    "notafter",
    "issued",
    "launch",
    "build",
    "modified",
    "creationtimestamp",
    "creationdate",
    "ingest",
    "observedtime",
    "writets",
];
/// The keys of JSON objects that hold a request's parameters or content. Timestamps inside these
/// objects are ignored, because the client can set them to anything.
const CONTENT_KEYS: [&str; 7] = [
    "query",
    "params",
    "parameters",
    "requestparameters",
    "object",
    "requestobject",
    "responseobject",
];
/// A number can be a size or an ID, so it counts as a Unix time only if its key contains one of
/// `TIME_WORDS` or ends with one of `TIME_ENDINGS`.
const TIME_WORDS: [&str; 6] = ["time", "date", "seen", "epoch", "start", "created"];
const TIME_ENDINGS: [&str; 8] = [
    "edat", "end", "begin", "audit", "message", "msg", "log", "line",
];

/// A timestamp in a log event.
pub struct KeyedStamp {
    /// The letters of the key or word before the timestamp, in lowercase.
    pub key: String,
    pub stamp: Stamp,
    position: usize,
}

/// Finds the timestamps in `text`, skipping any that lack a date. This works for any syntax,
/// including JSON inside a string. Times in a URL's parameters or in a request's content are left
/// out.
pub fn scan(text: &[u8]) -> Vec<KeyedStamp> {
    let mut found = Vec::new();
    let mut at = 0;
    let mut clock_at = find_clock(text, 0);
    while let Some(&byte) = text.get(at) {
        let rest = &text[at..];
        if byte == b'{' && CONTENT_KEYS.contains(&key_before(&text[..at]).as_str()) {
            at += object_length(rest);
        } else if matches!(byte, b'?' | b'&') {
            let is_in_url = |byte: &&u8| !b" \t\",|".contains(byte);
            at += rest.iter().take_while(is_in_url).count();
        } else if byte.is_ascii_alphanumeric() {
            if clock_at < at {
                clock_at = find_clock(text, at);
            }
            // Parsing a date is slow, so try it only if a time such as `14:02` follows within a few
            // bytes.
            let dated = (clock_at - at <= DATE_BYTES_MAX)
                .then(|| times::leading_dated(rest))
                .flatten();
            let stamp = dated.map(|(stamp, _)| stamp);
            found.extend(
                stamp
                    .or_else(|| times::unix(rest).map(Stamp::Unix))
                    .map(|stamp| KeyedStamp {
                        key: key_before(&text[..at]),
                        stamp,
                        position: at,
                    }),
            );
            let word = rest.iter().take_while(|byte| byte.is_ascii_alphanumeric());
            at += dated.map_or_else(|| word.count(), |(_, length)| length);
        } else {
            at += separator_length(rest);
        }
    }
    found
}

/// Returns the log event's additional timestamps, at which its IP addresses might also have been in
/// use. `logged` is the event's main timestamp. If the event is a table row, `columns` holds its
/// cells.
pub fn find(
    event: &[u8],
    columns: &[Field],
    logged: Period,
    calendar: &mut Calendar,
) -> Vec<Period> {
    let mut stamps = if columns.is_empty() {
        scan(event)
    } else {
        columns.iter().flat_map(scan_cell).collect()
    };
    // If the line starts with an incomplete timestamp, such as one without a time zone, drop that
    // timestamp. Normally it is the event's main time, so we have it already. Otherwise we chose a
    // more complete timestamp as the main time, and could misread the incomplete one's time zone.
    stamps.retain(|found| {
        let is_leading = found.position < LINE_START_BYTES && found.key.is_empty();
        let is_header = columns.is_empty() && is_leading && !found.stamp.is_complete();
        !is_header && is_relevant(found)
    });
    let zone = stamps.iter().find_map(|found| local_offset(found.stamp));
    let now_ms = calendar.now.as_millisecond().unsigned_abs();
    let periods = stamps
        .iter()
        .filter_map(|found| calendar.period_near(found.stamp, logged, zone))
        .filter(|period| {
            period.from_ms <= now_ms
                && period.overlaps(logged.widened(SESSION_MS_MAX))
                && !logged.widened(1_000).contains(*period)
        });
    let mut periods = Vec::from_iter(periods);
    limit(&mut periods);
    periods
}

/// Sorts `periods`, removes duplicates, and merges the last ones if there are too many.
pub fn limit(periods: &mut Vec<Period>) {
    periods.sort_unstable();
    periods.dedup();
    let excess = periods.drain(periods.len().min(PERIODS_MAX - 1)..);
    let merged = excess.reduce(Period::hull);
    periods.extend(merged);
}

/// Returns the timestamp's offset from UTC, unless it is 0. Many programs convert times to UTC, so
/// an offset of 0 says nothing about the zone of the line's other times.
pub fn local_offset(stamp: Stamp) -> Option<Zone> {
    match stamp {
        Stamp::Civil(Civil { zone, .. }) => {
            zone.filter(|zone| !matches!(zone, Zone::Offset { minutes: 0 }))
        }
        Stamp::Unix(_) => None,
    }
}

/// Returns the timestamps in a table's cell. If the first timestamp has no key within the cell, the
/// column's name is used as its key.
fn scan_cell(cell: &Field) -> Vec<KeyedStamp> {
    let mut stamps = scan(cell.value);
    if let Some(first) = stamps.first_mut().filter(|first| first.key.is_empty()) {
        first.key = letters(cell.name);
    }
    stamps
}

/// Returns true if the timestamp may be the time at which the event's addresses were in use.
pub fn is_relevant(found: &KeyedStamp) -> bool {
    let key = found.key.as_str();
    let is_time = matches!(found.stamp, Stamp::Civil(_))
        || matches!(key, "ts" | "at" | "rt")
        || TIME_WORDS.iter().any(|word| key.contains(word))
        || TIME_ENDINGS.iter().any(|ending| key.ends_with(ending));
    is_time && !UNRELATED_WORDS.iter().any(|word| key.contains(word))
}

/// Returns the letters of the last key or word in `text`. If that word is "at" or "on", as in
/// "expires at", the word before it is included.
fn key_before(text: &[u8]) -> String {
    let is_separator = |byte: &&u8| b" \t\\\"':=([".contains(byte);
    let is_in_key = |byte: &&u8| byte.is_ascii_alphanumeric() || b"_-.".contains(byte);
    let end = text.len() - text.iter().rev().take(8).take_while(is_separator).count();
    let start = end
        - text[..end]
            .iter()
            .rev()
            .take(40)
            .take_while(is_in_key)
            .count();
    match &text[start..end] {
        b"at" | b"on" => {
            let word = text[..start].trim_ascii_end().iter().rev().take(40);
            let length = word.take_while(is_in_key).count();
            letters(&text[start.saturating_sub(length + 1)..end])
        }
        key => letters(key),
    }
}

fn letters(name: &[u8]) -> String {
    let letters = name.iter().filter(|byte| byte.is_ascii_alphabetic());
    letters
        .map(|byte| char::from(byte.to_ascii_lowercase()))
        .collect()
}

/// Returns the position of the next time of day such as `4:02`, or `usize::MAX` if there is none.
fn find_clock(text: &[u8], from: usize) -> usize {
    let is_clock = |bytes: &[u8]| matches!(bytes, [b'0'..=b'9', b':', b'0'..=b'5', b'0'..=b'9']);
    let position = text[from..].windows(4).position(is_clock);
    position.map_or(usize::MAX, |position| from + position)
}

/// Returns the length of the JSON object at the start of `text`, by counting braces. If the closing
/// brace is missing, returns the length of `text`.
fn object_length(text: &[u8]) -> usize {
    let mut depth = 0_i32;
    let end = text.iter().position(|byte| {
        depth += i32::from(*byte == b'{') - i32::from(*byte == b'}');
        depth == 0
    });
    end.map_or(text.len(), |end| end + 1)
}
