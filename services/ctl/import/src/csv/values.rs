//! Recognizes the cells and rows that hold no data: blanks, comments and the errors of formulas.

/// How spreadsheets show a failed lookup, in English, German and French.
const FAILED_LOOKUPS: [&str; 3] = ["#N/A", "#NV", "#N/D"];

/// Returns true if `cell` is empty or contains a common way of writing "no value", such as "-" or
/// "n/a".
pub(super) fn is_blank(cell: &str) -> bool {
    let mut blanks = ["", "-", "–", "—", "n/a", "null", "[]", "<empty>"].iter();
    blanks.any(|blank| cell.eq_ignore_ascii_case(blank)) || is_failed_lookup(cell)
}

pub(super) fn is_failed_lookup(cell: &str) -> bool {
    FAILED_LOOKUPS
        .iter()
        .any(|error| cell.eq_ignore_ascii_case(error))
}

/// Returns true if `cell` shows another error of a formula, such as `#REF!` or `#NAME?`.
pub(super) fn is_formula_error(cell: &str) -> bool {
    cell.starts_with('#')
        && cell.ends_with(['!', '?'])
        && !cell.contains(|letter: char| letter.is_lowercase() || letter == ' ')
}

/// Returns true if the row is a comment. A comment starts with `#`, but so do a formula's error and
/// a row number such as `#12`.
pub(super) fn is_comment(cells: &[String]) -> bool {
    let Some(rest) = cells[0].strip_prefix('#') else {
        return false;
    };
    let has_more = cells[1..].iter().any(|cell| !cell.is_empty());
    let is_row_number = has_more && rest.parse::<u32>().is_ok();
    !(is_row_number || is_formula_error(&cells[0]) || is_failed_lookup(&cells[0]))
}
