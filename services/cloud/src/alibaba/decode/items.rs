//! Parses the items of a list one by one, so that another user's unusual resource cannot fail the
//! whole list.

use super::Unreadable;
use crate::alibaba::documents::RawItem;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use std::fmt::Display;

/// The items of one page of a list.
pub struct Items<T> {
    pub parsed: Vec<T>,
    pub flawed: Vec<Flawed>,
}

/// An item that lacks a required field, or has an invalid one.
pub struct Flawed {
    fields: Map<String, Value>,
    pub reason: Unreadable,
}

// === impl Items ===

impl<T> Items<T> {
    /// Parses each item as a document of type `D`, and converts it with `convert`.
    pub fn parse<D: DeserializeOwned>(
        raw_items: Vec<RawItem>,
        convert: fn(D) -> Result<T, Unreadable>,
    ) -> Self {
        let mut parsed = Vec::new();
        let mut flawed = Vec::new();
        for RawItem(text) in raw_items {
            let document = serde_json::from_str(&text).map_err(|error| error.to_string());
            match document.and_then(convert) {
                Ok(item) => parsed.push(item),
                Err(reason) => flawed.push(Flawed {
                    fields: serde_json::from_str(&text).unwrap_or_default(),
                    reason,
                }),
            }
        }
        Self { parsed, flawed }
    }

    /// Fails if a flawed item may be one of the resources that the call requested by ID. Callers
    /// take a requested resource for deleted if the list lacks it, so it must not be skipped.
    pub fn require(self, id_field: &str, requested: &[impl Display]) -> Result<Self, Unreadable> {
        for item in &self.flawed {
            let id = item.fields.get(id_field).and_then(Value::as_str);
            let id = id.filter(|id| !id.is_empty());
            let may_match = |wanted: String| id.is_none_or(|id| id == wanted);
            if requested.iter().map(ToString::to_string).any(may_match) {
                return Err(match id {
                    Some(id) if !item.reason.contains(id) => format!("{id}: {}", item.reason),
                    _ => item.reason.clone(),
                });
            }
        }
        Ok(self)
    }
}

// === impl Flawed ===

impl Flawed {
    /// Returns the item's document without the fields that have the wrong JSON type.
    pub fn readable_fields<D: DeserializeOwned + Default>(&self) -> D {
        let parse = |fields: Map<String, Value>| D::deserialize(Value::Object(fields));
        let fields = self.fields.clone().into_iter();
        let readable = fields.filter(|field| parse(Map::from_iter([field.clone()])).is_ok());
        parse(readable.collect()).unwrap_or_default()
    }
}
