//! Represents a list as a grid of cells for filtering, sorting and printing. The grid starts with
//! the columns of the list's default table. It then has one column for each further field in the
//! list's JSON.

use std::collections::{BTreeMap, BTreeSet};

use berth_conventions::output::escape;
use serde_json::Value;

use super::filter::{Filter, Key};
use crate::error::Error;
use crate::output::Format;
use crate::output::table;

/// The JSON fields that were added to a list in a later release, oldest first. Their columns come
/// after all others, so that scripts that read CSV columns by position keep working.
const ADDED_FIELDS: [&str; 8] = [
    "last_holding",
    "outside.routers",
    "endpoint.macs",
    "other_network",
    "beside",
    "egress.spec.except",
    "egress.draining_blocks",
    "withheld_reason",
];

/// The table rows of a list, together with the key under which the list's JSON stores the same
/// items.
#[derive(Debug, Default)]
pub struct Rows {
    /// The JSON key under which the list's items are stored. Empty if the whole document is the
    /// only item.
    pub key: &'static str,
    /// The names of the table's columns.
    pub header: &'static [&'static str],
    /// The table rows of each item. One item may take several rows.
    pub items: Vec<Vec<Vec<String>>>,
}

pub(super) struct Sheet {
    json: Value,
    key: &'static str,
    /// The number of columns that the default table shows.
    pub columns: usize,
    /// The names of the table's columns, followed by those of the remaining JSON fields.
    names: Vec<String>,
    /// The cells of each row, together with the index of the item that the row belongs to.
    lines: Vec<(usize, Vec<String>)>,
}

impl Sheet {
    pub fn new(rows: Rows, json: Value) -> Self {
        let items = json[rows.key]
            .as_array()
            .map_or(std::slice::from_ref(&json), Vec::as_slice);
        let fields: Vec<BTreeMap<_, _>> = items
            .iter()
            .map(|item| {
                flatten("", item, rows.header.is_empty())
                    .into_iter()
                    .collect()
            })
            .collect();
        let mut others: BTreeSet<&String> = fields.iter().flat_map(BTreeMap::keys).collect();
        others.retain(|field| !rows.header.iter().any(|column| is_same(column, field)));
        let mut others = Vec::from_iter(others);
        others.sort_by_key(|field| {
            ADDED_FIELDS
                .iter()
                .position(|added| field.starts_with(*added))
        });
        let mut tables = rows.items.into_iter();
        let mut lines = Vec::new();
        for (item, fields) in fields.iter().enumerate() {
            for mut cells in tables.next().unwrap_or_else(|| vec![Vec::new()]) {
                cells.extend(
                    others
                        .iter()
                        .map(|name| fields.get(*name).cloned().unwrap_or_default()),
                );
                lines.push((item, cells));
            }
        }
        let names = rows
            .header
            .iter()
            .map(ToString::to_string)
            .chain(others.into_iter().cloned())
            .collect();
        Self {
            json,
            key: rows.key,
            columns: rows.header.len(),
            names,
            lines,
        }
    }

    /// Returns the index of the column named `field`, or an error if there is no such column.
    ///
    /// In two cases a missing column is not the user's mistake, and the result is `None`: the list
    /// is empty, or `field` names a tag that no item has.
    fn column(&self, field: &str) -> Result<Option<usize>, Error> {
        let exact = self.names.iter().position(|name| name == field);
        let found = exact.or_else(|| self.names.iter().position(|name| is_same(name, field)));
        if found.is_none() && !self.lines.is_empty() && !field.to_lowercase().contains("tags.") {
            let known = self.names.join(", ").to_lowercase();
            return Err(Error::with_remedy(
                format!("this list has no field {field:?}"),
                format!("use one of: {known}"),
            ));
        }
        Ok(found)
    }

    pub fn retain(&mut self, filter: &Filter) -> Result<(), Error> {
        let column = self.column(&filter.field)?;
        let cells: Vec<&str> = self
            .lines
            .iter()
            .map(|(_, cells)| column.map_or("", |at| &cells[at]))
            .collect();
        let mut verdicts = filter.evaluate(&cells)?.into_iter();
        self.lines.retain(|_| verdicts.next() == Some(true));
        Ok(())
    }

    pub fn sort(&mut self, field: &str) -> Result<(), Error> {
        if let Some(at) = self.column(field.trim_start_matches('-'))? {
            let mut keyed: Vec<_> = self
                .lines
                .drain(..)
                .map(|line| (Key::parse(&line.1[at]), line))
                .collect();
            keyed.sort_by(|left, right| left.0.order(&right.0, field.starts_with('-')));
            self.lines = keyed.into_iter().map(|(_, line)| line).collect();
        }
        Ok(())
    }

    /// Keeps only the columns `names`, in the given order.
    pub fn select(&mut self, names: &[&str]) {
        let place = |name: &&str| self.names.iter().position(|column| is_same(column, name));
        let places = Vec::from_iter(names.iter().map(place));
        for (_, cells) in &mut self.lines {
            let cell = |place: &Option<usize>| place.map_or(String::new(), |at| cells[at].clone());
            *cells = places.iter().map(cell).collect();
        }
        self.names = names.iter().map(ToString::to_string).collect();
        self.columns = names.len();
    }

    pub fn rows_mut(&mut self) -> impl Iterator<Item = &mut [String]> {
        self.lines.iter_mut().map(|(_, cells)| cells.as_mut_slice())
    }

    pub fn truncate(&mut self, items: usize) {
        let kept: BTreeSet<usize> = self
            .first_rows()
            .take(items)
            .map(|(item, _)| *item)
            .collect();
        self.lines.retain(|(item, _)| kept.contains(item));
    }

    /// Returns the indexes of the items that remain after filtering.
    pub fn items(&self) -> impl Iterator<Item = usize> {
        self.first_rows().map(|(item, _)| *item)
    }

    /// Returns the first row of each item.
    fn first_rows(&self) -> impl Iterator<Item = &(usize, Vec<String>)> {
        let mut seen = BTreeSet::new();
        self.lines
            .iter()
            .filter(move |(item, _)| seen.insert(*item))
    }

    pub fn into_json(mut self) -> Value {
        let kept: Vec<usize> = self.first_rows().map(|(item, _)| *item).collect();
        if let Some(items) = self.json.get_mut(self.key) {
            *items = kept.into_iter().map(|item| items[item].take()).collect();
        }
        self.json
    }

    pub fn text(self, format: Format, with_header: bool) -> String {
        if format == Format::Name {
            let mut seen = BTreeSet::new();
            let names: Vec<_> = self
                .lines
                .iter()
                .filter_map(|(_, cells)| Some(cells.first()?.as_str()))
                .filter(|name| seen.insert(*name))
                .map(escape::line)
                .collect();
            return names.join("\n");
        }
        let width = if format == Format::Table {
            self.columns
        } else {
            self.names.len()
        };
        let header = with_header.then(|| {
            self.names
                .iter()
                .map(|name| name.to_uppercase())
                .collect::<Vec<_>>()
        });
        let lines = header
            .into_iter()
            .chain(self.lines.into_iter().map(|(_, cells)| cells));
        match format {
            Format::Csv => lines
                .map(|cells| {
                    cells
                        .iter()
                        .map(|cell| csv(cell))
                        .collect::<Vec<_>>()
                        .join(",")
                        + "\n"
                })
                .collect(),
            _ => table::lines(lines.map(|cells| cells[..width].to_vec())),
        }
    }
}

/// Returns true if two column names are equal, ignoring letter case and separators. For example,
/// "BOUND AT" matches `bound_at`, `bound-at` and kubectl's `.boundAt`.
pub(super) fn is_same(left: &str, right: &str) -> bool {
    let letters = |name: &str| {
        name.replace([' ', '_', '-', '.', '{', '}'], "")
            .to_lowercase()
    };
    letters(left) == letters(right)
}

/// Flattens a JSON value into `(name, cell)` pairs. A nested field gets a dotted name, such as
/// "pod.namespace".
///
/// Arrays of objects are normally omitted, because the list's table already summarizes them. Set
/// `is_whole` to include them.
fn flatten(name: &str, value: &Value, is_whole: bool) -> Vec<(String, String)> {
    let text = |value: &Value| {
        value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned)
    };
    let cell = match value {
        Value::Object(fields) => {
            let dot = if name.is_empty() { "" } else { "." };
            return fields
                .iter()
                .flat_map(|(field, value)| flatten(&format!("{name}{dot}{field}"), value, is_whole))
                .collect();
        }
        Value::Array(all) if all.is_empty() || !is_whole && all.iter().any(Value::is_object) => {
            return Vec::new();
        }
        Value::Array(all) => all.iter().map(text).collect::<Vec<_>>().join(","),
        Value::Null => String::new(),
        scalar => text(scalar),
    };
    vec![(name.to_lowercase(), cell)]
}

/// Escapes a cell for CSV (RFC 4180). Text that looks like a formula gets a leading apostrophe, so
/// that a spreadsheet does not execute it. Some spreadsheets also split cells at semicolons, so the
/// text after each semicolon is protected in the same way.
fn csv(cell: &str) -> String {
    let harmless = |part: &str| {
        let is_formula = part
            .trim_start_matches([' ', '\t', '\r', '"'])
            .starts_with(['=', '+', '-', '@']);
        let is_number = part.parse().is_ok_and(f64::is_finite);
        format!("{}{part}", if is_formula && !is_number { "'" } else { "" })
    };
    let text: String = cell.split_inclusive(';').map(harmless).collect();
    if text.contains([',', ';', '"', '\n', '\r']) {
        format!("\"{}\"", text.replace('"', "\"\""))
    } else {
        text
    }
}
