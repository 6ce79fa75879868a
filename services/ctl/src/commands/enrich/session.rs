//! Firewalls and proxies log a session after its end. This finds when it began, because its pod may have gone by then.

use super::calendar::Calendar;
use super::fields::Field;
use super::keys::{self, Key};
use super::stamp::{Period, Stamp};
use super::{addresses, times};

const SECOND_NS: u64 = 1_000_000_000;
/// A start or a duration that reaches further back is something else.
const SESSION_MS_MAX: u64 = 31 * 24 * 3_600_000;
/// Firewalls and clouds write a record at most this long after the session's end.
pub const LAG_MS_MAX: u64 = 10 * 60_000;
/// A line with so many commas is a table's row, also behind syslog's header.
const ROW_COMMAS_MIN: usize = 8;

/// What the keys of one event say.
#[derive(Default)]
struct Session<'a> {
    start: Option<Stamp>,
    end: Option<Stamp>,
    /// The duration's text, and the unit that its key or the schema gives it.
    duration: Option<(&'a [u8], Option<u64>)>,
    has_source: bool,
    has_destination: bool,
    is_dated_by_start: bool,
}

/// The period of an event that was logged at `logged`. `columns`: its cells, if it is a table's row.
pub fn period(event: &[u8], columns: &[Field], logged: Period, calendar: &mut Calendar) -> Period {
    let session = Session::of(event, columns);
    if session.is_dated_by_start {
        return logged;
    }
    let by_keys = session.period(event, logged, calendar);
    let by_place = || {
        let start = bracketed_start(event, calendar).filter(|start| start.from_ms < logged.from_ms);
        let lag_ms = start.map(|start| logged.from_ms - start.from_ms);
        reaching_back(
            logged,
            lag_ms
                .or_else(|| row_lag_ms(event, columns))
                .or_else(|| squid_ms(event))?,
        )
    };
    by_keys.or_else(by_place).unwrap_or(logged)
}

impl<'a> Session<'a> {
    fn of(event: &'a [u8], columns: &[Field<'a>]) -> Self {
        let mut session = Self::default();
        let mut schema_unit_ns = None;
        keys::scan(event, columns, |key, value| match key {
            Key::Start => session.start = session.start.or_else(|| times::leading(value)),
            Key::End => session.end = session.end.or_else(|| times::leading(value)),
            Key::Duration(unit_ns) => {
                session.duration = session
                    .duration
                    .or(Some((value, unit_ns.or(schema_unit_ns))))
            }
            Key::Event if value.starts_with(b"{") => schema_unit_ns = Some(1),
            Key::Source => session.has_source = true,
            Key::Destination => session.has_destination = true,
            Key::Originator => session.is_dated_by_start = true,
            _ => {}
        });
        session
    }

    /// None if the keys say nothing about the event's beginning.
    fn period(&self, event: &[u8], logged: Period, calendar: &mut Calendar) -> Option<Period> {
        if self.start.is_none() && self.duration.is_none() {
            return None;
        }
        let is_connection = self.has_source && self.has_destination;
        // In an application's log, a start may be a query's, and a plain duration is rarely in seconds.
        let has_two_ends = is_connection || has_two_addresses(event);
        let mut time = |stamp: Option<Stamp>| calendar.period(stamp.filter(|_| has_two_ends)?);
        let start = time(self.start).filter(|start| start.from_ms <= logged.until_ms);
        let end = time(self.end);
        let duration_ms = self.duration.and_then(|(text, unit_ns)| {
            duration_ms(text, unit_ns.or(has_two_ends.then_some(SECOND_NS)))
        });
        match (start, end) {
            (Some(start), Some(end)) if is_connection => Some(start.hull(end)),
            (Some(_), Some(end)) if end.until_ms + LAG_MS_MAX < logged.from_ms => None,
            (Some(start), _) => reaching_back(logged, logged.from_ms.saturating_sub(start.from_ms)),
            (None, end) => reaching_back(
                end.filter(|_| is_connection).unwrap_or(logged),
                duration_ms?,
            ),
        }
    }
}

fn reaching_back(period: Period, by_ms: u64) -> Option<Period> {
    (by_ms <= SESSION_MS_MAX).then(|| Period {
        from_ms: period.from_ms.saturating_sub(by_ms),
        ..period
    })
}

fn has_two_addresses(event: &[u8]) -> bool {
    let mut count = 0;
    addresses::scan(event, |_| count += 1);
    count >= 2
}

/// `0:02:14`, `0h:02m:14s`, `2m14.5s` or `250ms`. A plain number needs `unit_ns`.
fn duration_ms(mut text: &[u8], unit_ns: Option<u64>) -> Option<u64> {
    let mut total_ns = 0.0;
    let mut is_clock = false;
    while let Some((number, rest)) = keys::number(text) {
        let letters = rest
            .iter()
            .take_while(|byte| byte.is_ascii_alphabetic())
            .count();
        let (unit, rest) = rest.split_at(letters);
        text = rest.strip_prefix(b":").unwrap_or(rest);
        is_clock |= unit.is_empty() && text.len() < rest.len();
        let unit_ns = match unit {
            b"" if is_clock => {
                total_ns *= 60.0;
                SECOND_NS
            }
            b"" if rest.starts_with(b" ms") => 1_000_000,
            b"" if rest.starts_with("µs".as_bytes()) => 1_000,
            b"" => unit_ns?,
            b"ns" => 1,
            b"us" => 1_000,
            b"ms" => 1_000_000,
            b"s" | b"sec" => SECOND_NS,
            b"m" | b"min" => 60 * SECOND_NS,
            b"h" => 3_600 * SECOND_NS,
            b"d" => 86_400 * SECOND_NS,
            _ => return None,
        };
        total_ns += number * unit_ns as f64;
    }
    Some((total_ns / 1e6) as u64)
}

/// HAProxy and web servers put the request's start into brackets, behind syslog's time.
fn bracketed_start(event: &[u8], calendar: &mut Calendar) -> Option<Period> {
    let mut rests = event.split(|byte| *byte == b'[').skip(1);
    let bracketed = rests.find(|rest| matches!(rest, [b'0'..=b'3', _, b'/', b'A'..=b'Z', ..]))?;
    calendar.period(times::leading(bracketed)?)
}

/// A row without a header, such as Palo Alto's, has the session's start in a later cell. Two cells' difference needs no zone.
fn row_lag_ms(event: &[u8], columns: &[Field]) -> Option<u64> {
    let has_header = columns.iter().any(|column| !column.name.is_empty());
    if has_header || !event.contains(&b',') || event.starts_with(b"{") {
        return None;
    }
    let cells = event.split(|byte| *byte == b',');
    if cells.clone().count() <= ROW_COMMAS_MIN {
        return None;
    }
    let mut moments =
        cells.filter_map(
            |cell| match times::leading(cell.strip_prefix(b"\"").unwrap_or(cell))? {
                Stamp::Civil(civil) => civil.date_time(),
                Stamp::Unix(_) => None,
            },
        );
    let first = moments.next()?;
    u64::try_from(first.duration_since(moments.min()?).as_millis()).ok()
}

/// Squid's line begins with the time, the milliseconds that the request took, the client and a word such as `TCP_TUNNEL`.
fn squid_ms(event: &[u8]) -> Option<u64> {
    times::unix(event)?;
    let mut words = event
        .split(|byte| *byte == b' ')
        .filter(|word| !word.is_empty());
    let elapsed = words.nth(1)?;
    words.nth(1).filter(|result| result.starts_with(b"TCP_"))?;
    duration_ms(elapsed, Some(1_000_000))
}
