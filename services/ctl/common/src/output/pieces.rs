//! Prints a long result page by page as it is fetched, so that memory use does not grow with its
//! length.

use berth_conventions::output::note;
use serde::Serialize;
use serde_json::{Value, json};

use crate::error::Error;
use crate::output::listing::{Listing, data, with_left_out};
use crate::output::{Document, Format, print_rendered};

/// The result of a command that has already printed its output. It contains only the remaining
/// notes for stderr.
#[derive(Debug, Default, Serialize)]
pub struct Printed(pub Vec<String>);

impl Document for Printed {
    fn text(&self) -> String {
        String::new()
    }

    fn left_out(&self) -> Vec<String> {
        self.0.clone()
    }

    fn is_printed(&self) -> bool {
        true
    }
}

/// Warns that the output is incomplete. Call this for an error that occurs after part of the result
/// has been printed.
pub fn note_interruption(_: &Error) {
    note("berthctl: the export was interrupted, so the output is incomplete; run it again");
}

/// Prints one document incrementally, in pieces that consist of whole lines.
pub struct Writer {
    listing: Listing,
    format: Format,
    /// The JSON keys of the lists that have been started. The last list is still open.
    lists: Vec<&'static str>,
    /// An optional key and value to print before the lists, so that a program that streams the JSON
    /// or YAML sees it first.
    pub first_field: Option<(&'static str, String)>,
}

impl Writer {
    pub fn new(listing: Listing, format: Format) -> Self {
        Self {
            listing,
            format,
            lists: Vec::new(),
            first_field: None,
        }
    }

    /// Prints the items of one `page`, which must already be filtered. `key` is the field that
    /// holds them in the page's JSON. Returns false if stdout was closed.
    pub fn print(&mut self, key: &'static str, page: &dyn Document) -> Result<bool, Error> {
        print_rendered(&self.page(key, page)?, self.format)
    }

    /// Prints the fields of `rest` that have not been printed yet, and closes the document. The
    /// JSON output is invalid until this point, so nobody can mistake an interrupted export for a
    /// complete one.
    pub fn finish(self, rest: &dyn Document) -> Result<Printed, Error> {
        print_rendered(&self.end(rest)?, self.format)?;
        Ok(Printed([&rest.left_out(), rest.hints()].concat()))
    }

    fn page(&mut self, key: &'static str, page: &dyn Document) -> Result<String, Error> {
        if !self.format.is_data() {
            return self.lines(key, page);
        }
        let items = page.json().map_err(Error::Json)?[key].take();
        if items.as_array().is_none_or(Vec::is_empty) {
            return Ok(String::new());
        }
        let open = self.begin(key);
        let first = self.first_field.as_ref().filter(|_| open.is_none());
        if self.format == Format::Yaml {
            let first = first.map_or(String::new(), |(key, text)| format!("{key}: {text:?}\n"));
            let text = data(&items, Format::Yaml, false)?;
            return Ok(if open == Some(key) {
                text
            } else {
                format!("{first}{key}:\n{text}")
            });
        }
        let first = first.map_or(String::new(), |(key, text)| {
            format!("  {key:?}: {text:?},\n")
        });
        let before = match open {
            None => format!("{{\n{first}  {key:?}: ["),
            Some(open) if open == key => "    },".to_owned(),
            Some(_) => format!("    }}\n  ],\n  {key:?}: ["),
        };
        // Strip the lines that open and close the list. Also hold back the last item's closing
        // brace, since we do not know yet whether a comma follows it.
        let text = format!("{:#}", json!({key: items}));
        let lines: Vec<&str> = text.lines().collect();
        Ok(format!(
            "{before}\n{}",
            lines[2..lines.len() - 3].join("\n")
        ))
    }

    fn lines(&mut self, key: &'static str, page: &dyn Document) -> Result<String, Error> {
        if page.listed().is_none_or(|rows| rows.items.is_empty()) {
            return Ok(String::new());
        }
        let is_first = self.begin(key).is_none();
        let text = self.listing.render(page, self.format)?.text;
        // Remove the header line from every page but the first.
        let has_header = !self.listing.no_headers && self.format != Format::Name;
        let rest = text.split_once('\n').filter(|_| has_header && !is_first);
        Ok(rest.map_or(text.as_str(), |(_, rest)| rest).to_owned())
    }

    /// Marks the list `key` as open, and returns the key of the list that was open before.
    fn begin(&mut self, key: &'static str) -> Option<&'static str> {
        let open = self.lists.last().copied();
        if open != Some(key) {
            self.lists.push(key);
        }
        open
    }

    fn end(&self, rest: &dyn Document) -> Result<String, Error> {
        let mut fields = with_left_out(rest.json().map_err(Error::Json)?, &rest.left_out());
        if let Value::Object(fields) = &mut fields {
            if let Some((key, _)) = self.first_field {
                fields.remove(key);
            }
            fields.retain(|key, _| !self.lists.contains(&key.as_str()));
        }
        Ok(match self.format {
            Format::Json => format!("{fields:#}").replacen('{', "    }\n  ],", 1),
            Format::Yaml => data(&fields, Format::Yaml, false)?,
            _ => String::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::render;
    use crate::output::view::event::Events;
    use berth_proto::v1;

    fn events(revisions: std::ops::Range<u64>) -> Events {
        let group = |revision| v1::EventGroup {
            revision,
            reason: "two\nlines, \"quoted\"".into(),
            changes: vec![v1::RowChange::default()],
            ..Default::default()
        };
        let answer = v1::ListHistoryResponse {
            groups: revisions.map(group).collect(),
            kept_since_wall_ms: 7,
            ..Default::default()
        };
        Events {
            answer,
            ..Default::default()
        }
    }

    /// Promise: an export in pieces is the document that would be printed at once.
    #[test]
    fn pieces_make_the_same_document() {
        for format in [
            Format::Json,
            Format::Yaml,
            Format::Csv,
            Format::Name,
            Format::Table,
            Format::Wide,
        ] {
            let mut writer = Writer::new(Listing::default(), format);
            let pages = [1..3, 3..3, 3..4]
                .map(|part| writer.page("events", &events(part)).expect("a page"));
            let end = writer.end(&events(0..0)).expect("an end");
            let pieces: Vec<&str> = pages
                .iter()
                .chain([&end])
                .flat_map(|piece| piece.lines())
                .collect();
            let whole = render(&events(1..4), format).expect("a document");
            assert_eq!(pieces, whole.lines().collect::<Vec<_>>(), "{format:?}");
        }
    }
}
