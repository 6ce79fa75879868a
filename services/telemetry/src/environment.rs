//! Reads the `OTEL_*` environment variables by the rules of the OpenTelemetry specification:
//! - An empty variable counts as unset.
//! - Names from a fixed set may have any case.
//! - An invalid value causes a warning, and then counts as unset.
//!
//! The OpenTelemetry library reads many of these variables too, but breaks each of these rules for
//! some of them. So Berth passes every setting to the library explicitly.

use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use percent_encoding::percent_decode_str;

/// The timeout that replaces zero, which means "no limit". The specification suggests this value.
const UNLIMITED: Duration = Duration::from_millis(i32::MAX as u64);

/// Reads variables, and collects the warnings about them until logging has started.
#[derive(Debug, Default)]
pub struct Environment {
    pub warnings: Vec<String>,
}

impl Environment {
    /// Returns the first of these variables that `parse` accepts. `expected` describes the valid
    /// values for the warning, which omits the variable's value because that may be a secret.
    fn first_valid<T>(
        &mut self,
        names: &[impl AsRef<str>],
        expected: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Option<T> {
        names.iter().map(AsRef::as_ref).find_map(|name| {
            let parsed = parse(&value(name)?);
            if parsed.is_none() {
                let warning = format!("{name} is invalid, so it is ignored; set it to {expected}");
                self.warnings.push(warning);
            }
            parsed
        })
    }

    /// Reads a name from a fixed set, and returns the value that `choices` has for it.
    pub fn choice<T: Clone>(
        &mut self,
        names: &[impl AsRef<str>],
        choices: &[(&str, T)],
    ) -> Option<T> {
        let expected = Vec::from_iter(choices.iter().map(|(name, _)| *name)).join(" or ");
        self.first_valid(names, &expected, |text| {
            let mut choices = choices.iter();
            let chosen = choices.find(|(name, _)| name.eq_ignore_ascii_case(text));
            chosen.map(|(_, value)| value.clone())
        })
    }

    pub fn is_true(&mut self, names: &[impl AsRef<str>]) -> bool {
        self.choice(names, &[("true", true), ("false", false)]) == Some(true)
    }

    pub fn number<N: FromStr + PartialOrd + std::fmt::Display>(
        &mut self,
        names: &[impl AsRef<str>],
        range: RangeInclusive<N>,
    ) -> Option<N> {
        let expected = format!("a number from {} to {}", range.start(), range.end());
        self.first_valid(names, &expected, |text| {
            text.parse().ok().filter(|number| range.contains(number))
        })
    }

    pub fn duration(&mut self, names: &[impl AsRef<str>]) -> Option<Duration> {
        self.first_valid(names, "a number of milliseconds", |text| {
            Some(Duration::from_millis(text.parse().ok()?).min(UNLIMITED))
        })
    }

    pub fn timeout(&mut self, names: &[impl AsRef<str>]) -> Option<Duration> {
        let limit = self.duration(names)?;
        Some(if limit.is_zero() { UNLIMITED } else { limit })
    }

    /// Reads a list such as `key=value,other=a%20b`, and converts each pair with `convert`. An
    /// invalid entry is skipped.
    pub fn pairs<T>(
        &mut self,
        names: &[impl AsRef<str>],
        convert: impl Fn(String, String) -> Option<T>,
    ) -> Vec<T> {
        let mut names = names.iter().map(AsRef::as_ref);
        let Some((name, text)) = names.find_map(|name| Some((name, value(name)?))) else {
            return Vec::new();
        };
        let decode = |text: &str| Some(percent_decode_str(text.trim()).decode_utf8().ok()?.into());
        let parse = |entry: &str| {
            let (key, value) = entry.split_once('=').filter(|(key, _)| !key.is_empty())?;
            convert(decode(key)?, decode(value)?)
        };
        let mut pairs = Vec::new();
        for (index, entry) in list(&text).enumerate() {
            match parse(entry) {
                Some(pair) => pairs.push(pair),
                None => self.warnings.push(format!(
                    "entry {} of {name} is invalid, so it is ignored; write it as KEY=VALUE, with commas percent-encoded",
                    index + 1
                )),
            }
        }
        pairs
    }
}

/// Returns the value of an environment variable, or `None` if it is unset or empty.
pub fn value(name: &str) -> Option<String> {
    let text = std::env::var(name).ok()?;
    let trimmed = text.trim();
    (!trimmed.is_empty()).then(|| trimmed.to_owned())
}

/// Returns the non-empty entries of a comma-separated list.
pub fn list(text: &str) -> impl Iterator<Item = &str> {
    let entries = text.split(',').map(str::trim);
    entries.filter(|entry| !entry.is_empty())
}

/// Returns the two variables for a setting of the OTLP exporter, in the order of their priority.
pub fn exporter_names(setting: &str) -> [String; 2] {
    ["OTEL_EXPORTER_OTLP_TRACES_", "OTEL_EXPORTER_OTLP_"].map(|prefix| format!("{prefix}{setting}"))
}

/// Returns a setting of the OTLP exporter that may be any text.
pub fn exporter_value(setting: &str) -> Option<String> {
    exporter_names(setting).iter().find_map(|name| value(name))
}
