//! Recognises a table by its first rows: CSV and its relatives, AWS's flow logs, Zeek's and W3C's logs.

use super::event_time::{Role, role};
use super::fields::{self, Field};
use super::{addresses, times};

const DELIMITERS: [u8; 4] = *b"|;,\t";

#[derive(Debug, Clone, Copy)]
pub struct Dialect {
    pub delimiter: u8,
    /// Otherwise nothing is quoted, and `-` is an empty cell.
    pub is_csv: bool,
}

impl Dialect {
    /// With the delimiter that gives the most cells.
    pub fn of_csv(row: &[u8]) -> Self {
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

    /// A quote that never closes is an ordinary character.
    pub fn cells(self, row: &[u8]) -> Vec<&[u8]> {
        let plain = || row.split(|byte| *byte == self.delimiter).collect();
        fields::cells(row, self.delimiter).unwrap_or_else(plain)
    }
}

#[derive(Debug)]
pub struct Table {
    pub dialect: Dialect,
    /// One for each column; empty ones if there is no header.
    pub names: Vec<Vec<u8>>,
    /// It comes again where files were concatenated.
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

    /// Takes any row for the first one of a table.
    pub fn csv(row: &[u8]) -> Self {
        let dialect = Dialect::of_csv(row);
        if !has_data(row) {
            return Self::with_header(row, dialect);
        }
        Self {
            dialect,
            names: vec![Vec::new(); dialect.cells(row).len()],
            header: None,
        }
    }

    /// From a `#fields` line.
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

    /// From a header with spaces between its names, which are a flow log's or those that the user wants.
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

    /// A title, which spreadsheets pad with empty cells, is no header.
    pub fn has_names(&self) -> bool {
        self.names.iter().filter(|name| !name.is_empty()).count() > 1
    }

    pub fn names_a_time(&self) -> bool {
        self.names.iter().any(|name| role(name).is_some())
    }

    /// Whether the row is one of this table, and not prose or syslog with commas in it. It may lack its last cells.
    pub fn fits(&self, row: &[u8]) -> bool {
        let cells = self.dialect.cells(row);
        let is_word = |cell: &[u8]| !cell.contains(&b' ') && !cell.contains(&b'=');
        let has_address = cells
            .iter()
            .any(|cell| is_word(cell) && addresses::has_any(cell));
        let has_time = cells.iter().any(|cell| times::is_whole(cell));
        let begins_as_syslog = times::find(cells[0]).is_some() && !times::is_whole(cells[0]);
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

    /// Refuses a column that is not there.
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
                "its columns are {}",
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
