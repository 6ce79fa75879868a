//! Finds the end of a log line, or of a table row that may span several lines.

use super::BYTE_ORDER_MARK;
use crate::fields;
use crate::table::Table;

/// The maximum number of lines in a CSV row. A quote that stays open for longer is assumed to be a
/// stray character.
const ROW_LINES_MAX: usize = 200;

/// Returns the length of the first line in `bytes`, including its line ending (LF, CRLF or a lone
/// CR). Returns `None` if the line is incomplete, unless `cannot_wait` is true.
pub(super) fn line_length(bytes: &[u8], cannot_wait: bool) -> Option<usize> {
    let complete = bytes
        .iter()
        .position(|byte| matches!(byte, b'\n' | b'\r'))
        .and_then(|end| {
            let end = end + bytes[end..].iter().position(|byte| *byte != b'\r')?;
            Some(end + usize::from(bytes[end] == b'\n'))
        });
    complete.or((cannot_wait && !bytes.is_empty()).then_some(bytes.len()))
}

/// Returns the length of the first table row in `bytes`. A row spans several lines if a quoted cell
/// contains newlines.
///
/// If an opening quote is never closed properly, we take only the first line as the row, so that
/// the following rows are still parsed.
pub(super) fn row_length(table: &Table, bytes: &[u8], cannot_wait: bool) -> Option<usize> {
    let first = line_length(bytes, cannot_wait)?;
    if !table.dialect.is_csv || !bytes[..first].contains(&b'"') {
        return Some(first);
    }
    let is_row = |line: &[u8]| {
        table.fits(line)
            && table.dialect.cells(line).len() == table.names.len()
            && line
                .iter()
                .filter(|byte| **byte == b'"')
                .count()
                .is_multiple_of(2)
    };
    let mut length = first;
    for _ in 0..ROW_LINES_MAX {
        if let Some(cells) = fields::cells(content(&bytes[..length]), table.dialect.delimiter) {
            return Some(if cells.len() == table.names.len() {
                length
            } else {
                first
            });
        }
        match line_length(&bytes[length..], cannot_wait) {
            Some(more) if is_row(content(&bytes[length..length + more])) => break,
            Some(more) => length += more,
            None => return cannot_wait.then_some(first),
        }
    }
    Some(first)
}

pub(super) fn without_line_end(mut line: &[u8]) -> &[u8] {
    while let [rest @ .., b'\n' | b'\r'] = line {
        line = rest;
    }
    line
}

pub fn content(line: &[u8]) -> &[u8] {
    without_line_end(line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(line))
}
