//! The JSON structures of the cloud's responses. Every field may be missing or null, and unknown
//! fields are ignored, so that responses from a newer API still parse. `decode` checks which fields
//! are required.

mod eni;
mod inventory;

pub use eni::*;
pub use inventory::*;

use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

/// The JSON text of one item of a list, which `decode` parses separately from the other items. A
/// large page takes much less memory as text than as `serde_json::Value`.
#[derive(Debug, Deserialize)]
#[serde(from = "serde_json::Value")]
pub struct RawItem(pub String);

/// A list that the API wraps in an object, such as `{"PrivateIpSet": [...]}`. The key's name is
/// ignored. A missing field, `null` and `{}` all yield an empty list.
#[derive(Debug)]
pub struct Nested<T>(pub Vec<T>);

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ErrorDocument {
    pub request_id: Option<String>,
    pub code: Option<String>,
    pub message: Option<String>,
}

/// The response to a call that returns nothing but its request ID.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Taken {
    pub request_id: Option<String>,
}

// === impl RawItem ===

impl From<serde_json::Value> for RawItem {
    fn from(item: serde_json::Value) -> Self {
        Self(item.to_string())
    }
}

// === impl Nested ===

impl<T> Default for Nested<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Nested<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_option(Self::default())
    }
}

/// Appends the items of each list in the wrapper object directly to the result. Deserializing the
/// wrapper into a map would be simpler, but would compile a separate copy of the B-tree code for
/// each item type.
impl<'de, T: Deserialize<'de>> Visitor<'de> for Nested<T> {
    type Value = Self;

    fn expecting(&self, formatter: &mut std::fmt::Formatter) -> std::fmt::Result {
        formatter.write_str("a map")
    }

    fn visit_none<E>(self) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(self)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((IgnoredAny, list)) = map.next_entry::<_, Option<Vec<T>>>()? {
            self.0.append(&mut list.unwrap_or_default());
        }
        Ok(self)
    }
}
