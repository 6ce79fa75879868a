//! Formats tables without borders, so that they are easy to read and can be processed with `awk`.

use std::borrow::Cow;

use berth_conventions::output::escape;
use comfy_table::Table;
use comfy_table::presets::NOTHING;

/// Formats a table with a header and left-aligned columns that are two spaces apart.
pub fn columns(header: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    render(Some(header), &mut rows.into_iter())
}

/// Formats a table without a header.
pub fn lines(rows: impl IntoIterator<Item = Vec<String>>) -> String {
    render(None, &mut rows.into_iter())
}

/// Formats `name: value` lines with aligned values. Entries with an empty value are omitted.
pub fn fields(rows: &[(&str, String)]) -> String {
    let shown = rows.iter().filter(|(_, value)| !value.is_empty());
    lines(shown.map(|(name, value)| vec![format!("{name}:"), value.clone()]))
}

/// Formats a table. This function is deliberately not generic, so that it is not compiled again for
/// each of about fifty callers.
fn render(header: Option<&[&str]>, rows: &mut dyn Iterator<Item = Vec<String>>) -> String {
    let mut table = Table::new();
    table.load_style(NOTHING);
    let header = header.map(|names| names.iter().map(ToString::to_string).collect());
    for row in header.into_iter().chain(rows) {
        table.add_row(row.into_iter().map(printable));
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table.trim_fmt()
}

/// Escapes a cell before it is measured, so that it stays on its line and in its column. An empty
/// cell becomes `-`, so that every row has the same number of columns when split at whitespace.
fn printable(cell: String) -> String {
    match escape::line(&cell) {
        Cow::Borrowed("") => "-".to_owned(),
        Cow::Borrowed(_) => cell,
        Cow::Owned(escaped) => escaped,
    }
}

#[cfg(test)]
mod tests {
    use super::{columns, fields};

    /// Promise: columns line up, and an empty cell stays a cell.
    #[test]
    fn columns_line_up() {
        let rows = vec![
            vec!["a".to_owned(), String::new()],
            vec!["long".to_owned(), "x".to_owned()],
        ];
        assert_eq!(
            columns(&["NAME", "ZONE"], rows),
            "NAME  ZONE\na     -\nlong  x"
        );
    }

    /// Promise: a value that is not there takes no line.
    #[test]
    fn empty_values_are_left_out() {
        let rows = [
            ("name", "a".to_owned()),
            ("zone", String::new()),
            ("holder", "b".to_owned()),
        ];
        assert_eq!(fields(&rows), "name:    a\nholder:  b");
    }
}
