//! Collects the rows of all imported files, and merges rows that describe the same object. Stops
//! with an error if the import exceeds the size limit.

mod merge;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io::Read;
use std::rc::Rc;

use berth_proto::v1::{self, RowAction};

use super::columns::{self, Column, Mapping};
use super::differences::{self, ImpliedValues};
use super::entry::{Entry, Reader, implied, skipped};
use super::infoblox::{self, Object};
use super::mentions::{Available, Mentions, has_refusal};
use super::sheet::{COUNTED_MAX, Sheet};
use super::text::Unreadable;
use super::unread::UnreadColumn;
use super::within::Within;
use super::{free, prefixes};
use crate::report::csv::{ObjectKind, Row};
use merge::merge;

/// The maximum size of an import request that the servers accept.
pub(super) const REQUEST_BYTES_MAX: usize = 896 * 1024;
/// The maximum size of the import report in memory. The report needs its own limit, because it also
/// contains the skipped and refused rows, which are not in the request.
const REPORT_BYTES_MAX: usize = 32 << 20;
pub(super) const SPLIT: &str = "nothing was imported; filter the rows with --within CIDR to the subnets that pods use, or import them in several parts that way";

/// The rows that have been read from all files so far.
#[derive(Default)]
pub(super) struct Collected {
    /// Each row of the report, with the subnet, reservation or claim that it describes. That object
    /// is `None` if the row was refused or was merged into another row.
    rows: Vec<(Row, Option<Entry>)>,
    pub notes: Vec<String>,
    within: Within,
    /// The number of rows read from all files, not counting headers.
    rows_read: usize,
    rows_outside: usize,
    /// Maps each subnet, range and claim to the index in `rows` of the first row that describes it.
    firsts: HashMap<String, usize>,
    /// The names of all columns in all files, normalized for comparison.
    pub headers: HashSet<String>,
    implied: ImpliedValues,
    mentions: Mentions,
    /// The columns that have addresses but are not imported, each with the name of its file.
    unread: Vec<(String, UnreadColumn)>,
    request_bytes: usize,
    report_bytes: usize,
}

/// The finished import request, with the rows and notes for the report. Each row number in
/// `request` is an index into `rows`.
#[derive(Default)]
pub(super) struct Prepared {
    pub request: v1::ImportRowsRequest,
    pub rows: Vec<Row>,
    pub notes: Vec<String>,
    /// Maps an index into `rows` to a note that is shown only if the import creates that row.
    pub notes_if_new: HashMap<u32, String>,
}

impl Collected {
    pub fn new(within: Within) -> Self {
        Self {
            within,
            ..Self::default()
        }
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub fn add(
        &mut self,
        file: &str,
        mut sheet: Sheet<impl Read>,
        cluster: &str,
        mappings: &[Mapping],
    ) -> Result<(), Unreadable> {
        // Keep one reader per Infoblox object type, since each type has its own header. Any other
        // file has a single header, and so a single reader.
        let mut readers: BTreeMap<String, Reader> = BTreeMap::new();
        let mut unused = Vec::new();
        let mut other_types = BTreeMap::<String, usize>::new();
        let rows_before = self.rows_read;
        let mut places = HashMap::new();
        while let Some((number, cells)) = sheet.next_row()? {
            let (is_header, kind) = match (sheet.is_infoblox, infoblox::header_type(&cells)) {
                (false, _) => (readers.is_empty(), String::new()),
                (true, Some(kind)) => (true, kind),
                (true, None) => (false, cells[0].to_lowercase()),
            };
            let object = Object::named(&kind);
            self.rows_read += usize::from(!is_header);
            if is_header {
                self.report_bytes += cells
                    .iter()
                    .map(|cell| cell.len() + size_of::<Row>())
                    .sum::<usize>();
                self.headers
                    .extend(cells.iter().map(|cell| columns::comparable(cell)));
                let header = if sheet.is_infoblox && object.is_none() {
                    let unread = |text: &String| infoblox::heading(Column::Unknown, text);
                    cells.iter().map(unread).collect()
                } else {
                    columns::header(&cells, object, mappings)
                };
                let mut reader = Reader::new(header, object, cluster);
                reader.inspect(&std::mem::take(&mut sheet.sample), &sheet.titles);
                if let Some(replaced) = readers.insert(kind, reader) {
                    unused.extend(self.close(file, replaced));
                }
            } else if let Some(reader) = readers.get_mut(&kind) {
                if sheet.is_infoblox && object.is_none() {
                    reader.note_unread(number, &cells, &[]);
                    *other_types.entry(format!("{kind:.64}")).or_default() += 1;
                } else {
                    let entries = read_row(&mut sheet, reader, &cells)?;
                    let entries = self.within.select(entries, &cells);
                    if let Ok(entries @ [_, ..]) = entries.as_deref() {
                        reader.note_unread(number, &cells, entries);
                    }
                    self.add_row(file, number, entries);
                }
            } else {
                let cause = format!(
                    "no row above it begins with header-{kind:.64}; correct its first cell, or add that header"
                );
                self.add_row(file, number, Err(cause));
            }
            self.add_mentions(file, &mut sheet, &mut places);
            self.check_size(number, &mut sheet)?;
        }
        self.add_mentions(file, &mut sheet, &mut places);
        if self.rows_read == rows_before
            && let Some(subnet) = implied::from_title(&sheet.titles)
        {
            self.add_row(file, 1, self.within.select(Ok(vec![subnet]), &[]));
        }
        for reader in readers.into_values() {
            unused.extend(self.close(file, reader));
        }
        self.note_left_out(file, unused, &other_types);
        Ok(())
    }

    /// Keeps what `reader` has found in the columns that are not imported. Returns the names of
    /// those columns.
    fn close(&mut self, file: &str, reader: Reader) -> Vec<String> {
        let names = reader.unused_columns();
        let columns = reader.into_unread_columns().into_iter();
        self.unread
            .extend(columns.map(|column| (file.to_owned(), column)));
        names
    }

    /// Records every address that has appeared in a cell of `sheet` so far. We later warn about
    /// those that the import does not reserve. `places` caches the text that names each column in
    /// such a warning.
    fn add_mentions(
        &mut self,
        file: &str,
        sheet: &mut Sheet<impl Read>,
        places: &mut HashMap<Option<usize>, Rc<str>>,
    ) {
        for mention in std::mem::take(&mut sheet.mentions) {
            let describe = || match mention.column.map(|column| sheet.heading(column)) {
                None | Some("") => file.into(),
                Some(heading) => format!("{file}, column \"{heading:.64}\",").into(),
            };
            if self.within.admits(mention.range) {
                let place = || Rc::clone(places.entry(mention.column).or_insert_with(describe));
                self.mentions.add(mention.range, mention.row, place);
            }
        }
    }

    fn check_size(&self, number: usize, sheet: &mut Sheet<impl Read>) -> Result<(), Unreadable> {
        let limit = if self.request_bytes > REQUEST_BYTES_MAX {
            "896 KiB"
        } else if self.report_bytes > REPORT_BYTES_MAX {
            "32 MiB for skipped and refused rows"
        } else {
            return Ok(());
        };
        let rest = sheet.count_rest();
        let rows = self.rows_read + rest;
        let size = if rest == COUNTED_MAX {
            format!("more than {rows} rows")
        } else if self.request_bytes > REQUEST_BYTES_MAX && self.rows_outside == 0 {
            let size_kib = (self.request_bytes * rows / self.rows_read).div_ceil(1024);
            format!("{rows} rows of about {size_kib} KiB")
        } else {
            format!("{rows} rows")
        };
        let mut what = format!(
            "has too many rows for one import: it comes to {size}, and row {number} exceeds the limit of {limit}"
        );
        if let Some((row, _)) = self
            .rows
            .iter()
            .find(|(row, _)| row.action == RowAction::Refuse)
        {
            what += &format!(" ({} row {} is refused: {})", row.file, row.row, row.cause);
        }
        Err(Unreadable::new(what, SPLIT))
    }

    fn note_left_out(
        &mut self,
        file: &str,
        mut unused: Vec<String>,
        other_types: &BTreeMap<String, usize>,
    ) {
        let mut seen = HashSet::new();
        unused.retain(|name| seen.insert(name.clone()));
        if !unused.is_empty() {
            self.notes.push(format!("{file}: values in these columns are not imported: {}; if you need one, map it with --column 'HEADER=FIELD'", unused.join(", ")));
        }
        let types: Vec<String> = other_types
            .iter()
            .map(|(kind, count)| format!("{kind} ({count})"))
            .collect();
        if !types.is_empty() {
            self.notes.push(format!(
                "{file}: rows of these types are not imported: {}",
                types.join(", ")
            ));
        }
    }

    fn add_row(&mut self, file: &str, number: usize, entries: Result<Vec<Entry>, String>) {
        let row = |(kind, name)| Row {
            file: file.to_owned(),
            row: number,
            kind,
            name,
            action: RowAction::Unchecked,
            cause: String::new(),
            is_free: false,
        };
        match entries {
            Ok(entries) if entries.is_empty() => self.rows_outside += 1,
            Ok(entries) => entries
                .into_iter()
                .for_each(|entry| self.add_entry(row(entry.label()), entry)),
            Err(cause) => {
                let mut row = row((ObjectKind::Unknown, String::new()));
                row.decide(RowAction::Refuse, cause);
                self.push(row, None);
            }
        }
    }

    fn add_entry(&mut self, mut row: Row, entry: Entry) {
        if let Entry::Skipped { cause, .. } = &entry {
            row.decide(RowAction::Skip, cause.clone());
            return self.push(row, Some(entry));
        }
        if let Entry::Implied(settings, _) = &entry {
            self.report_bytes += self.implied.add(&row, settings);
        }
        let is_implied = matches!(entry, Entry::Implied(..));
        let key = format!("{} {is_implied} {}", row.kind, row.name);
        let place = *self.firsts.entry(key).or_insert(self.rows.len());
        let Some((first_row, Some(first))) = self.rows.get_mut(place) else {
            // An address row can imply a subnet. Do not count such a subnet towards the size of the
            // request, because it may never be sent.
            if !is_implied {
                self.request_bytes += entry.size_bytes();
            }
            return self.push(row, Some(entry));
        };
        // Ignore an exact duplicate. The output of `vswitch list` has one line per address family,
        // and both describe the same subnet.
        if *first == entry {
            self.report_bytes += size_of::<Row>();
            return;
        }
        let first_row = format!("{} row {}", first_row.file, first_row.row);
        if merge(first, entry) {
            if is_implied {
                return;
            }
            row.decide(
                RowAction::Skip,
                format!(
                    "it shares its address with {first_row}, and is merged into that reservation"
                ),
            );
        } else {
            row.decide(
                RowAction::Refuse,
                format!(
                    "duplicate of {first_row}, with different values; remove one of the two rows"
                ),
            );
        }
        self.push(row, None);
    }

    fn push(&mut self, row: Row, entry: Option<Entry>) {
        self.report_bytes += size_of::<Row>() + row.file.len() + row.name.len() + row.cause.len();
        self.rows.push((row, entry));
    }

    /// Resolves the collected rows against the `existing` subnets, and builds the import request.
    /// `are_bare_rows_free` is true if the user passed `--skip-bare-rows`.
    pub fn finish(mut self, existing: &[v1::VSwitch], are_bare_rows_free: bool) -> Prepared {
        if self.rows_outside > 0 {
            self.notes.push(format!(
                "--within leaves out {} of {} rows",
                self.rows_outside, self.rows_read
            ));
        }
        self.notes
            .extend(differences::keep_existing(&mut self.rows, existing));
        self.notes
            .extend(prefixes::resolve(&mut self.rows, existing));
        self.notes
            .extend(self.implied.warnings(&self.rows, existing));
        self.notes
            .extend(free::skip(&mut self.rows, existing, are_bare_rows_free));
        let available = Available::new(&self.rows, existing);
        // A refused row's addresses would wrongly appear to be unreserved.
        if !has_refusal(&self.rows) {
            for (file, column) in &self.unread {
                column.refuse_if_available(file, &available, &mut self.rows);
            }
        }
        self.notes
            .extend(self.mentions.warnings(&self.rows, &available));
        let mut prepared = Prepared {
            notes: self.notes,
            ..Prepared::default()
        };
        for (place, (row, entry)) in (0..).zip(self.rows) {
            if let Some(Entry::Claim {
                note_if_new: Some(note),
                ..
            }) = &entry
            {
                prepared.notes_if_new.insert(place, note.clone());
            }
            if let Some(entry) = entry {
                entry.add_to(&mut prepared.request, place);
            }
            prepared.rows.push(row);
        }
        prepared
    }
}

/// Parses one row. The outer `Err` aborts the whole file. The inner `Err` refuses only this row.
fn read_row(
    sheet: &mut Sheet<impl Read>,
    reader: &mut Reader,
    cells: &[String],
) -> Result<Result<Vec<Entry>, String>, Unreadable> {
    if sheet.is_ragged {
        reader.widen(cells.len());
    }
    let entries = reader.read(cells, &sheet.titles);
    let is_subnet = matches!(entries.as_deref(), Ok([Entry::Subnet { .. }]));
    if !is_subnet && sheet.take_title(cells, entries.is_ok())? {
        let cause = "it is a title, which names the subnet of the rows below it";
        return Ok(Ok(vec![skipped(
            ObjectKind::Unknown,
            String::new(),
            cause.into(),
        )]));
    }
    Ok(entries)
}
