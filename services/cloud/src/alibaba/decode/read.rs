//! Helpers that parse the required and optional fields of a response.

use super::Unreadable;
use std::str::FromStr;

/// Parses a required ID or name. `what` is the field's name for the error message.
pub fn required<T>(
    what: &str,
    text: Option<String>,
    name: fn(String) -> Option<T>,
) -> Result<T, Unreadable> {
    let text = text.unwrap_or_default();
    name(text.clone()).ok_or_else(|| format!("{what} is {text:?}"))
}

/// Parses an optional ID or name. A missing or empty field yields `None`, but an invalid value is
/// an error.
pub fn optional<T>(
    what: &str,
    text: Option<String>,
    name: fn(String) -> Option<T>,
) -> Result<Option<T>, Unreadable> {
    match text {
        None => Ok(None),
        Some(text) if text.is_empty() => Ok(None),
        Some(text) => required(what, Some(text), name).map(Some),
    }
}

/// Parses a required IP address or prefix.
pub fn address<A: FromStr>(text: Option<String>) -> Result<A, Unreadable> {
    let text = text.unwrap_or_default();
    text.parse()
        .map_err(|_| format!("{text:?} is not an IP address"))
}

/// Returns a required number, or an error if the field is missing.
pub fn number<N>(what: &str, number: Option<N>) -> Result<N, Unreadable> {
    number.ok_or_else(|| format!("{what} is missing"))
}

/// Returns a required list, or an error if the field is missing. An empty list is valid.
pub fn list<T>(what: &str, list: Option<T>) -> Result<T, Unreadable> {
    list.ok_or_else(|| format!("{what} is missing"))
}

/// Returns the text if it is present and not empty.
pub fn non_empty(text: Option<String>) -> Option<String> {
    text.filter(|text| !text.is_empty())
}
