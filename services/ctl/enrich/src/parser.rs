//! Splits a log into records. For each record, it finds the IP addresses, the time, and the
//! position at which to insert the pod names.

mod lines;
mod mentions;

use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;

use clap::ValueEnum;

use super::calendar::{AHEAD_MS, Calendar, LogWarning};
use super::event_time::{self, Logged};
use super::events::Splitter;
use super::fields::{self, Field};
use super::session::Start;
use super::stamp::Period;
use super::table::{Dialect, Table};
use super::times;
use berthctl_common::addresses;
pub use lines::content;
use lines::{line_length, row_length, without_line_end};
use mentions::mentions;

/// The maximum size of a log record. A longer record is copied to the output without being parsed,
/// which keeps memory use bounded.
pub const RECORD_BYTES_MAX: usize = 1 << 20;
/// We look for the start of a table only in this many lines at the beginning of a log. We also stop
/// looking after the first line that contains an address.
const TITLE_LINES_MAX: u64 = 20;
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum InputFormat {
    /// A table with commas, semicolons, tabs or bars.
    #[value(alias = "tsv")]
    Csv,
    /// One object per line.
    #[value(alias = "jsonl", alias = "ndjson")]
    Json,
    /// Any lines, such as syslog's.
    #[value(alias = "syslog")]
    Text,
}

/// The log's format and its time and address fields, as specified by the user's options.
#[derive(Debug, Clone, Default)]
pub struct Layout {
    pub format: Option<InputFormat>,
    pub time_fields: Vec<String>,
    pub address_fields: Vec<String>,
}

#[derive(Debug, Clone, Copy)]
pub enum Kind {
    /// A record that is copied unchanged: a blank line, a comment in a table, or the remainder of a
    /// line that is too long.
    Other,
    Text,
    Json,
    Header(Dialect),
    /// The `#types` line of a Zeek log, which declares the type of each column.
    Types(Dialect),
    Row {
        dialect: Dialect,
        missing_cells: usize,
    },
}

/// One occurrence of an IP address in a log record, with the time of the event that it belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mention {
    pub address: IpAddr,
    /// The index of the `--address-field` in which the address was found, or 0 if that option was
    /// not given.
    pub field: usize,
    /// The time period of the event in which the address appears.
    pub period: Option<Period>,
    pub start: Option<Start>,
    /// All times that the event could mean, if its date or time zone had to be assumed.
    pub plausible: Option<Period>,
    /// The log event's additional timestamps, as time ranges. The address might have been in use at
    /// one of these times, instead of during `period`.
    pub other_periods: Vec<Period>,
    /// The byte range of the address's event within the record's [`content`].
    pub event: Range<usize>,
}

/// One parsed record of a log. A record is usually one line, but a CSV row can span several lines.
#[derive(Debug)]
pub struct Record {
    pub kind: Kind,
    /// The 1-based number of the record's first line.
    pub line: u64,
    /// The record's length in bytes, including the line ending.
    pub length: usize,
    pub insert_at: usize,
    pub period: Option<Period>,
    /// The record's timestamp, set only if it lies in the future. `period` is then `None`, and the
    /// record gets no names. Such a time was probably read in the wrong time zone, so any name
    /// would only be a guess.
    pub future_ms: Option<u64>,
    pub mentions: Vec<Mention>,
    /// The table that this record is a row of, if any.
    pub table: Option<Arc<Table>>,
}

pub struct Parser {
    pub calendar: Calendar,
    layout: Layout,
    table: Option<Arc<Table>>,
    lines: u64,
    has_seen_address: bool,
    is_in_long_line: bool,
    /// The time of the latest line that had one, and that line's [`Mention::plausible`].
    previous: Option<(Logged, Option<Period>)>,
    /// True if only indented lines have followed the line of `previous`.
    is_continuable: bool,
}

impl Parser {
    pub fn new(layout: Layout, calendar: Calendar) -> Self {
        Self {
            calendar,
            layout,
            table: None,
            lines: 0,
            has_seen_address: false,
            is_in_long_line: false,
            previous: None,
            is_continuable: false,
        }
    }

    /// Parses the record at the start of `bytes`. Returns `None` if more input is needed to
    /// complete the record, or if `bytes` is empty.
    pub fn record(&mut self, bytes: &[u8], is_last: bool) -> Result<Option<Record>, String> {
        let cannot_wait = is_last || bytes.len() > RECORD_BYTES_MAX;
        let Some(length) = line_length(bytes, cannot_wait) else {
            return Ok(None);
        };
        let mut record = Record {
            kind: Kind::Other,
            line: self.lines + 1,
            length,
            insert_at: 0,
            period: None,
            future_ms: None,
            mentions: Vec::new(),
            table: None,
        };
        if self.is_in_long_line || length > RECORD_BYTES_MAX {
            if !self.is_in_long_line {
                record.kind = Kind::Text;
                self.lines += 1;
            }
            self.is_in_long_line = bytes[length - 1] != b'\n';
            return Ok(Some(record));
        }
        let line = content(&bytes[..length]);
        let declared = Table::declared(line).filter(|_| self.layout.format.is_none());
        let is_declaration = declared.is_some();
        if let Some(table) = declared {
            self.begin(table)?;
        } else if self.may_begin_table(line)
            && !self.detect_table(line, &bytes[length..], cannot_wait)?
        {
            return Ok(None);
        }
        if let Some(table) = &self.table {
            let Some(row_length) = row_length(table, bytes, cannot_wait) else {
                return Ok(None);
            };
            record.length = row_length;
            self.lines += bytes[length - 1..row_length - 1]
                .iter()
                .filter(|byte| **byte == b'\n')
                .count() as u64;
        }
        self.lines += 1;
        let whole = &bytes[..record.length];
        record.insert_at = without_line_end(whole).len();
        match &self.table {
            _ if line.trim_ascii().is_empty() => {}
            Some(table) if is_declaration || table.header.as_deref() == Some(line) => {
                record.kind = Kind::Header(table.dialect)
            }
            Some(table) if line.starts_with(b"#types") => record.kind = Kind::Types(table.dialect),
            Some(table) if !table.dialect.is_csv && is_comment(line) => {}
            // A comment may give the time of the next lines, as in MySQL's slow query log.
            None if is_comment(line) => drop(self.time_of_text(line)),
            _ => self.read(content(whole), &mut record),
        }
        self.calendar.plausible = None;
        Ok(Some(record))
    }

    fn may_begin_table(&self, line: &[u8]) -> bool {
        let may = match self.layout.format {
            Some(format) => format == InputFormat::Csv,
            None => {
                !self.has_seen_address
                    && self.lines < TITLE_LINES_MAX
                    && !matches!(line.trim_ascii_start(), [b'{' | b'[', ..])
            }
        };
        may && self.table.is_none() && !line.trim_ascii().is_empty()
    }

    /// Checks whether a table starts at `line`, and switches to table parsing if so. Returns false
    /// if the decision needs the next line, which has not been read yet.
    fn detect_table(
        &mut self,
        line: &[u8],
        rest: &[u8],
        cannot_wait: bool,
    ) -> Result<bool, String> {
        if let Some(table) = Table::spaced(line, &self.layout.address_fields) {
            self.begin(table)?;
            return Ok(true);
        }
        let table = Table::csv(line);
        let is_table = if self.layout.format.is_some() {
            true
        } else if table.header.is_none() {
            table.fits(line)
        } else if !table.has_names() || line.starts_with(b"#") && !table.names_a_time() {
            false
        } else if table.names_a_time() {
            true
        } else {
            let rest = rest.trim_ascii_start();
            match line_length(rest, cannot_wait) {
                Some(length) => table.fits(content(&rest[..length])),
                None => return Ok(cannot_wait),
            }
        };
        if is_table {
            self.begin(table)?;
        }
        Ok(true)
    }

    fn begin(&mut self, table: Table) -> Result<(), String> {
        for wanted in self
            .layout
            .time_fields
            .iter()
            .chain(&self.layout.address_fields)
        {
            table.check(wanted)?;
        }
        self.table = Some(Arc::new(table));
        Ok(())
    }

    fn read(&mut self, text: &[u8], record: &mut Record) {
        let layout = &self.layout;
        let calendar = &mut self.calendar;
        record.kind = Kind::Text;
        let table = self.table.clone();
        let fields = if let Some(table) = &table {
            let fields = table.fields(text);
            let missing_cells = table.names.len().saturating_sub(fields.len());
            record.kind = Kind::Row {
                dialect: table.dialect,
                missing_cells,
            };
            fields
        } else if layout
            .format
            .map_or(looks_like_json(text), |format| format == InputFormat::Json)
        {
            let object = text.trim_ascii_end();
            let object = object.strip_suffix(b",").unwrap_or(object);
            let Some(members) = fields::members(object).filter(|_| object.ends_with(b"}")) else {
                return calendar.doubt(LogWarning::JsonDocument);
            };
            record.kind = Kind::Json;
            record.insert_at -= text.len() - object.len() + 1;
            members
        } else if layout.time_fields.is_empty() && layout.address_fields.is_empty() {
            Vec::new()
        } else {
            fields::words(text)
        };
        for (index, name) in layout.address_fields.iter().enumerate() {
            if fields::select(&fields, name).is_none() && addresses::has_any(text) {
                calendar.doubt(LogWarning::MissingField(index));
            }
        }
        let logged = if !layout.time_fields.is_empty() {
            event_time::selected(&fields, &layout.time_fields, calendar)
        } else if matches!(record.kind, Kind::Text) {
            self.time_of_text(text)
        } else {
            let logged = event_time::from_fields(text, &fields, calendar);
            self.previous = logged.map(|logged| (logged, calendar.plausible));
            self.is_continuable = true;
            logged
        };
        self.split(text, &fields, logged, record);
        self.has_seen_address |= !record.mentions.is_empty();
        record.table = table;
    }

    /// Returns the time of a text line. A line without one inherits the time of an earlier line.
    fn time_of_text(&mut self, text: &[u8]) -> Option<Logged> {
        let logged = event_time::from_text(text, &mut self.calendar);
        // An indented line continues the previous line, as in `tcpdump -v` or a stack trace.
        let is_indented = matches!(text, [b' ' | b'\t', ..]);
        if logged.is_some() || !is_indented && times::find(text).is_some() {
            self.previous = logged.map(|logged| (logged, self.calendar.plausible));
            self.is_continuable = true;
            return logged;
        }
        self.is_continuable &= is_indented;
        let (inherited, plausible) = self.previous?;
        if self.is_continuable {
            self.calendar.plausible = plausible;
        } else if addresses::has_any(text) {
            self.calendar.doubt(LogWarning::InheritedTime);
            self.calendar.widen_plausible(Period::ANY_TIME);
        } else {
            return None;
        }
        Some(inherited)
    }

    /// Splits the record into events, finds its addresses, and assigns each address the period of
    /// its event.
    fn split(
        &mut self,
        text: &[u8],
        fields: &[Field],
        logged: Option<Logged>,
        record: &mut Record,
    ) {
        let latest_ms = self.calendar.now.as_millisecond().unsigned_abs() + AHEAD_MS;
        let mut splitter = Splitter {
            text,
            time_fields: &self.layout.time_fields,
            calendar: &mut self.calendar,
            parts: Vec::new(),
        };
        record.period = match record.kind {
            Kind::Json => splitter.add_event(text, fields, logged, 0),
            Kind::Row { .. } => splitter.add_line(text, fields, logged),
            _ => splitter.add_line(text, &[], logged),
        };
        // A time in the future suggests the wrong time zone. Test the logged time for that, not the
        // start of the connection. The start is earlier, so it could lie in the past and hide the
        // mistake.
        record.future_ms = logged
            .map(|logged| logged.period.from_ms)
            .filter(|from_ms| *from_ms > latest_ms);
        record.period.take_if(|_| record.future_ms.is_some());
        for part in &mut splitter.parts {
            part.period
                .take_if(|period| record.future_ms.is_some() || period.from_ms > latest_ms);
        }
        record.mentions = mentions(text, &splitter.parts, fields, &self.layout.address_fields);
    }
}

/// Returns true if the line looks like JSON, or like one line of a pretty-printed JSON document. We
/// must not treat such a line as text, because appending names to it would corrupt the document.
fn looks_like_json(text: &[u8]) -> bool {
    match text.trim_ascii() {
        [b'{', rest @ ..] => matches!(rest.trim_ascii_start(), [] | [b'"', ..]),
        [b'[', rest @ ..] => matches!(rest.trim_ascii_start(), [] | [b'{', ..]),
        [b'"', rest @ ..] => rest
            .split(|byte| *byte == b'"')
            .nth(1)
            .is_some_and(|after| after.starts_with(b":")),
        _ => false,
    }
}

/// Returns true if `line` starts with `#` and contains no address.
fn is_comment(line: &[u8]) -> bool {
    line.starts_with(b"#") && !addresses::has_any(line)
}
