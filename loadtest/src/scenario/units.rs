//! Parses scenario values that have units, such as "5m", "25%" and "600/m". The name of each key
//! determines its unit.

use std::fmt;

use serde::{Deserialize, Serialize};
use toml::{Table, Value};

/// A number of pods or nodes, given as a count or as a percentage. A percentage is resolved only
/// when used, so that it follows changes made by `--scale` and `--set`.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
#[serde(try_from = "Value", into = "Value")]
pub enum Amount {
    Count(u32),
    Percent(f64),
}

/// Parses a flag's value, such as "300" or "5m", into whole seconds.
pub fn whole_seconds(text: &str) -> Result<u32, String> {
    let seconds = number(text).or_else(|| Some(milliseconds(text)? / 1_000.0));
    seconds
        .filter(|seconds| f64::from(*seconds as u32) == *seconds)
        .map(|seconds| seconds as u32)
        .ok_or_else(|| "write whole seconds, such as 90, 90s, 5m or 1h30m".to_owned())
}

/// Replaces every value in `table` that has a unit with a plain number in the unit that its key
/// names.
pub(super) fn convert(table: &mut Table) -> Result<(), String> {
    table
        .iter_mut()
        .try_for_each(|(key, value)| convert_value(key, value))
}

/// Rewrites a serde error message for users, by replacing the Rust type names in it with plain
/// descriptions.
pub(super) fn in_plain_words(message: &str) -> String {
    let mut message = message.trim().replace('\n', " ");
    if let Some((before, after)) = message.split_once("expected struct ") {
        let place = after.find(" in `").map_or("", |at| &after[at..]);
        message = format!("{before}expected one table, such as {{ key = 1 }} or [name],{place}");
    }
    for (rust, plain) in [
        (
            "expected u32",
            "expected a whole number from 0 to 4294967295",
        ),
        ("expected u64", "expected a whole number of 0 or more"),
        (
            "expected a boolean",
            "expected true or false, in lower case and without quotes,",
        ),
        ("expected f64", "expected a number"),
        (
            "map, expected a sequence",
            "one table, expected [[name]] with double brackets",
        ),
        ("expected a sequence", "expected a list in [brackets]"),
    ] {
        message = message.replace(rust, plain);
    }
    message
}

fn convert_value(key: &str, value: &mut Value) -> Result<(), String> {
    let number = match value {
        Value::Table(table) => return convert(table),
        Value::Array(items) => {
            return items
                .iter_mut()
                .try_for_each(|item| convert_value(key, item));
        }
        Value::String(text) => in_unit_of(key, text)?,
        Value::Float(number) => Some(*number),
        _ => None,
    };
    match number {
        Some(number) if number as i64 as f64 == number => *value = Value::Integer(number as i64),
        Some(number) => *value = Value::Float(number),
        None => {}
    }
    Ok(())
}

/// Converts `text` into a number in the unit that `key` names. Returns `None` if the key has no
/// unit and the text is not a number.
fn in_unit_of(key: &str, text: &str) -> Result<Option<f64>, String> {
    let (converted, examples) = if key.contains("seconds") {
        (
            milliseconds(text).map(|ms| ms / 1_000.0),
            r#"seconds, or a duration such as "90s", "5m" or "1h30m""#,
        )
    } else if key.ends_with("_ms") {
        (
            milliseconds(text),
            r#"milliseconds, or a duration such as "250ms" or "30s""#,
        )
    } else if key.ends_with("_percent") {
        (percent(text), r#"a percentage such as 5 or "5%""#)
    } else if key.ends_with("_per_second") {
        (per_second(text), r#"a rate such as 10, "10/s" or "600/m""#)
    } else {
        return Ok(number(text));
    };
    let value = number(text).or(converted);
    value
        .map(Some)
        .ok_or_else(|| format!("{key} is {text:?}; write {examples}"))
}

fn number(text: &str) -> Option<f64> {
    text.trim().parse().ok()
}

fn milliseconds(text: &str) -> Option<f64> {
    // Convert to lower case first, because humantime would read "5M" as five months.
    let duration = humantime::parse_duration(&text.trim().to_lowercase()).ok()?;
    Some(duration.as_nanos() as f64 / 1e6)
}

fn percent(text: &str) -> Option<f64> {
    number(text.trim().strip_suffix('%')?)
}

fn per_second(text: &str) -> Option<f64> {
    let (count, period) = text.split_once('/')?;
    let period_ms =
        milliseconds(period).or_else(|| milliseconds(&format!("1{}", period.trim())))?;
    Some(1_000.0 * number(count)? / period_ms)
}

impl Amount {
    /// Returns the amount as a count out of `all`. A percentage is rounded up, as Kubernetes does
    /// for `maxSurge`.
    pub(crate) fn of(self, all: u32) -> u32 {
        match self {
            Self::Count(count) => count,
            Self::Percent(percent) => (percent * f64::from(all) / 100.0).ceil() as u32,
        }
    }
}

impl Default for Amount {
    fn default() -> Self {
        Self::Count(0)
    }
}

impl fmt::Display for Amount {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Count(count) => write!(formatter, "{count}"),
            Self::Percent(percent) => write!(formatter, "{percent}%"),
        }
    }
}

impl TryFrom<Value> for Amount {
    type Error = String;

    fn try_from(value: Value) -> Result<Self, String> {
        let amount = match &value {
            Value::Integer(count) => u32::try_from(*count).ok().map(Self::Count),
            Value::String(text) => percent(text)
                .filter(|percent| percent.is_finite() && *percent >= 0.0)
                .map(Self::Percent),
            _ => None,
        };
        amount.ok_or_else(|| {
            format!(r#"write a whole number or a percentage such as "25%", not {value},"#)
        })
    }
}

impl From<Amount> for Value {
    fn from(amount: Amount) -> Self {
        match amount {
            Amount::Count(count) => count.into(),
            Amount::Percent(_) => amount.to_string().into(),
        }
    }
}
