//! Gives access to the cells of an imported row by field, and tracks which cells have been used.

use super::super::columns::{Column, Heading};
use super::super::titles::Titles;
use super::super::values::{is_blank, is_failed_lookup, is_formula_error};
use super::super::workbook::NO_RESULT;
use super::Source;
use super::implied::{is_length, plain_mask, prefix_length};
use super::subnet::valid_name;

/// The non-empty cells of one row. Reading a cell removes it from `left`, so the cells that remain
/// at the end are those that were not imported.
pub(super) struct Cells<'a> {
    pub source: Source,
    pub titles: &'a Titles,
    pub left: Vec<(&'a Heading, &'a str)>,
    /// A prefix length that was found outside the mask column, for example under the header "CIDR".
    pub length: Option<&'a str>,
}

impl<'a> Cells<'a> {
    pub fn new(
        header: &'a [Heading],
        row: &'a [String],
        source: Source,
        titles: &'a Titles,
    ) -> Result<Self, String> {
        let mut cells = Self {
            source,
            titles,
            left: Vec::new(),
            length: None,
        };
        for (heading, cell) in header.iter().zip(row) {
            check_formula(heading, cell)?;
            if is_blank(cell) {
                continue;
            }
            if cells.length.is_none() && is_length(heading, cell) {
                cells.length = Some(cell);
            } else {
                cells.left.push((heading, cell));
            }
        }
        if let (Some(length), Some(mask)) = (cells.length, cells.peek(Column::Mask))
            && prefix_length(length) != prefix_length(mask)
        {
            return Err(format!(
                "the prefix length {length} does not match the mask {mask}; correct one of them"
            ));
        }
        Ok(cells)
    }

    /// Returns the row's prefix length or netmask without marking it as used. Returns an empty
    /// string if there is none.
    pub fn mask(&self) -> &'a str {
        let mask = self.peek(Column::Mask).or(self.length);
        plain_mask(mask.unwrap_or_default())
    }

    pub fn has(&self, column: Column) -> bool {
        self.left
            .iter()
            .any(|(heading, _)| heading.column == column)
    }

    /// Returns the first value of `column` without marking it as used.
    pub fn peek(&self, column: Column) -> Option<&'a str> {
        let found = self
            .left
            .iter()
            .find(|(heading, _)| heading.column == column);
        found.map(|(_, cell)| *cell)
    }

    pub fn all(&mut self, column: Column) -> Vec<&'a str> {
        let taken = self
            .left
            .extract_if(.., |(heading, _)| heading.column == column);
        taken.map(|(_, cell)| cell).collect()
    }

    pub fn first(&mut self, column: Column) -> Option<&'a str> {
        let place = self
            .left
            .iter()
            .position(|(heading, _)| heading.column == column)?;
        Some(self.left.remove(place).1)
    }

    /// Takes the value of `column`, or returns an empty string if there is none. Fails if several
    /// columns give different values for it.
    pub fn one(&mut self, column: Column) -> Result<&'a str, String> {
        let mut all = self.all(column);
        all.dedup();
        match all[..] {
            [] => Ok(""),
            [single] => Ok(single),
            [single, other, ..] => Err(format!(
                "the row has two different values for one field, \"{single:.64}\" and \"{other:.64}\", in two columns; move one to its own row, or leave a column out with --column 'HEADER=ignore'"
            )),
        }
    }

    /// Takes the vSwitch name from an address row. In such a row, the "subnet" column holds either
    /// a vSwitch name or a CIDR. A CIDR is ignored, because the address already determines the
    /// vSwitch.
    pub fn vswitch(&mut self) -> Result<String, String> {
        let subnets = self.all(Column::Cidr).into_iter();
        let names = [self.one(Column::VSwitch)?]
            .into_iter()
            .chain(subnets.filter(|text| !text.contains(['.', ':'])));
        Ok(names
            .into_iter()
            .find(|name| !name.is_empty())
            .map(valid_name)
            .unwrap_or_default())
    }
}

/// Fails if `cell` is in an imported column, and its formula has no result.
fn check_formula(heading: &Heading, cell: &str) -> Result<(), String> {
    use Column::{Derived, Exclusions, Gateway, Last, Size, Status, Unknown};
    if matches!(heading.column, Unknown | Derived) {
        return Ok(());
    }
    // A failed lookup counts as an empty cell, unless the missing value could give pods addresses.
    let is_essential = matches!(heading.column, Status | Last | Size | Exclusions | Gateway);
    if is_formula_error(cell) || is_essential && is_failed_lookup(cell) {
        return Err(format!(
            "the column {:.64} shows the error {cell:.64}; correct its formula",
            heading.text
        ));
    }
    match cell.strip_prefix(NO_RESULT) {
        Some(cause) => Err(format!("the column {:.64} {cause}", heading.text)),
        None => Ok(()),
    }
}
