//! Prepares a result's values for printing, where `berth_conventions::output` cannot do it alone.
//! That module escapes everything except line breaks and tabs, because it sees only finished text.

use std::cmp::Reverse;

use berth_conventions::output::escape;
use serde::{Serialize, Serializer};
use serde_json::Value;
use serde_saphyr::DoubleQuoted;

use super::Document;
use crate::error::Error;

/// Returns the document's text for people, with the line breaks and tabs in its values escaped.
/// Otherwise a pod's annotation could add a line that looks like one of berthctl's.
///
/// The values are taken from the document's JSON, so a view needs no code of its own for this.
pub(super) fn text(document: &dyn Document) -> Result<String, Error> {
    let text = document.text();
    if !document.has_sentences() {
        return Ok(text);
    }
    let json = document.json().map_err(Error::Json)?;
    let mut values = Vec::new();
    collect_values_with_breaks(&json, &mut values);
    // Replace longer values first, because they may contain shorter ones.
    values.sort_unstable_by_key(|value| (Reverse(value.len()), *value));
    values.dedup();
    Ok(values.into_iter().fold(text, |text, value| {
        text.replace(value, &escape::line(value))
    }))
}

fn collect_values_with_breaks<'a>(json: &'a Value, values: &mut Vec<&'a str>) {
    match json {
        // Skip a blank value, which would match the line breaks of the layout.
        Value::String(value) if value.contains(['\n', '\t']) && !value.trim().is_empty() => {
            values.push(value);
        }
        Value::Array(items) => items
            .iter()
            .for_each(|item| collect_values_with_breaks(item, values)),
        Value::Object(fields) => fields
            .values()
            .for_each(|field| collect_values_with_breaks(field, values)),
        _ => {}
    }
}

/// Serializes a value as YAML, with double quotes around each string that has unsafe characters.
/// YAML reads escape sequences only between double quotes.
pub(super) struct Yaml<'a>(pub &'a Value);

impl Serialize for Yaml<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::String(text) if text.contains(escape::is_unsafe) => {
                DoubleQuoted(text).serialize(serializer)
            }
            Value::Array(items) => serializer.collect_seq(items.iter().map(Yaml)),
            Value::Object(fields) => {
                serializer.collect_map(fields.iter().map(|(key, field)| (key, Yaml(field))))
            }
            other => other.serialize(serializer),
        }
    }
}
