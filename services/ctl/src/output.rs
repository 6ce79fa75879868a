//! An answer, and its formats.

pub mod listing;
pub mod pager;
pub mod pieces;
pub mod table;
pub mod view;

use berth_conventions::output;
use clap::ValueEnum;
use serde::Serialize;
use serde_json::Value;

use crate::error::Error;
use crate::output::listing::{Listing, Rows};

/// How an answer is printed.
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
    /// Whether it is a document with fields, rather than rows.
    pub fn is_data(self) -> bool {
        matches!(self, Self::Json | Self::Yaml)
    }
}

/// What has a JSON document; the names are a promise.
pub trait Json {
    fn json(&self) -> Result<Value, serde_json::Error>;
}

impl<T: Serialize> Json for T {
    fn json(&self) -> Result<Value, serde_json::Error> {
        serde_json::to_value(self)
    }
}

/// What a command answers.
pub trait Document: Json {
    fn text(&self) -> String;
    /// Its items, if it is a list.
    fn listed(&self) -> Option<Rows> {
        None
    }
    /// How many of the list's columns the plain table has; none = all.
    fn table_columns(&self) -> Option<usize> {
        None
    }
    /// The columns and fields that a format prints, if they are fixed. Filters still know all of them.
    fn fixed_columns(&self, _: Format) -> Option<Vec<&'static str>> {
        None
    }
    /// Why it may be empty, a sentence each. They go to stderr.
    fn hints(&self) -> &[String] {
        &[]
    }
    /// What it lacks and how to get that, a sentence each. They go to stderr, and into JSON and YAML as `left_out`.
    fn left_out(&self) -> Vec<String> {
        Vec::new()
    }
    /// Whether the command has printed it already, because it was too long to keep.
    fn is_printed(&self) -> bool {
        false
    }
    /// Whether it is one of several that are printed one after the other: JSON is one line then.
    fn is_one_of_many(&self) -> bool {
        false
    }
    /// Whether the exit status is success.
    fn holds(&self) -> bool {
        true
    }
}

/// Prints the document. False: whoever read has gone away (`| head`), which is no error, but the end of what goes on by itself.
pub fn print(document: &dyn Document, format: Format) -> Result<bool, Error> {
    Listing::default().render(document, format)?.print()
}

/// The document as it will be printed.
pub fn render(document: &dyn Document, format: Format) -> Result<String, Error> {
    Ok(Listing::default().render(document, format)?.text)
}

/// Says on stderr what an answer lacks.
pub fn note_left_out(sentences: &[String]) {
    for sentence in sentences {
        output::note(&format!("berthctl: {sentence}"));
    }
}
