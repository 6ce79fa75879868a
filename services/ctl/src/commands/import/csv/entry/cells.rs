//! A row's cells by their columns.

use super::super::columns::{Column, Heading};
use super::super::titles::Titles;
use super::super::workbook::NO_RESULT;
use super::Source;
use super::implied::{is_length, plain_mask, prefix_length};
use super::subnet::valid_name;

/// Reading a cell takes it, so what is left in the end was not imported.
pub(super) struct Cells<'a> {
    pub source: Source,
    pub titles: &'a Titles,
    pub left: Vec<(&'a Heading, &'a str)>,
    /// A prefix length that stands in another column than the mask's.
    pub length: Option<&'a str>,
}

/// What people and programs write for "nothing".
fn is_blank(cell: &str) -> bool {
    ["", "-", "–", "—", "n/a", "#n/a", "null", "[]", "<empty>"]
        .iter()
        .any(|blank| cell.eq_ignore_ascii_case(blank))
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
        for (heading, cell) in header.iter().zip(row).filter(|(_, cell)| !is_blank(cell)) {
            if let Some(cause) = cell.strip_prefix(NO_RESULT)
                && !matches!(heading.column, Column::Unknown | Column::Derived)
            {
                return Err(format!("the column {:.64} {cause}", heading.text));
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

    /// A prefix length or a netmask, which is not taken; empty if there is none.
    pub fn mask(&self) -> &'a str {
        let mask = self.peek(Column::Mask).or(self.length);
        plain_mask(mask.unwrap_or_default())
    }

    pub fn has(&self, column: Column) -> bool {
        self.left
            .iter()
            .any(|(heading, _)| heading.column == column)
    }

    /// The first value, which is not taken.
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

    /// Empty if there is none.
    pub fn one(&mut self, column: Column) -> Result<&'a str, String> {
        let mut all = self.all(column);
        all.dedup();
        match all[..] {
            [] => Ok(""),
            [one] => Ok(one),
            [one, other, ..] => Err(format!(
                "the row has two different values for one field, {one:?} and {other:?}, in two columns; move one to its own row, or leave a column out with --column 'HEADER=ignore'"
            )),
        }
    }

    /// Beside an address, the column "subnet" is its vSwitch's name, or a CIDR, which the address implies.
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
