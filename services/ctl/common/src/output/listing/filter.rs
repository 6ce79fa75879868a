//! Implements the `--filter` conditions and the sort order for the cells of a list.

use std::cmp::Ordering;
use std::mem::discriminant;
use std::net::IpAddr;

use berth_address::parse;

use crate::error::Error;
use crate::time::{self, Moment};

/// The filter operators. Two-character operators come first, so that `<=` is not parsed as `<`.
const OPERATORS: [&str; 10] = ["==", "!=", "<=", ">=", "=~", "!~", "=", "<", ">", "~"];
const SIGNS: [char; 5] = ['=', '!', '<', '>', '~'];

/// One `--filter` condition, such as `zone=a`.
#[derive(Clone, Debug)]
pub struct Filter {
    /// The name of the column or JSON field, as the user typed it.
    pub field: String,
    /// The comparison operator: one of "==", "!=", "<=", ">=", "=~", "!~", "=", "<", ">" and "~".
    pub operator: &'static str,
    /// The value to compare with, in lowercase.
    pub value: String,
}

/// A cell's value, parsed so that it sorts in natural order. For example, 10.0.0.9 comes before
/// 10.0.0.10, and web-9 before web-10. Letter case is ignored.
#[derive(Debug, PartialEq, PartialOrd)]
pub enum Key {
    Number(f64),
    Length(std::time::Duration),
    Time(Moment),
    Address(IpAddr),
    Text(String),
    Empty,
}

impl Key {
    pub fn parse(cell: &str) -> Self {
        let number = cell
            .parse::<f64>()
            .ok()
            .filter(|number| number.is_finite())
            .map(Self::Number);
        let length = || humantime::parse_duration(cell).ok().map(Self::Length);
        let time = || {
            let date = Some(cell).filter(|cell| cell.find('-') == Some(4))?;
            time::parse(date).ok().map(Self::Time)
        };
        let address = || Some(Self::Address(parse::ranges(cell).ok()?.first()?.first));
        match cell {
            "" => Self::Empty,
            _ => number
                .or_else(length)
                .or_else(time)
                .or_else(address)
                .unwrap_or_else(|| Self::Text(zero_pad_numbers(cell))),
        }
    }

    /// Compares two keys for sorting. Empty cells come last in both ascending and descending order.
    pub fn order(&self, other: &Self, descending: bool) -> Ordering {
        let order = self.partial_cmp(other).unwrap_or(Ordering::Equal);
        if descending && *self != Self::Empty && *other != Self::Empty {
            order.reverse()
        } else {
            order
        }
    }
}

fn zero_pad_numbers(text: &str) -> String {
    let letters: Vec<char> = text.to_lowercase().chars().collect();
    let runs =
        letters.chunk_by(|previous, next| previous.is_ascii_digit() == next.is_ascii_digit());
    runs.map(|run| {
        format!(
            "{:0>1$}",
            String::from_iter(run),
            if run[0].is_ascii_digit() { 20 } else { 0 }
        )
    })
    .collect()
}

impl Filter {
    /// Parses a `--filter` value into its conditions. They are separated by commas, as in kubectl's
    /// selectors.
    pub fn all(text: &str) -> Result<Vec<Self>, String> {
        let parse_condition = |text: &str| {
            let (field, rest) = text.split_at(text.find(SIGNS).filter(|at| *at > 0)?);
            let (operator, value) = OPERATORS
                .into_iter()
                .find_map(|operator| Some((operator, rest.strip_prefix(operator)?)))?;
            // A value that contains an operator or wildcard character must be quoted. The quotes
            // mark those characters as literal text.
            let quoted = value
                .trim()
                .strip_prefix(['"', '\''])
                .and_then(|rest| rest.strip_suffix(['"', '\'']));
            let plain = Some(value.trim())
                .filter(|value| !value.contains(SIGNS) && !value.contains(['*', '^', '$', '|']));
            Some(Self {
                field: field.trim().into(),
                operator,
                value: quoted.or(plain)?.to_lowercase(),
            })
        };
        let complain = |part| {
            format!(
                "{part:?} is not a valid condition; write zone=a, 'free<10' or name~web, separated by commas (wildcards and regular expressions are not supported)"
            )
        };
        text.split(',')
            .map(|part| parse_condition(part).ok_or_else(|| complain(part)))
            .collect()
    }

    /// Returns true if this filter applies to `column`, ignoring letter case and separators in the
    /// name.
    pub fn is_on(&self, column: &str) -> bool {
        super::sheet::is_same(&self.field, column)
    }

    /// Tests each of a column's `cells` against this condition. Returns one boolean per cell, which
    /// is true if the cell meets the condition.
    pub fn evaluate(&self, cells: &[&str]) -> Result<Vec<bool>, Error> {
        if self.operator.contains(['<', '>']) {
            return self.evaluate_ordering(cells);
        }
        let is_match = |cell: &&str| {
            if self.operator.contains('~') {
                cell.to_lowercase().contains(&self.value)
            } else {
                cell.to_lowercase()
                    .split(',')
                    .any(|part| self.equals(part.trim()))
            }
        };
        Ok(cells
            .iter()
            .map(is_match)
            .map(|found| found != self.operator.starts_with('!'))
            .collect())
    }

    /// Returns true if `cell` equals the filter's value. The comparison is lenient. For example,
    /// the value "web-0" matches the cell "shop/web-0", and an address matches a range that
    /// contains it.
    fn equals(&self, cell: &str) -> bool {
        let value = self.value.as_str();
        if let (Ok([cell_range]), Ok([value_range])) = (
            parse::ranges(cell).as_deref(),
            parse::ranges(value).as_deref(),
        ) {
            return cell_range.overlaps(value_range);
        }
        cell == value
            || cell
                .strip_suffix(value)
                .is_some_and(|head| head.ends_with('/'))
            || cell.strip_suffix(".0") == Some(value)
            || matches!(
                (cell, value),
                ("yes", "true") | ("true", "yes") | ("no", "false") | ("false", "no")
            )
            // Tables show the release policy `never` as `keep`.
            || (cell, value) == ("never", "keep")
    }

    fn evaluate_ordering(&self, cells: &[&str]) -> Result<Vec<bool>, Error> {
        let keys: Vec<Key> = cells.iter().map(|cell| Key::parse(cell)).collect();
        let wanted = match Key::parse(&self.value) {
            Key::Text(_) if let Ok(time) = time::parse(&self.value) => Key::Time(time),
            key => key,
        };
        let is_alike = |key: &Key| *key != Key::Empty && discriminant(key) == discriminant(&wanted);
        if !keys.iter().any(is_alike)
            && let Some(sample) = cells.iter().find(|cell| !cell.is_empty())
        {
            return Err(Error::with_remedy(
                format!(
                    "--filter: the field {} cannot be compared with {:?}, which is a different kind of value",
                    self.field, self.value
                ),
                format!("write a value like {sample}"),
            ));
        }
        let sign = |key: &Key| match key.order(&wanted, false) {
            Ordering::Less => '<',
            Ordering::Equal => '=',
            Ordering::Greater => '>',
        };
        Ok(keys
            .iter()
            .map(|key| is_alike(key) && self.operator.contains(sign(key)))
            .collect())
    }
}

#[cfg(test)]
mod tests {
    proptest::proptest! {
        #![proptest_config(berth_testkit_fuzz::seeded())]

        /// Promise: any `--filter` is refused, or judges each cell.
        #[test]
        fn fuzz_filters(text in "[a-zé ]{0,3}[=!<>~]{1,2}([0-9a-fhms:./,'\" -]{0,24}|\\PC{0,8})", cell in "[0-9hms:./-]{0,24}") {
            let cells = [&cell, "", "7", "10.0.3.7", "5s", "2031-03-31 14:02"];
            for filter in super::Filter::all(&text).unwrap_or_default() {
                assert!(filter.evaluate(&cells).ok().is_none_or(|all| all.len() == cells.len()));
            }
        }
    }
}
