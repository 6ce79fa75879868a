//! Converts the sheets of an Excel workbook to CSV, so that the same parser handles both formats.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::{self, Cursor, Read};
use std::thread;
use std::time::Duration;

use calamine::{
    CellErrorType, Data, Dimensions, Reader, SheetType, SheetVisible, Xls, XlsError, XlsOptions,
    Xlsx, XlsxError,
};
use zip::ZipArchive;

use super::text::Unreadable;

/// Marks a cell whose formula has no usable result. Such a cell's text is this character, followed
/// by the reason. The character is a Unicode noncharacter, which is reserved for a program's
/// internal use.
pub(super) const NO_RESULT: char = '\u{fdd0}';
const ZIP: &[u8] = b"PK\x03\x04";
/// The magic bytes of an .xls file, and of a password-protected .xlsx file.
const COMPOUND_FILE: &[u8] = b"\xd0\xcf\x11\xe0";
/// The maximum size of a workbook file.
const FILE_BYTES_MAX: u64 = 32 << 20;
/// The maximum size of one sheet's cells in memory. The same limit applies separately to the
/// sheet's CSV form.
const SHEET_BYTES_MAX: usize = 128 << 20;
/// The approximate memory use of one cell, not counting its text.
const CELL_BYTES: usize = 96;
/// The maximum uncompressed size of one sheet's XML in an .xlsx file.
const SHEET_XML_BYTES_MAX: u64 = 128 << 20;
/// The maximum uncompressed size of any part of an .xlsx file other than a sheet, such as the
/// shared strings. The parser keeps such parts in memory.
const PART_BYTES_MAX: u64 = 64 << 20;
/// The maximum number of cells in an .xls file, including empty ones. Each sheet is loaded as a
/// full rectangle, so empty cells use memory too.
const XLS_CELLS_MAX: usize = 4_000_000;
/// The maximum growth of the process's memory, in KiB, while a workbook is being opened.
const OPEN_KIB_MAX: u64 = 256 << 10;
/// The interval at which memory use is checked while a workbook is being opened.
const MEASURE_EVERY: Duration = Duration::from_millis(1);
const SAVE_AS_CSV: &str =
    "save the sheet as \"CSV UTF-8\", and import a part of it with --within CIDR";

pub(super) enum Workbook {
    Xlsx(Box<Xlsx<Cursor<Vec<u8>>>>),
    Xls(Box<Xls<Cursor<Vec<u8>>>>),
}

/// Returns true if `start`, the first four bytes of a file, identify it as an Excel workbook.
pub(super) fn is_workbook(start: &[u8]) -> bool {
    start == ZIP || start == COMPOUND_FILE
}

fn damaged(error: impl Display) -> Unreadable {
    Unreadable::new(
        format!("cannot be read as an Excel workbook ({error})"),
        "open it in a spreadsheet program, and save it as .xlsx without a password, or as \"CSV UTF-8\"",
    )
}

fn check_size(bytes: usize) -> Result<(), Unreadable> {
    if bytes > SHEET_BYTES_MAX {
        let what = "has more cells than fit the limit of 128 MiB, which is about a million";
        return Err(Unreadable::new(what, SAVE_AS_CSV));
    }
    Ok(())
}

/// Checks the uncompressed size of each part of an .xlsx archive, by decompressing it and
/// discarding the data. The declared sizes cannot be trusted, and a small archive may expand to
/// gigabytes.
fn check_unpacked_size(archive: &[u8]) -> Result<(), Unreadable> {
    let mut archive = ZipArchive::new(Cursor::new(archive)).map_err(damaged)?;
    for index in 0..archive.len() {
        let part = archive.by_index(index).map_err(damaged)?;
        let is_sheet = part.name_raw().starts_with(b"xl/worksheets/");
        let limit = if is_sheet {
            SHEET_XML_BYTES_MAX
        } else {
            PART_BYTES_MAX
        };
        if io::copy(&mut part.take(limit + 1), &mut io::sink()).map_err(damaged)? > limit {
            let what = format!(
                "has a part that exceeds the limit of {} MiB when it is unpacked",
                limit >> 20
            );
            return Err(Unreadable::new(what, SAVE_AS_CSV));
        }
    }
    Ok(())
}

/// Returns this process's resident memory in KiB, or 0 on a system without /proc.
fn resident_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mut words = status
        .split_whitespace()
        .skip_while(|word| *word != "VmRSS:");
    words.nth(1).and_then(|kib| kib.parse().ok()).unwrap_or(0)
}

fn parse_xls(bytes: Vec<u8>) -> Result<Workbook, Unreadable> {
    let mut options = XlsOptions::default();
    options.max_cells = XLS_CELLS_MAX;
    match Xls::new_with_options(Cursor::new(bytes), options) {
        Ok(book) => Ok(Workbook::Xls(Box::new(book))),
        Err(XlsError::CellLimitExceeded { .. }) => Err(Unreadable::new(
            "spans more than 4 million cells, including the empty ones",
            "delete stray cells far from the table, or save it as .xlsx",
        )),
        Err(error) => Err(damaged(error)),
    }
}

impl Workbook {
    pub fn open(input: impl Read) -> Result<Self, Unreadable> {
        let mut bytes = Vec::new();
        if input.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
            return Err(Unreadable::new(
                "exceeds the limit of 32 MiB for a workbook",
                SAVE_AS_CSV,
            ));
        }
        if bytes.starts_with(ZIP) {
            check_unpacked_size(&bytes)?;
        }
        // Parse on another thread, and watch the process's memory use meanwhile. For an .xls file,
        // the `calamine` crate copies a shared string or formula into every cell that uses it,
        // without any limit.
        //
        // We cannot stop that thread. But if we return an error, the process exits, which ends the
        // thread too.
        let limit_kib = resident_kib() + OPEN_KIB_MAX;
        let parser = thread::spawn(move || Self::parse(bytes));
        while !parser.is_finished() {
            if resident_kib() > limit_kib {
                let what = "needs more than the limit of 256 MiB of memory";
                return Err(Unreadable::new(what, SAVE_AS_CSV));
            }
            thread::sleep(MEASURE_EVERY);
        }
        parser.join().map_err(|_| damaged("the parser failed"))?
    }

    fn parse(bytes: Vec<u8>) -> Result<Self, Unreadable> {
        match Xlsx::new(Cursor::new(bytes.clone())) {
            // Accept the file as .xlsx only if it starts as a ZIP archive, because an .xls file may
            // contain an embedded ZIP archive for its theme.
            Ok(book) if bytes.starts_with(ZIP) => Ok(Self::Xlsx(Box::new(book))),
            Err(error) if bytes.starts_with(ZIP) || matches!(error, XlsxError::Password) => {
                Err(damaged(error))
            }
            _ => parse_xls(bytes),
        }
    }

    /// Returns the name of each worksheet, and whether it is visible.
    pub fn sheets(&self) -> Vec<(String, bool)> {
        let all = match self {
            Self::Xlsx(book) => book.sheets_metadata(),
            Self::Xls(book) => book.sheets_metadata(),
        };
        all.iter()
            .filter(|sheet| sheet.typ == SheetType::WorkSheet)
            .map(|sheet| (sheet.name.clone(), sheet.visible == SheetVisible::Visible))
            .collect()
    }

    /// Converts `sheet` to CSV. Empty rows are preserved, so that row numbers match the workbook.
    pub fn csv(&mut self, sheet: &str) -> Result<String, Unreadable> {
        let mut grid = Grid::default();
        let merged = match self {
            Self::Xlsx(book) => {
                let merged = book.merge_cells_by_sheet_name(sheet).map_err(damaged)?;
                // Read the cells one by one. Loading them as a rectangular range could take
                // gigabytes because of one stray cell far from the table.
                let mut cells = book.worksheet_cells_reader(sheet).map_err(damaged)?;
                while let Some(cell) = cells.next_cell_with_formula_metadata().map_err(damaged)? {
                    let text = match Data::from(cell.value) {
                        Data::Empty if cell.formula.is_some() => format!(
                            "{NO_RESULT}has a formula without a saved result; open the workbook in a spreadsheet program and save it"
                        ),
                        value => text(&value),
                    };
                    grid.set(cell.pos.0 as usize, cell.pos.1 as usize, text)?;
                }
                merged
            }
            Self::Xls(book) => {
                let range = book.worksheet_range(sheet).map_err(damaged)?;
                let (top, left) = range.start().unwrap_or_default();
                for (row, column, value) in range.used_cells() {
                    grid.set(top as usize + row, left as usize + column, text(value))?;
                }
                book.merge_cells_by_sheet_name(sheet).map_err(damaged)?
            }
        };
        for area in merged {
            grid.fill_down(area)?;
        }
        grid.csv()
    }
}

fn text(value: &Data) -> String {
    match value {
        Data::DateTime(length) if length.is_duration() || length.as_f64() < 1.0 => {
            format!("{}s", (length.as_f64() * 86_400.0).round())
        }
        Data::DateTime(time) => match time.to_ymd_hms_milli() {
            (year, month, day, 0, 0, 0, _) => format!("{year}-{month:02}-{day:02}"),
            (year, month, day, hour, minute, second, _) => {
                format!("{year}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02}")
            }
        },
        Data::Error(CellErrorType::NA) => "#N/A".to_owned(),
        Data::Error(error) => format!("{NO_RESULT}shows the error {error}; correct its formula"),
        other => other.to_string(),
    }
}

/// The non-empty cells of one sheet.
#[derive(Default)]
struct Grid {
    /// The text of each cell, keyed by row and column.
    cells: BTreeMap<(usize, usize), String>,
    bytes: usize,
}

impl Grid {
    fn set(&mut self, row: usize, column: usize, text: String) -> Result<(), Unreadable> {
        if !text.is_empty() {
            self.bytes += CELL_BYTES + text.len();
            self.cells.insert((row, column), text);
        }
        check_size(self.bytes)
    }

    /// Handles a merged cell that spans several rows. Copies its text into each non-empty row of
    /// the merged `area`, so that every row has the value. Only the area's first column is filled.
    fn fill_down(&mut self, area: Dimensions) -> Result<(), Unreadable> {
        let mut row = area.start.0 as usize;
        let column = area.start.1 as usize;
        let Some(text) = self.cells.get(&(row, column)).cloned() else {
            return Ok(());
        };
        while let Some((&(next, _), _)) = self.cells.range((row + 1, 0)..).next()
            && next <= area.end.0 as usize
        {
            row = next;
            self.set(row, column, text.clone())?;
        }
        Ok(())
    }

    fn csv(self) -> Result<String, Unreadable> {
        let first_column = self
            .cells
            .keys()
            .map(|(_, column)| *column)
            .min()
            .unwrap_or(0);
        let mut csv = String::new();
        let mut last_row = 0;
        let mut last_column = first_column;
        for ((row, column), text) in self.cells {
            if row > last_row {
                last_column = first_column;
            }
            check_size(csv.len() + (row - last_row) + (column - last_column))?;
            // End each row with a comma, so that no line is empty. The CSV reader would count empty
            // lines towards the size of the next row.
            csv += &",\n".repeat(row - last_row);
            csv += &",".repeat(column - last_column);
            csv.extend(["\"", &text.replace('"', "\"\""), "\""]);
            last_row = row;
            last_column = column;
        }
        Ok(csv)
    }
}
