//! Defines the output formats, and the `Document` trait that the result of every command
//! implements.

pub mod listing;
pub mod pager;
pub mod pieces;
pub mod progress;
mod quoting;
pub mod table;
pub mod view;

use berth_conventions::output::{self, escape};
use clap::ValueEnum;
use serde::Serialize;
use serde_json::Value;

use crate::error::Error;
use crate::output::listing::{Listing, Rows};

/// The format in which a command's result is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Human-readable tables and text; the layout may change between releases.
    Table,
    /// One JSON document, for scripts; field names are stable.
    Json,
    /// The same document as YAML.
    #[value(alias = "yml")]
    Yaml,
    /// The table, with all other fields as additional columns.
    Wide,
    /// The wide table as CSV, for spreadsheets.
    Csv,
    /// One name per line.
    Name,
}

impl Format {
    /// Returns true for the structured formats, JSON and YAML, as opposed to those made of rows.
    pub fn is_data(self) -> bool {
        matches!(self, Self::Json | Self::Yaml)
    }
}

/// A value that can be converted to JSON. The field names are a stable interface for scripts, and
/// must not change.
pub trait Json {
    fn json(&self) -> Result<Value, serde_json::Error>;
}

impl<T: Serialize> Json for T {
    fn json(&self) -> Result<Value, serde_json::Error> {
        serde_json::to_value(self)
    }
}

/// The result of a command, which can be printed in every output format.
pub trait Document: Json {
    fn text(&self) -> String;
    /// Returns the result's table rows if it is a list, and `None` otherwise.
    fn listed(&self) -> Option<Rows> {
        None
    }
    /// Returns how many of the list's columns the default table shows, or `None` for all of them.
    fn table_columns(&self) -> Option<usize> {
        None
    }
    /// Returns the exact columns to print in the given format, or `None` to use the defaults.
    /// Filters can still use the other columns.
    fn fixed_columns(&self, _: Format) -> Option<Vec<&'static str>> {
        None
    }
    /// Rewrites one of the list's rows for people. CSV, `-o name` and filters use the original row.
    fn reword(&self, _cells: &mut [String]) {}
    /// Returns true if `text` may put values into sentences, where their line breaks must be
    /// escaped. A table escapes its own cells, so a plain table can skip that search.
    fn has_sentences(&self) -> bool {
        true
    }
    /// Returns hints that explain why the result may be empty. They are printed to stderr.
    fn hints(&self) -> &[String] {
        &[]
    }
    /// Returns notes about what is missing from the result and how to get it. They are printed to
    /// stderr, and included in JSON and YAML as `left_out`.
    fn left_out(&self) -> Vec<String> {
        Vec::new()
    }
    /// Returns true if the command has already printed this result, because it was too long to keep
    /// in memory.
    fn is_printed(&self) -> bool {
        false
    }
    /// Returns true if the command prints a series of results, and this is one of them. The JSON
    /// format then prints each result on a single line.
    fn is_one_of_many(&self) -> bool {
        false
    }
    /// Returns true if the command should exit with a success status.
    fn is_success(&self) -> bool {
        true
    }
}

/// Prints `document`. Returns false if stdout was closed, for example by `| head`. That is not an
/// error, but a command that prints continuously should then stop.
pub fn print(document: &dyn Document, format: Format) -> Result<bool, Error> {
    Listing::default().render(document, format)?.print()
}

/// Returns the text that would be printed for `document` in `format`.
pub fn render(document: &dyn Document, format: Format) -> Result<String, Error> {
    Ok(Listing::default().render(document, format)?.text)
}

/// Prints notes about what is missing from a result to stderr.
pub fn note_left_out(sentences: &[String]) {
    for sentence in sentences {
        note_sentence(sentence);
    }
}

/// Prints a message to stderr as a single line, after the program's name.
pub fn note_sentence(sentence: &str) {
    output::note(&format!("berthctl: {}", escape::line(sentence)));
}

/// Prints text that was rendered in `format`. Returns false if stdout was closed.
fn print_rendered(text: &str, format: Format) -> Result<bool, Error> {
    let printed = match format {
        Format::Csv => output::print_csv(text),
        _ => output::print(text),
    };
    printed.map_err(Error::Output)
}
