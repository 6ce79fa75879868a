//! Reads typed values from one JSON object of the configuration. Errors name the invalid key by its
//! full path.

use serde_json::{Map, Value};

use crate::error::Error;

/// The largest float that is accepted as an integer. Above 2^53, an `f64` cannot represent every
/// integer exactly.
const EXACT_FLOAT_MAX: f64 = 9_007_199_254_740_992.0;

/// A JSON object of the configuration, together with its key path, such as "ipam.tls".
pub struct Section<'a> {
    path: String,
    object: &'a Map<String, Value>,
}

// === impl Section ===

impl<'a> Section<'a> {
    /// Wraps the JSON object at `path`, or fails if the value is not an object. An empty path means
    /// the whole configuration.
    pub fn new(path: &str, value: &'a Value) -> Result<Self, Error> {
        let name = if path.is_empty() {
            "the configuration"
        } else {
            path
        };
        match value {
            Value::Object(object) => Ok(Self {
                path: path.to_owned(),
                object,
            }),
            other => Err(Error::config(format!(
                "{name} is {}; it must be an object",
                kind(other)
            ))),
        }
    }

    /// Returns the full path of a key, such as "ipam.node".
    pub fn path_of(&self, key: &str) -> String {
        if self.path.is_empty() {
            key.to_owned()
        } else {
            format!("{}.{key}", self.path)
        }
    }

    /// Returns the object's keys in sorted order.
    pub fn keys(&self) -> impl Iterator<Item = &'a str> {
        self.object.keys().map(String::as_str)
    }

    /// Returns the value of a key. A JSON `null` counts as a missing key.
    pub fn value(&self, key: &str) -> Option<&'a Value> {
        self.object.get(key).filter(|value| !value.is_null())
    }

    /// Returns the nested object under a key. Fails if the value is not an object.
    pub fn section(&self, key: &str) -> Result<Option<Section<'a>>, Error> {
        let value = self.value(key);
        value
            .map(|value| Section::new(&self.path_of(key), value))
            .transpose()
    }

    pub fn text(&self, key: &str) -> Result<Option<String>, Error> {
        match self.value(key) {
            None => Ok(None),
            Some(Value::String(text)) => Ok(Some(text.clone())),
            Some(other) => Err(self.type_error(key, other, "a string")),
        }
    }

    /// Returns the list of strings under a key. Fails if the value has another type.
    pub fn texts(&self, key: &str) -> Result<Option<Vec<String>>, Error> {
        let Some(value) = self.value(key) else {
            return Ok(None);
        };
        let Value::Array(items) = value else {
            return Err(self.type_error(key, value, "a list of strings"));
        };
        let mut texts = Vec::new();
        for (at, item) in items.iter().enumerate() {
            let Value::String(text) = item else {
                return Err(self.type_error(&format!("{key}[{at}]"), item, "a string"));
            };
            texts.push(text.clone());
        }
        Ok(Some(texts))
    }

    /// Returns the non-negative integer under a key. Fails if the value is anything else.
    pub fn number(&self, key: &str) -> Result<Option<u64>, Error> {
        let Some(value) = self.value(key) else {
            return Ok(None);
        };
        // Also accept a float without a fractional part, because some programs write 30000 as
        // 30000.0.
        let whole =
            |number: &f64| number.fract() == 0.0 && (0.0..=EXACT_FLOAT_MAX).contains(number);
        let number =
            { value.as_u64() }.or_else(|| value.as_f64().filter(whole).map(|number| number as u64));
        number
            .map(Some)
            .ok_or_else(|| self.type_error(key, value, "a whole number"))
    }

    /// Returns the boolean under a key. Fails if the value has another type.
    pub fn boolean(&self, key: &str) -> Result<Option<bool>, Error> {
        let Some(value) = self.value(key) else {
            return Ok(None);
        };
        let truth = value.as_bool();
        truth
            .map(Some)
            .ok_or_else(|| self.type_error(key, value, "true or false"))
    }

    fn type_error(&self, key: &str, value: &Value, expected: &str) -> Error {
        Error::config(format!(
            "{} is {}; it must be {expected}",
            self.path_of(key),
            kind(value)
        ))
    }
}

fn kind(value: &Value) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::Bool(_) | Value::Number(_) => value.to_string(),
        Value::String(_) => "a string".to_owned(),
        Value::Array(_) => "a list".to_owned(),
        Value::Object(_) => "an object".to_owned(),
    }
}
