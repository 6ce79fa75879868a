//! Accepts integers that other programs have written as floats in the TOML file, so that `30000.0`
//! is read as 30000.

use std::ops::Range;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// Rewrites floats such as `30000.0` in a TOML text as integers. Floats with a fractional part are
/// left alone. Each integer is padded to the float's width, so that errors still name the right
/// line and column.
pub(super) fn whole_numbers(mut text: String) -> String {
    let mut found = Vec::new();
    // Leave invalid TOML unchanged. The caller's parser reports the error.
    if let Ok(table) = DeTable::parse(&text) {
        in_table(table.get_ref(), &mut found);
    }
    for (place, whole) in found {
        text.replace_range(place, &whole);
    }
    text
}

fn in_table(table: &DeTable<'_>, found: &mut Vec<(Range<usize>, String)>) {
    table.values().for_each(|value| in_value(value, found));
}

fn in_value(value: &Spanned<DeValue<'_>>, found: &mut Vec<(Range<usize>, String)>) {
    match value.get_ref() {
        DeValue::Table(table) => in_table(table, found),
        DeValue::Array(items) => items.iter().for_each(|item| in_value(item, found)),
        DeValue::Float(float) => {
            let parts = float.as_str().split_once('.');
            let is_zero = |rest: &str| rest.bytes().all(|digit| digit == b'0');
            if let Some((whole, _)) = parts.filter(|(_, rest)| is_zero(rest)) {
                // Pad to the width of the original text. It may be longer than the parsed number,
                // from which any `_` separators have been removed.
                let width = value.span().len();
                found.push((value.span(), format!("{whole:width$}")));
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::whole_numbers;

    /// Promise: a whole number with a fraction of zeros is that number, and nothing else moves or changes.
    #[test]
    fn whole_numbers_are_whole() {
        let text = "a = 30000.0 # ms\nb = 1_000.00\nc = 1.5\nd = \"2.0\"\n[[e]]\nid = 1.0\n";
        let whole = "a = 30000   # ms\nb = 1000    \nc = 1.5\nd = \"2.0\"\n[[e]]\nid = 1  \n";
        assert_eq!(whole_numbers(text.to_owned()), whole);
        assert_eq!(whole_numbers("a = ".to_owned()), "a = ");
    }
}
