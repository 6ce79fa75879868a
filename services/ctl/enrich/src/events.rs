//! Splits a log record into events. A JSON record may contain arrays of many events, each with its
//! own time, as the logs of Azure and CloudWatch do.

use std::ops::Range;

use super::calendar::Calendar;
use super::event_time::{self, Logged, Role, role};
use super::fields::{self, Field};
use super::session::Start;
use super::stamp::Period;
use super::{known_formats, other_times, session, times};
use berthctl_common::addresses;

/// The maximum nesting depth of JSON arrays that are split into separate events. Deeper arrays are
/// treated as part of the enclosing event.
const DEPTH_MAX: usize = 8;

/// A section of a log record that belongs to one event, with that event's time. The ranges are byte
/// offsets into the record's text.
#[derive(Debug, Clone)]
pub struct Part {
    pub bytes: Range<usize>,
    /// The byte range of the whole event that this section belongs to, including any nested arrays.
    pub event: Range<usize>,
    pub period: Option<Period>,
    pub start: Option<Start>,
    /// All times that the event could mean, if its date or time zone had to be assumed.
    pub plausible: Option<Period>,
    /// The log event's additional timestamps. We cannot tell which timestamp says when the event's
    /// IP addresses were in use. So we also look up who had the addresses at these times.
    pub other_periods: Vec<Period>,
    /// The event's main timestamp as it was logged. In contrast, `period` may have been extended to
    /// cover the whole connection or session that the event describes.
    logged: Option<Logged>,
}

pub struct Splitter<'a> {
    pub text: &'a [u8],
    /// The fields that the user named with `--time-field`.
    pub time_fields: &'a [String],
    pub calendar: &'a mut Calendar,
    pub parts: Vec<Part>,
}

/// Returns the byte range that `slice` occupies within `text`. `slice` must be a subslice of
/// `text`.
pub fn subslice_range(text: &[u8], slice: &[u8]) -> Range<usize> {
    let start = slice.as_ptr().addr().saturating_sub(text.as_ptr().addr());
    start..start + slice.len()
}

impl Splitter<'_> {
    /// Adds a text line or a table row as a single event, and returns the event's period.
    pub fn add_line(
        &mut self,
        line: &[u8],
        columns: &[Field],
        logged: Option<Logged>,
    ) -> Option<Period> {
        let part = self.part(subslice_range(self.text, line), line, columns, logged);
        let period = part.period;
        self.parts.push(part);
        period
    }

    /// Adds a JSON object as an event, along with the events nested in its arrays. Returns the
    /// period of the object itself.
    pub fn add_event(
        &mut self,
        object: &[u8],
        members: &[Field],
        logged: Option<Logged>,
        depth: usize,
    ) -> Option<Period> {
        let lists = lists(members, depth);
        if lists.is_empty() {
            return self.add_line(object, &[], logged);
        }
        let own = Vec::from_iter(
            self.around(object, &lists)
                .into_iter()
                .flat_map(|bytes| &self.text[bytes])
                .copied(),
        );
        let outer = self.part(subslice_range(self.text, object), &own, &[], logged);
        self.add_object(object, &lists, &outer, depth);
        outer.period
    }

    /// Builds the `Part` that covers the whole event at `bytes`. Its period is normally `logged`,
    /// the event's timestamp. If the event also gives a connection's start or duration, the period
    /// covers that whole connection. We skip this extension if the user chose the time with
    /// `--time-field`.
    fn part(
        &mut self,
        bytes: Range<usize>,
        event: &[u8],
        columns: &[Field],
        logged: Option<Logged>,
    ) -> Part {
        let mut part = Part {
            event: bytes.clone(),
            bytes,
            period: logged.map(|logged| logged.period),
            start: None,
            plausible: None,
            other_periods: Vec::new(),
            logged,
        };
        let Some(logged) = logged.filter(|_| self.time_fields.is_empty()) else {
            part.plausible = self.calendar.plausible.take();
            return part;
        };
        let span = session::span(event, columns, logged.period, self.calendar);
        if let Some(span) = span {
            part.period = Some(span.period);
            part.start = span.start;
        }
        part.plausible = self.calendar.plausible.take();
        let duration_ms = span.map_or(0, |span| span.duration_ms);
        self.add_other_times(&mut part, event, columns, duration_ms);
        part
    }

    /// Adds the additional timestamps in `event` to `part.other_periods`. Skips those that
    /// `part.period` already covers. If we know which timestamp is the event's real time, nothing
    /// is added.
    ///
    /// If the event describes a connection, `duration_ms` is how long that connection lasted. Any
    /// timestamp could be the connection's end, so each becomes a range that starts `duration_ms`
    /// earlier.
    fn add_other_times(
        &mut self,
        part: &mut Part,
        event: &[u8],
        columns: &[Field],
        duration_ms: u64,
    ) {
        let Some(logged) = part.logged.filter(|logged| !logged.is_known) else {
            return;
        };
        // Add a margin of one second, because the timestamps in one line are often rounded
        // differently.
        let covered = part.period.unwrap_or(logged.period).widened(1_000);
        let mut periods = other_times::find(event, columns, logged.period, self.calendar);
        for period in &mut periods {
            period.from_ms = period.from_ms.saturating_sub(duration_ms);
        }
        periods.retain(|period| !covered.contains(*period));
        if !periods.is_empty() && !session::is_palo_alto_row(event) {
            part.other_periods.extend(periods);
            other_times::limit(&mut part.other_periods);
        }
    }

    /// Adds a JSON object's text to `parts`, and then recurses into the items of its arrays
    /// `lists`. The text outside the arrays belongs to the event `outer`. So does any item that has
    /// no time of its own.
    fn add_object(&mut self, object: &[u8], lists: &[&[u8]], outer: &Part, depth: usize) {
        let inherited = |bytes| Part {
            bytes,
            ..outer.clone()
        };
        let mut own = self.around(object, lists).into_iter();
        self.parts.extend(own.next().map(inherited));
        for list in lists {
            let mut previous: &[u8] = &[];
            for item in fields::items(list) {
                // Loki writes each entry as a pair of strings: a Unix time in nanoseconds, and a
                // line.
                let entry_time = times::unix(previous).filter(|_| previous.len() == 19);
                previous = item;
                if !addresses::has_any(item) {
                    continue;
                }
                match entry_time.filter(|_| self.time_fields.is_empty()) {
                    Some(period) => self.add_loki_entry(item, period),
                    None => self.add_item(item, outer, depth + 1),
                }
            }
            self.parts.extend(own.next().map(inherited));
        }
    }

    /// Adds a log line from Loki. `stored` is the timestamp that Loki recorded for the line. The
    /// line can also contain its own timestamp. If we do not recognize the line's format, we look
    /// up who had its addresses at both times.
    fn add_loki_entry(&mut self, line: &[u8], stored: Period) {
        let own = event_time::from_text(line, self.calendar);
        let logged = own.unwrap_or(Logged::guessed(stored));
        let mut part = self.part(subslice_range(self.text, line), line, &[], Some(logged));
        if !logged.is_known && !logged.period.widened(1_000).contains(stored) {
            part.other_periods.push(stored);
        }
        self.parts.push(part);
    }

    fn add_item(&mut self, item: &[u8], outer: &Part, depth: usize) {
        let members = item
            .starts_with(b"{")
            .then(|| fields::members(item))
            .flatten();
        if let Some(members) = members {
            match self.time_of(item, &members) {
                Some(logged) => drop(self.add_event(item, &members, Some(logged), depth)),
                None => {
                    let lists = lists(&members, depth);
                    let mut outer = outer.clone();
                    for bytes in self.around(item, &lists) {
                        self.add_other_times(&mut outer, &self.text[bytes], &[], 0);
                    }
                    self.add_object(item, &lists, &outer, depth);
                }
            }
        } else if self.time_fields.is_empty() && times::find(item).is_some() {
            let logged = event_time::from_text(item, self.calendar);
            self.add_line(item, &[], logged);
        } else {
            self.add_object(item, &[], outer, depth);
        }
    }

    /// Returns the time of a JSON array item, or `None` if the item is not an event of its own.
    ///
    /// Only a known format, or a field with a typical timestamp name, counts. Other dates, such as
    /// a certificate's expiry, may say nothing about when the addresses were used.
    fn time_of(&mut self, item: &[u8], members: &[Field]) -> Option<Logged> {
        if !self.time_fields.is_empty() {
            let leaves = self
                .time_fields
                .iter()
                .map(|path| Some(path.rsplit_once('.')?.1.to_owned()));
            return event_time::selected(
                members,
                &leaves.collect::<Option<Vec<_>>>()?,
                self.calendar,
            );
        }
        let is_time = |member: &Field| {
            role(member.name).is_some_and(|role| role <= Role::Start)
                && !is_in_list(members, member)
                && times::find(member.value).is_some()
        };
        if members.iter().any(is_time) {
            return event_time::from_fields(item, members, self.calendar);
        }
        known_formats::event_period(item, members, self.calendar).map(Logged::known)
    }

    /// Returns the byte ranges of `object` that lie before, between and after its arrays `lists`.
    fn around(&self, object: &[u8], lists: &[&[u8]]) -> Vec<Range<usize>> {
        let mut rest = subslice_range(self.text, object);
        let mut places = Vec::new();
        for list in lists {
            let list = subslice_range(self.text, list);
            places.push(rest.start..list.start);
            rest.start = list.end;
        }
        places.push(rest);
        places
    }
}

/// Returns the outermost arrays in a JSON object that contain an IP address.
fn lists<'a>(members: &[Field<'a>], depth: usize) -> Vec<&'a [u8]> {
    let is_wanted = |member: &&Field| {
        depth < DEPTH_MAX
            && member.is_list
            && !is_in_list(members, member)
            && addresses::has_any(member.value)
    };
    members
        .iter()
        .filter(is_wanted)
        .map(|member| member.value)
        .collect()
}

fn is_in_list(members: &[Field], member: &Field) -> bool {
    let mut outer = std::iter::successors(member.parent, |parent| members[*parent].parent);
    outer.any(|parent| members[parent].is_list)
}
