//! Reads an imported CSV file row by row, starting at its header. It also detects the separator and
//! any title rows.

use std::io::Read;

use berth_address::parse;
use encoding_rs::Encoding;
use icu_normalizer::ComposingNormalizerBorrowed;

use super::columns::{self, Column, Heading, Mapping};
use super::infoblox::{self, Object};
use super::mentions::{self, MENTIONS_MAX, Mention};
use super::suggestion::no_header;
use super::text::{Text, Unreadable};
use super::titles::Titles;
use super::values::{is_comment, is_failed_lookup};

const SEPARATORS: [u8; 4] = *b",;\t|";
/// We look for the header in this many rows at the start of a file.
const HEADER_WITHIN: usize = 50;
/// The maximum number of remaining rows to count for an error message. A limit is needed because a
/// pipe may never end.
pub(super) const COUNTED_MAX: usize = 5_000_000;

/// A row's number, as a spreadsheet program would show it, and its cells.
type Record = (usize, Vec<String>);

pub(super) struct Sheet<R> {
    reader: csv::Reader<Text<R>>,
    /// The number of the last row that was read.
    number: usize,
    header: Option<Vec<String>>,
    /// A row that was read ahead, and has not been returned yet.
    ahead: Option<Record>,
    pub is_infoblox: bool,
    /// True if rows may have more cells than the header, which is normal in a workbook. In a CSV
    /// file, extra cells indicate missing quotes.
    pub is_ragged: bool,
    pub titles: Titles,
    /// The first rows below the header, which are used to detect what the table contains.
    pub sample: Vec<Vec<String>>,
    /// The addresses found in the cells read so far. The caller drains this list.
    pub mentions: Vec<Mention>,
}

impl<R: Read> Sheet<R> {
    pub fn open(
        input: R,
        encoding: Option<&'static Encoding>,
        mappings: &[Mapping],
    ) -> Result<Self, Unreadable> {
        let text = Text::open(input, encoding)?;
        let heads = SEPARATORS.map(|separator| (separator, first_rows(text.head(), separator)));
        let infoblox = heads.iter().find_map(|(separator, rows)| {
            let is_known = |cells: &Vec<String>| {
                infoblox::header_type(cells).is_some_and(|name| Object::named(&name).is_some())
            };
            let place = rows
                .iter()
                .position(|cells| infoblox::header_type(cells).is_some())?;
            // Check that the first cell is `header-` followed by a single word. More punctuation
            // means that this is the wrong separator.
            let is_word = rows[place][0]
                .chars()
                .filter(|c| !c.is_alphanumeric())
                .count()
                == 1;
            (place == 0 && is_word || rows.iter().any(is_known)).then_some((*separator, place))
        });
        let headers = heads.iter().flat_map(|(separator, rows)| {
            rows.iter().enumerate().filter_map(|(place, cells)| {
                Some((count_known_columns(cells, mappings)?, *separator, place))
            })
        });
        // Choose the row with the most recognized column names, and the earliest one if there is a
        // tie. We cannot take the first row with any such name, because a title row may contain one
        // too.
        let best = headers.min_by_key(|(known, _, place)| (usize::MAX - known, *place));
        let found = infoblox.or(best.map(|(_, separator, place)| (separator, place)));
        let (separator, place) = found.ok_or_else(|| no_header(&heads))?;
        let head = heads
            .into_iter()
            .filter(|(candidate, _)| *candidate == separator);
        let sample = head.flat_map(|(_, rows)| rows).skip(place + 1).collect();
        let mut sheet = Self {
            reader: reader(text, separator),
            number: 0,
            header: None,
            ahead: None,
            is_infoblox: infoblox.is_some(),
            is_ragged: false,
            titles: Titles::default(),
            sample,
            mentions: Vec::new(),
        };
        let mut is_in_table = false;
        for _ in 0..place {
            let Some((number, cells)) = sheet.record()? else {
                break;
            };
            let is_title = sheet.titles.read(&cells.join(" ")) && !is_in_table;
            is_in_table |= match cells.iter().position(|cell| is_address(cell)) {
                Some(column) => column == 0 && is_data(&cells),
                None => count_known_columns(&cells, mappings) > Some(1),
            };
            // Fail if there is data above the chosen header. It belongs to a table whose header was
            // not recognized, and would otherwise be dropped silently.
            if is_data(&cells) && !is_title {
                return Err(Unreadable::new(
                    format!("has addresses in row {number}, above its header"),
                    "put each table into a file of its own, with the header first; if it is first, map its columns with --column 'HEADER=FIELD'",
                ));
            }
        }
        Ok(sheet)
    }

    /// Returns the next row, starting with the header. Skips empty rows, comments and repeated
    /// headers.
    pub fn next_row(&mut self) -> Result<Option<Record>, Unreadable> {
        while let Some((number, cells)) = self.record()? {
            let has_no_value = |cell: &String| cell.is_empty() || is_failed_lookup(cell);
            let is_blank = cells.iter().all(has_no_value) || is_comment(&cells);
            match &self.header {
                None => {
                    self.titles.read(&cells.join(" "));
                    self.header = Some(cells.clone());
                }
                Some(header) if is_blank || *header == cells && !self.is_infoblox => continue,
                Some(_) => {}
            }
            return Ok(Some((number, cells)));
        }
        Ok(None)
    }

    /// Returns true if the row that was just read is a title that names the subnet of the following
    /// rows. In that case, the subnet is added to `titles`.
    pub fn take_title(&mut self, cells: &[String], is_valid_row: bool) -> Result<bool, Unreadable> {
        let mut filled = cells.iter().filter(|cell| !cell.is_empty());
        let (Some(text), None) = (filled.next(), filled.next()) else {
            return Ok(false);
        };
        // A row with nothing but a CIDR could be a title. But if it also parses as a data row, it
        // normally means a range to reserve. Then treat it as a title only if the sheet already had
        // a title, and the header is repeated directly below this row.
        if is_valid_row && (self.titles.latest().is_none() || !self.is_above_header()?) {
            return Ok(false);
        }
        Ok(text.contains('/') && self.titles.read(text))
    }

    fn is_above_header(&mut self) -> Result<bool, Unreadable> {
        while let Some((number, cells)) = self.record()? {
            if cells.iter().any(|cell| !cell.is_empty()) {
                let is_header = self.header.as_ref() == Some(&cells);
                self.ahead = Some((number, cells));
                return Ok(is_header);
            }
        }
        Ok(false)
    }

    /// Counts the remaining rows without storing them, up to `COUNTED_MAX`.
    pub fn count_rest(&mut self) -> usize {
        let mut record = csv::ByteRecord::new();
        let mut count = usize::from(self.ahead.is_some());
        while count < COUNTED_MAX && self.reader.read_byte_record(&mut record).unwrap_or(false) {
            self.reader.get_mut().row_bytes = 0;
            count += 1;
        }
        count
    }

    fn record(&mut self) -> Result<Option<Record>, Unreadable> {
        if self.ahead.is_some() {
            return Ok(self.ahead.take());
        }
        let mut record = csv::StringRecord::new();
        let line = self.reader.position().line();
        self.reader.get_mut().row_bytes = 0;
        match self
            .reader
            .read_record(&mut record)
            .map_err(csv::Error::into_kind)
        {
            Ok(true) => {}
            Ok(false) => return Ok(None),
            Err(csv::ErrorKind::Io(error)) => return Err(error.into()),
            Err(_) => {
                return Err(Unreadable::new(
                    "is not valid CSV",
                    "save it as \"CSV UTF-8\"",
                ));
            }
        }
        // Number the rows as a spreadsheet does: count the empty lines that the CSV reader skips,
        // but not the line breaks within a cell.
        let lines = (self.reader.position().line() - line) as usize;
        self.number += lines.saturating_sub(record.as_slice().matches('\n').count());
        // Detect an unclosed quote. The text always ends with a newline, so only an open quote
        // makes the CSV reader try to read past the end.
        if self.reader.get_ref().is_drained {
            let what = format!(
                "has a quote in row {} that is never closed",
                self.number + 1
            );
            return Err(Unreadable::new(what, "close it, or remove it"));
        }
        let cells = Vec::from_iter(record.iter().map(cell));
        self.record_mentions(&cells);
        Ok(Some((self.number, cells)))
    }

    fn record_mentions(&mut self, cells: &[String]) {
        let is_in_table = self.header.is_some() && !self.is_infoblox && !is_comment(cells);
        for (column, cell) in cells.iter().enumerate() {
            let room = (MENTIONS_MAX + 1).saturating_sub(self.mentions.len());
            self.mentions
                .extend(
                    mentions::in_cell(cell)
                        .into_iter()
                        .take(room)
                        .map(|range| Mention {
                            row: self.number,
                            column: is_in_table.then_some(column),
                            range,
                        }),
                );
        }
    }

    /// Returns the header text of `column`, or an empty string if it has none.
    pub fn heading(&self, column: usize) -> &str {
        self.header
            .as_ref()
            .and_then(|header| header.get(column))
            .map_or("", String::as_str)
    }
}

fn reader<R: Read>(text: R, separator: u8) -> csv::Reader<R> {
    csv::ReaderBuilder::new()
        .delimiter(separator)
        .has_headers(false)
        .flexible(true)
        .from_reader(text)
}

fn first_rows(text: &str, separator: u8) -> Vec<Vec<String>> {
    // Errors can be ignored, because reading valid UTF-8 from memory cannot fail.
    let records = reader(text.as_bytes(), separator).into_records().flatten();
    records
        .take(HEADER_WITHIN)
        .map(|record| record.iter().map(cell).collect())
        .collect()
}

/// Returns true if `cell` contains an IP address, a range or a CIDR.
pub(super) fn is_address(cell: &str) -> bool {
    cell.contains(['.', ':']) && (parse::ranges(cell).is_ok() || parse::address(cell).is_ok())
}

/// Returns true if `cells` looks like a data row rather than a title. A row with nothing but a CIDR
/// may be a title, so the result is false for it.
fn is_data(cells: &[String]) -> bool {
    let is_range = |cell: &String| parse::ranges(cell).is_ok();
    let filled = cells.iter().filter(|cell| !cell.is_empty()).count();
    filled > 1 && cells.first().is_some_and(is_range) || filled > 2 && cells.iter().any(is_range)
}

/// Returns how many of `cells` are recognized column names. Returns `None` if the row cannot be a
/// header, because it has no column for addresses, subnets or pods.
fn count_known_columns(cells: &[String], mappings: &[Mapping]) -> Option<usize> {
    let header = columns::header(cells, None, mappings);
    let known = header
        .iter()
        .filter(|heading| heading.column != Column::Unknown)
        .count();
    // Subtract one for each address in the row. In a title such as "Subnet,10.1.0.0/24", the word
    // "Subnet" labels the next cell, and must not count as a column header.
    let labels = || cells.iter().filter(|cell| is_address(cell)).count();
    header
        .iter()
        .any(Heading::is_key)
        .then(|| known.saturating_sub(labels()))
}

/// Cleans up a cell's text. Joins its lines, trims whitespace, and removes the escaping that stops
/// a spreadsheet from treating the text as a formula or a number.
fn cell(raw: &str) -> String {
    // Normalize to NFC. macOS may save "ö" as "o" plus a combining accent, which would not match
    // the same letter typed by a user.
    let raw = ComposingNormalizerBorrowed::new_nfc().normalize(raw);
    let is_space = |c: char| c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}');
    let lines: Vec<&str> = raw
        .split(['\n', '\t'])
        .map(|line| line.trim_matches(is_space))
        .filter(|line| !line.is_empty())
        .collect();
    let text = lines.join(" ").replace('\u{a0}', " ");
    // Strip the quotes that the CSV reader leaves in place. It does so if a space precedes the
    // opening quote, and for Excel's `="text"` notation.
    let quoted = text
        .strip_prefix("=\"")
        .or(text.strip_prefix('"').filter(|_| raw.starts_with(' ')));
    let text = quoted
        .and_then(|rest| rest.strip_suffix('"'))
        .unwrap_or(&text);
    let plain = |part: &'_ str| match part.strip_prefix('\'') {
        Some(rest)
            if rest
                .trim_start_matches([' ', '"'])
                .starts_with(['=', '+', '-', '@']) =>
        {
            rest.to_owned()
        }
        _ => part.to_owned(),
    };
    text.split_inclusive(';').map(plain).collect()
}
