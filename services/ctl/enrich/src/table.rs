//! Examines the first rows of a log to detect whether the log is a table. Supports CSV and similar
//! formats, AWS flow logs, Zeek logs and W3C logs.

use super::event_time::{Role, role};
use super::fields::{self, Field};
use super::times;
use berthctl_common::addresses;

const DELIMITERS: [u8; 4] = *b"|;,\t";

#[derive(Debug, Clone, Copy)]
pub struct Dialect {
    pub delimiter: u8,
    /// True for CSV-style tables. In the other formats, cells are not quoted and an empty cell is
    /// written as `-`.
    pub is_csv: bool,
}

impl Dialect {
    /// Detects the CSV dialect of `row`, by choosing the delimiter that splits it into the most
    /// cells.
    pub fn detect_csv(row: &[u8]) -> Self {
        let count = |delimiter: &u8| fields::cells(row, *delimiter).map_or(0, |cells| cells.len());
        let best = DELIMITERS
            .into_iter()
            .filter(|delimiter| count(delimiter) > 1)
            .max_by_key(count);
        Self {
            delimiter: best.unwrap_or(b','),
            is_csv: true,
        }
    }

    /// Splits `row` into cells. If a quote is never closed, quotes are treated as ordinary
    /// characters.
    pub fn cells(self, row: &[u8]) -> Vec<&[u8]> {
        let plain = || row.split(|byte| *byte == self.delimiter).collect();
        fields::cells(row, self.delimiter).unwrap_or_else(plain)
    }
}

#[derive(Debug)]
pub struct Table {
    pub dialect: Dialect,
    /// The name of each column. The names are empty if the table has no header.
    pub names: Vec<Vec<u8>>,
    /// The header line, if there is one. It is kept so that repeated headers in concatenated files
    /// can be recognized.
    pub header: Option<Vec<u8>>,
}

impl Table {
    fn with_header(header: &[u8], dialect: Dialect) -> Self {
        let names = dialect
            .cells(header)
            .into_iter()
            .map(<[u8]>::to_vec)
            .collect();
        Self {
            dialect,
            names,
            header: Some(header.to_vec()),
        }
    }

    /// Creates a CSV table from its first row. The row is used as the header unless it contains an
    /// address or a time.
    pub fn csv(row: &[u8]) -> Self {
        let dialect = Dialect::detect_csv(row);
        if !has_data(row) {
            return Self::with_header(row, dialect);
        }
        Self {
            dialect,
            names: vec![Vec::new(); dialect.cells(row).len()],
            header: None,
        }
    }

    /// Creates a table from the `#fields` line of a Zeek or W3C log. Returns `None` for any other
    /// line.
    pub fn declared(line: &[u8]) -> Option<Self> {
        let rest = line
            .strip_prefix(b"#fields")
            .or_else(|| line.strip_prefix(b"#Fields:"))?;
        let (&delimiter, header) = rest
            .split_first()
            .filter(|(first, _)| b" \t".contains(first))?;
        Some(Self::with_header(
            header,
            Dialect {
                delimiter,
                is_csv: false,
            },
        ))
    }

    /// Creates a table from a space-separated header line. Returns `None` unless the header
    /// contains a flow log's address column or one of the `wanted` fields.
    pub fn spaced(line: &[u8], wanted: &[String]) -> Option<Self> {
        let table = Self::with_header(
            line,
            Dialect {
                delimiter: b' ',
                is_csv: false,
            },
        );
        let is_known = |name: &Vec<u8>| {
            role(name) == Some(Role::FlowAddress)
                || wanted
                    .iter()
                    .any(|wanted| name.eq_ignore_ascii_case(wanted.as_bytes()))
        };
        let is_header = table.names.iter().any(is_known)
            && !line.iter().any(|byte| DELIMITERS.contains(byte))
            && !has_data(line);
        is_header.then_some(table)
    }

    /// Returns true if more than one column has a name. This distinguishes a header from a title
    /// row, which spreadsheets pad with empty cells.
    pub fn has_names(&self) -> bool {
        self.names.iter().filter(|name| !name.is_empty()).count() > 1
    }

    pub fn names_a_time(&self) -> bool {
        self.names.iter().any(|name| role(name).is_some())
    }

    /// Returns true if `row` looks like a data row of this table, rather than prose or a syslog
    /// line that contains commas. The row may lack its last few cells.
    pub fn fits(&self, row: &[u8]) -> bool {
        let cells = self.dialect.cells(row);
        let is_word = |cell: &[u8]| !cell.contains(&b' ') && !cell.contains(&b'=');
        let has_address = cells
            .iter()
            .any(|cell| is_word(cell) && addresses::has_any(cell));
        let has_time = cells.iter().any(|cell| times::is_whole(cell));
        let begins_as_syslog = times::find(cells[0]).is_some()
            && !times::is_whole(cells[0])
            && times::whole_clock(cells[0]).is_none();
        let is_data = if self.header.is_some() {
            has_address || has_time
        } else {
            has_address && has_time
        };
        cells.len() <= self.names.len()
            && 2 * cells.len() > self.names.len()
            && is_data
            && !begins_as_syslog
    }

    pub fn fields<'a>(&'a self, row: &'a [u8]) -> Vec<Field<'a>> {
        let names = self
            .names
            .iter()
            .map(Vec::as_slice)
            .chain(std::iter::repeat(&[][..]));
        self.dialect
            .cells(row)
            .into_iter()
            .zip(names)
            .map(|(value, name)| Field::new(name, value))
            .collect()
    }

    /// Returns an error message if the table has no column `wanted`.
    pub fn check(&self, wanted: &str) -> Result<(), String> {
        let columns: Vec<Field> = self
            .names
            .iter()
            .map(|name| Field::new(name, &[]))
            .collect();
        if fields::select(&columns, wanted).is_some() {
            return Ok(());
        }
        let has = match self.header {
            Some(_) => format!(
                "its columns are {:.2000}",
                String::from_utf8_lossy(&self.names.join(&b", "[..]))
            ),
            None => format!("it has {} columns and no header", columns.len()),
        };
        Err(format!("the log has no column {wanted:?}: {has}"))
    }
}

fn has_data(line: &[u8]) -> bool {
    addresses::has_any(line) || times::find(line).is_some()
}
