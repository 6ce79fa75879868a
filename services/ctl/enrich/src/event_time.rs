//! Chooses which of the timestamps in a log record gives the time at which the record's addresses
//! were in use.

use super::calendar::{Calendar, LogWarning};
use super::fields::{self, Field};
use super::stamp::{Civil, Period, Stamp};
use super::{known_formats, other_times, split_time, times};

/// The longest plausible capture window of a flow log record. The cloud vendors' windows are at
/// most ten minutes long.
const FLOW_MS_MAX: u64 = 60 * 60 * 1_000;
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
const YEAR_MS: u64 = 366 * DAY_MS;

/// The main time of a log event.
#[derive(Debug, Clone, Copy)]
pub struct Logged {
    pub period: Period,
    /// True if `period` is certainly the time at which the event happened. We are certain if we
    /// recognize the log's format, or if the user named the time field. The event's other
    /// timestamps are then ignored.
    pub is_known: bool,
}

impl Logged {
    pub fn known(period: Period) -> Self {
        Self {
            period,
            is_known: true,
        }
    }

    pub fn guessed(period: Period) -> Self {
        Self {
            period,
            is_known: false,
        }
    }
}

/// The meaning of a log field, as inferred from its name. The first four variants are timestamps,
/// in order of preference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    EventTime,
    Time,
    Date,
    Start,
    End,
    Zone,
    FlowAddress,
}

/// Infers a log field's meaning from its name. Only letters are compared, ignoring case, so that
/// names such as `@timestamp`, `__time__` and `Generate Time` match.
pub fn role(name: &[u8]) -> Option<Role> {
    let mut letters = [0; 24];
    let mut length = 0;
    for letter in name.iter().filter(|byte| byte.is_ascii_alphabetic()) {
        *letters.get_mut(length)? = letter.to_ascii_lowercase();
        length += 1;
    }
    Some(match &letters[..length] {
        b"eventtime" | b"generatetime" | b"timegenerated" | b"sourcerealtimetimestamp" => {
            Role::EventTime
        }
        b"time"
        | b"timestamp"
        | b"ts"
        | b"datetime"
        | b"timelocal"
        | b"timeiso"
        | b"logtime"
        | b"realtimetimestamp"
        | b"requestreceivedtimestamp"
        | b"timeunixnano"
        | b"epoch"
        | b"rt" => Role::Time,
        b"date" | b"day" => Role::Date,
        b"start" | b"starttime" => Role::Start,
        b"end" | b"endtime" => Role::End,
        b"tz" | b"timezone" => Role::Zone,
        b"srcaddr" | b"dstaddr" | b"pktsrcaddr" | b"pktdstaddr" => Role::FlowAddress,
        _ => return None,
    })
}

/// Returns a record's time from the fields that the user named with `--time-field`. Those fields
/// hold either a start and an end, or the parts of a single timestamp, such as a date and a time of
/// day.
pub fn selected(fields: &[Field], wanted: &[String], calendar: &mut Calendar) -> Option<Logged> {
    let values: Vec<&[u8]> = wanted
        .iter()
        .map(|name| fields::select(fields, name))
        .collect::<Option<_>>()?;
    let field = |value| fields.iter().find(|field| std::ptr::eq(field.value, value));
    if let [date, clock] = values[..]
        && let Some(day) = times::whole_date(date)
        && let Some(mut civil) = times::whole_clock(clock)
    {
        civil.day = Some(day);
        return calendar.period(Stamp::Civil(civil)).map(Logged::known);
    }
    if let [start, end] = values[..]
        && let Some(period) = between(field(start), field(end), fields, calendar)
    {
        return Some(Logged::known(period));
    }
    let stamp = times::find(&values.join(&b' '))?;
    let stamp = split_time::complete(stamp, field(values[0])?, fields, calendar);
    calendar.period(stamp).map(Logged::known)
}

/// Detects the time of a table row or a JSON object from its fields.
pub fn from_fields(record: &[u8], fields: &[Field], calendar: &mut Calendar) -> Option<Logged> {
    if let Some(period) = known_formats::event_period(record, fields, calendar) {
        return Some(Logged::known(period));
    }
    let known = RecognizedFields::new(fields);
    let start = known.field(Role::Start);
    let end = known.field(Role::End);
    // Use the "start" and "end" fields only if the record describes a network flow. In other logs
    // they may be the parameters of a query. Suricata's flow records have these fields inside an
    // object named "flow".
    let is_flow = known.field(Role::FlowAddress).is_some()
        || start
            .and_then(|start| start.parent)
            .is_some_and(|parent| fields[parent].name == b"flow");
    let has_only_start = known.0.iter().all(|(role, _)| *role >= Role::Start);
    if (is_flow || has_only_start)
        && let Some(period) = between(start.as_ref(), end.as_ref(), fields, calendar)
    {
        return Some(Logged {
            period,
            is_known: is_flow,
        });
    }
    if let Some(period) = flow_of_eni(record) {
        return Some(Logged::known(period));
    }
    let dated = |field: &Field| {
        times::find(field.value)
            .filter(|stamp| matches!(stamp, Stamp::Civil(Civil { day: Some(_), .. })))
    };
    let has_time_of_day = |field: &&Field| times::whole_date(field.value).is_none();
    let stamp = known
        .stamp(fields, calendar)
        .or_else(|| fields.iter().filter(has_time_of_day).find_map(dated))
        .or_else(|| split_time::find(fields, calendar))
        .or_else(|| fields.iter().find_map(dated))
        .or_else(|| times::find(record));
    let period = match stamp {
        Some(stamp) => calendar.period(stamp),
        None => bare_numbers(record, calendar),
    };
    period.map(Logged::guessed)
}

pub fn from_text(line: &[u8], calendar: &mut Calendar) -> Option<Logged> {
    let known = known_formats::event_period(line, &[], calendar);
    if let Some(period) = known.or_else(|| flow_of_eni(line)) {
        return Some(Logged::known(period));
    }
    let mut stamp = times::find(line).or_else(|| known_formats::slow_query_stamp(line));
    if !stamp.is_some_and(|stamp| stamp.is_complete()) && line.contains(&b'=') {
        let words = fields::words(line);
        let mut known = RecognizedFields::new(&words);
        known.0.retain(|(role, _)| *role != Role::Start);
        let keyed = known.stamp(&words, calendar);
        stamp = keyed.filter(Stamp::has_year).or(stamp);
    }
    if matches!(stamp, None | Some(Stamp::Civil(Civil { day: None, .. }))) && line.contains(&b':') {
        stamp = split_time::find(&fields::words(line), calendar).or(stamp);
    }
    let period = match stamp {
        Some(stamp) => calendar.period(stamp),
        None => bare_numbers(line, calendar),
    };
    period.map(Logged::guessed)
}

/// The fields of a record whose names have a recognized meaning. Top-level fields come first, and
/// within each group the preferred timestamps come first.
struct RecognizedFields<'a>(Vec<(Role, Field<'a>)>);

impl<'a> RecognizedFields<'a> {
    fn new(fields: &[Field<'a>]) -> Self {
        let mut known: Vec<_> = fields
            .iter()
            .filter_map(|field| Some((role(field.name)?, *field)))
            .collect();
        known.sort_by_key(|(role, field)| (field.parent.is_some(), *role));
        Self(known)
    }

    fn field(&self, wanted: Role) -> Option<Field<'a>> {
        self.0
            .iter()
            .find_map(|(role, field)| (*role == wanted).then_some(*field))
    }

    fn value(&self, role: Role) -> &'a [u8] {
        self.field(role).map_or(&[], |field| field.value)
    }

    /// Returns the preferred timestamp, completed with the date and the zone from other `fields`.
    fn stamp(&self, fields: &[Field], calendar: &mut Calendar) -> Option<Stamp> {
        let mut candidates = self.0.iter().filter(|(role, _)| *role <= Role::Start);
        candidates.find_map(|(role, field)| {
            let stamp = times::find(field.value)?;
            if stamp.is_complete() {
                return Some(stamp);
            }
            if *role == Role::Date && times::whole_date(field.value).is_some() {
                return None;
            }
            let zoned = [field.value, self.value(Role::Zone)].join(&b' ');
            match split_time::complete(times::find(&zoned)?, field, fields, calendar) {
                // Some dates, such as `Jan 31`, are recognized only before a time.
                Stamp::Civil(Civil { day: None, .. }) => {
                    times::find(&[self.value(Role::Date), &zoned].join(&b' '))
                }
                dated => Some(dated),
            }
        })
    }
}

/// Returns the period from the time in the field `start` to the time in the field `end`.
fn between(
    start: Option<&Field>,
    end: Option<&Field>,
    fields: &[Field],
    calendar: &mut Calendar,
) -> Option<Period> {
    let start_stamp = times::find(start?.value)?;
    let end_stamp = times::find(end?.value)?;
    let start_stamp = split_time::complete(start_stamp, start?, fields, calendar);
    let dated_end = split_time::complete_end(end_stamp, start_stamp, end?, fields);
    let first = calendar.period(start_stamp)?;
    let mut last = calendar.period(dated_end)?;
    // If the end has no date of its own and seems to lie before the start, it is on the next day.
    let is_dateless = matches!(end_stamp, Stamp::Civil(Civil { day: None, .. }));
    if is_dateless && last.until_ms < first.from_ms {
        last.from_ms += DAY_MS;
        last.until_ms += DAY_MS;
    }
    Some(first.hull(last))
}

/// If `record` comes from a cloud's flow log, returns the time window in which the flow was
/// captured. We recognize such a record by its ENI ID. The window is more accurate than the
/// record's outer timestamp, which is the time of delivery.
fn flow_of_eni(record: &[u8]) -> Option<Period> {
    let has_eni = record.windows(4).any(|word| matches!(word, b"eni-"));
    has_eni.then(|| flow(record))?
}

/// Finds the capture window in a flow log record. The window is a pair of consecutive Unix
/// timestamps that are at most `FLOW_MS_MAX` apart.
///
/// If there are several such pairs, we take the last. A byte count can look like a timestamp, and
/// it comes earlier in the record.
fn flow(record: &[u8]) -> Option<Period> {
    let seconds: Vec<Period> = tokens(record)
        .filter(|token| token.len() == 10)
        .filter_map(times::unix)
        .collect();
    let mut windows = seconds.windows(2).map(|pair| pair[0].hull(pair[1]));
    windows.rfind(|window| window.until_ms - window.from_ms <= FLOW_MS_MAX)
}

fn bare_numbers(record: &[u8], calendar: &mut Calendar) -> Option<Period> {
    let now_ms = calendar.now.as_millisecond().unsigned_abs();
    let is_recent = |period: &Period| period.from_ms.abs_diff(now_ms) < YEAR_MS;
    let window = flow(record);
    let period = window.or_else(|| tokens(record).filter_map(times::unix).find(is_recent))?;
    calendar.doubt(LogWarning::BareNumber);
    // A lone number may be a size or an ID, unless its key says that it is a time.
    let is_keyed = |found: &other_times::KeyedStamp| {
        matches!(found.stamp, Stamp::Unix(keyed) if keyed == period)
            && other_times::is_relevant(found)
    };
    if window.is_none() && !other_times::scan(record).iter().any(is_keyed) {
        calendar.widen_plausible(Period::ANY_TIME);
    }
    Some(period)
}

fn tokens(record: &[u8]) -> impl Iterator<Item = &[u8]> {
    record.split(|byte| !byte.is_ascii_alphanumeric() && *byte != b'.')
}
