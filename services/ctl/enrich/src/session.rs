//! Determines when a logged network session began. Firewalls and proxies log a session only after
//! it has ended. By then, the pod that opened the session may no longer have the address.

use super::calendar::{Calendar, LogWarning};
use super::fields::Field;
use super::keys::{self, Key};
use super::known_formats;
use super::stamp::{Period, SESSION_MS_MAX, Stamp};
use super::times;
use berthctl_common::addresses;

const SECOND_NS: u64 = 1_000_000_000;
/// The longest expected delay between the end of a session and the time at which a firewall or
/// cloud logs it.
pub const LAG_MS_MAX: u64 = 10 * 60_000;
/// A line with at least this many commas is treated as a table row, even if it starts with a syslog
/// header.
const ROW_COMMAS_MIN: usize = 8;

/// The message tags of Cisco and Juniper firewalls. Their lines give durations in seconds, and may
/// have no keys for the source and destination.
const FIREWALL_TAGS: [&str; 3] = ["%ASA-", "%FTD-", "RT_FLOW"];
/// Strings that identify the session logs of Cisco, Juniper and FortiGate firewalls. These
/// firewalls log a session at the moment it ends, so the line's timestamp is the session's end.
/// Other logs may be written later.
const TEARDOWN_MARKS: [&str; 3] = ["Teardown ", "RT_FLOW_SESSION_CLOSE", "srcip="];
const PALO_ALTO_MARKS: [&str; 1] = [",TRAFFIC,"];
const TCP_MARKS: [&str; 4] = ["Teardown TCP", "protocol-id=\"6\"", "proto=6 ", ",tcp,"];

/// The period during which a logged session used its addresses, and the session's start time if
/// that is known.
#[derive(Clone, Copy)]
pub struct Span {
    pub period: Period,
    pub start: Option<Start>,
    /// The session's duration, if the event gives that instead of a start time. Otherwise 0.
    pub duration_ms: u64,
}

/// The start time of a logged session. It is only set if we recognize the log's format.
///
/// It helps to choose among pods that share a node's address. The pod that opened the session must
/// have had a connection at that time, so pods that connected later are ruled out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Start {
    pub period: Period,
    /// True if the network connection itself was opened at that time. This is not always so: an
    /// HTTP request, or a firewall's UDP session, may start on a connection that already exists.
    pub is_handshake: bool,
}

/// The information about a session that was found in the keys of one log event.
#[derive(Default)]
struct Session<'a> {
    event: &'a [u8],
    start: Option<Field<'a>>,
    end: Option<Stamp>,
    duration: Option<Field<'a>>,
    /// The unit of `duration` in nanoseconds, if the key's name or the log's schema implies one.
    unit_ns: Option<u64>,
    has_source: bool,
    has_destination: bool,
    has_firewall_key: bool,
    is_row: bool,
    is_dated_by_start: bool,
}

/// Returns the period of the session that a log event describes, or `None` if the event contains no
/// usable start time or duration. `logged` is the event's timestamp. `columns` holds the event's
/// cells if it is a table row.
pub fn span(
    event: &[u8],
    columns: &[Field],
    logged: Period,
    calendar: &mut Calendar,
) -> Option<Span> {
    let session = Session::from_event(event, columns);
    if session.is_dated_by_start {
        return None;
    }
    session
        .by_start(logged, calendar)
        .or_else(|| session.by_duration(logged, calendar))
        .or_else(|| by_position(event, columns, logged, calendar))
}

fn by_position(
    event: &[u8],
    columns: &[Field],
    logged: Period,
    calendar: &mut Calendar,
) -> Option<Span> {
    if let Some(start_ms) = known_formats::load_balancer_start_ms(event, calendar) {
        return Span::before(logged, logged.from_ms.saturating_sub(start_ms));
    }
    let start = bracketed_start(event, calendar).filter(|start| start.from_ms < logged.from_ms);
    let request_ms = start.map(|start| logged.from_ms - start.from_ms);
    if let Some(lag_ms) = request_ms.or_else(|| squid_ms(event)) {
        return Some(Span::before(logged, lag_ms)?.with_start(logged, false));
    }
    let span = Span::before(logged, row_lag_ms(event, columns)?)?;
    Some(span.with_marked_start(logged, event, &PALO_ALTO_MARKS))
}

impl<'a> Session<'a> {
    fn from_event(event: &'a [u8], columns: &[Field<'a>]) -> Self {
        let mut session = Self {
            event,
            is_row: !columns.is_empty(),
            ..Self::default()
        };
        keys::scan(event, columns, |key, field| match key {
            Key::Start if session.start.is_none() => {
                session.start = times::leading(field.value).map(|_| field)
            }
            Key::End => session.end = session.end.or_else(|| times::leading(field.value)),
            Key::Duration(unit_ns) if session.duration.is_none() => {
                session.duration = Some(field);
                session.unit_ns = unit_ns.or(session.unit_ns);
            }
            Key::Event if field.value.starts_with(b"{") && session.duration.is_none() => {
                session.unit_ns = Some(1)
            }
            Key::Source => session.has_source = true,
            Key::Destination => session.has_destination = true,
            Key::Firewall => session.has_firewall_key = true,
            Key::Originator => session.is_dated_by_start = true,
            _ => {}
        });
        session
    }

    fn is_connection(&self) -> bool {
        self.has_source && self.has_destination
    }

    fn is_firewall(&self) -> bool {
        self.is_connection() && self.has_firewall_key || has_mark(self.event, &FIREWALL_TAGS)
    }

    fn by_start(&self, logged: Period, calendar: &mut Calendar) -> Option<Span> {
        let key = self.start?;
        // Use the start time only if the event looks like a network connection. It must have a
        // source and a destination, or at least two addresses. In an application's log, a start
        // time may belong to a query or some other object.
        if !self.is_connection() && addresses::hosts(self.event, 2).len() < 2 {
            return None;
        }
        let start = calendar.period(times::leading(key.value)?)?;
        let end = self.end.and_then(|end| calendar.period(end));
        if start.from_ms > logged.until_ms {
            return None;
        }
        // A start and an end mark a flow log's capture window. The connection may have begun later
        // than the window. So return the window as the period, but leave `Span::start` unset.
        if let Some(end) = end.filter(|_| self.is_connection()) {
            return Span::before(start.hull(end), 0);
        }
        let lag_ms = logged.from_ms.saturating_sub(start.from_ms);
        let span = Span::before(logged, lag_ms)?;
        if lag_ms == 0 {
            return Some(span);
        }
        let is_vague = matches!(key.name, b"start" | b"begin" | b"first")
            && !self.is_row
            && !self.is_connection();
        if is_vague || end.is_some_and(|end| end.until_ms + LAG_MS_MAX < logged.from_ms) {
            calendar.doubt(LogWarning::UnusedStart(name(key)));
            return None;
        }
        calendar.doubt(LogWarning::SessionKey(name(key)));
        let start = self.is_firewall().then(|| Start {
            period: start,
            is_handshake: has_mark(self.event, &PALO_ALTO_MARKS)
                && has_mark(self.event, &TCP_MARKS),
        });
        Some(Span { start, ..span })
    }

    fn by_duration(&self, logged: Period, calendar: &mut Calendar) -> Option<Span> {
        let key = self.duration?;
        let is_firewall = self.is_firewall();
        let unit_ns = calendar
            .duration_unit_ns
            .or(self.unit_ns)
            .or(is_firewall.then_some(SECOND_NS));
        // If we do not know the log's format, ignore a duration that is a whole number of minutes.
        // Such a round value is usually a setting, like the length of a ban or a lease, and not a
        // measured time.
        let is_measured = |ms: &u64| unit_ns.is_some() || *ms == 0 || !ms.is_multiple_of(60_000);
        let Some(lasted_ms) = duration_ms(key.value, unit_ns).filter(is_measured) else {
            calendar.doubt(LogWarning::UnusedDuration(name(key)));
            return None;
        };
        let end = self.end.filter(|_| self.is_connection());
        let end = end.and_then(|end| calendar.period(end)).unwrap_or(logged);
        let span = Span {
            duration_ms: lasted_ms,
            ..Span::before(end, lasted_ms)?
        };
        if lasted_ms > 0 {
            calendar.doubt(LogWarning::SessionKey(name(key)));
        }
        let marks: &[&str] = if is_firewall { &TEARDOWN_MARKS } else { &[] };
        Some(span.with_marked_start(end, self.event, marks))
    }
}

impl Span {
    fn before(end: Period, by_ms: u64) -> Option<Self> {
        let from_ms = end.from_ms.saturating_sub(by_ms);
        let period = Period { from_ms, ..end };
        (by_ms <= SESSION_MS_MAX).then_some(Self {
            period,
            start: None,
            duration_ms: 0,
        })
    }

    /// Sets the session's start time to the beginning of this span.
    ///
    /// The start was computed by subtracting a duration from `end`. So it is as imprecise as `end`,
    /// and we allow one more second on each side for rounding.
    fn with_start(mut self, end: Period, is_handshake: bool) -> Self {
        let from_ms = self.period.from_ms;
        let until_ms = from_ms + (end.until_ms - end.from_ms);
        let period = Period { from_ms, until_ms }.widened(1_000);
        // If the session has zero length, record no start. Such a line may describe a single
        // dropped packet of a connection that began earlier.
        self.start = (from_ms < end.from_ms).then_some(Start {
            period,
            is_handshake,
        });
        self
    }

    /// Sets the session's start time if `event` contains one of `marks`, the strings that identify
    /// a known firewall format.
    fn with_marked_start(self, end: Period, event: &[u8], marks: &[&str]) -> Self {
        if !has_mark(event, marks) {
            return self;
        }
        self.with_start(end, has_mark(event, &TCP_MARKS))
    }
}

/// Returns true if `event` is a row of a Palo Alto firewall's traffic log. The caller need not
/// consider such a row's other timestamps. The function `span` already covers them, even if their
/// time zone is unknown.
pub fn is_palo_alto_row(event: &[u8]) -> bool {
    !event.starts_with(b"{") && has_mark(event, &PALO_ALTO_MARKS)
}

fn has_mark(event: &[u8], marks: &[&str]) -> bool {
    let text = String::from_utf8_lossy(event);
    marks.iter().any(|mark| text.contains(mark))
}

fn name(key: Field) -> String {
    format!("{:.64}", String::from_utf8_lossy(key.name))
}

/// Returns the number of nanoseconds in a time unit such as `ms`.
pub fn unit_ns(unit: &[u8]) -> Option<u64> {
    Some(match unit {
        b"ns" => 1,
        b"us" => 1_000,
        b"ms" => 1_000_000,
        b"s" | b"sec" => SECOND_NS,
        b"m" | b"min" => 60 * SECOND_NS,
        b"h" => 3_600 * SECOND_NS,
        b"d" => 86_400 * SECOND_NS,
        _ => return None,
    })
}

/// Parses a duration such as `0:02:14`, `0h:02m:14s`, `2m14.5s` or `250ms` into milliseconds. A
/// number without a unit is accepted only if `plain_unit_ns` supplies the unit.
fn duration_ms(mut text: &[u8], plain_unit_ns: Option<u64>) -> Option<u64> {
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
            b"" => plain_unit_ns?,
            unit => unit_ns(unit)?,
        };
        total_ns += number * unit_ns as f64;
    }
    Some((total_ns / 1e6) as u64)
}

/// Returns the request's start time from a timestamp in square brackets. HAProxy and web servers
/// log it that way, after the syslog timestamp.
fn bracketed_start(event: &[u8], calendar: &mut Calendar) -> Option<Period> {
    let mut rests = event.split(|byte| *byte == b'[').skip(1);
    let bracketed = rests.find(|rest| matches!(rest, [b'0'..=b'3', _, b'/', b'A'..=b'Z', ..]))?;
    calendar.period(times::leading(bracketed)?)
}

/// For a CSV row without a header, returns how long before the row's first timestamp its session
/// began.
///
/// In such rows, for example Palo Alto's, the first timestamp is the time of logging, and a later
/// cell has the session's start. We subtract one from the other, so we do not need to know the time
/// zone.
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

/// Returns the request's duration if `event` is a line of a Squid access log. Such a line starts
/// with a Unix time, the duration in milliseconds, the client, and a result such as `TCP_TUNNEL`.
fn squid_ms(event: &[u8]) -> Option<u64> {
    times::unix(event)?;
    let mut words = event
        .split(|byte| *byte == b' ')
        .filter(|word| !word.is_empty());
    let elapsed = words.nth(1)?;
    words.nth(1).filter(|result| result.starts_with(b"TCP_"))?;
    duration_ms(elapsed, Some(1_000_000))
}
