//! Parses log filters. The syntax is that of `RUST_LOG`, but common mistakes are caught.
//!
//! `RUST_LOG` treats any word that is not a level as a module name. So a filter such as "verbose"
//! or "warnings" would silence all output. This module reports such a filter as an error.

use std::str::FromStr;

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

/// The log level that applies if the filter does not set one.
const DEFAULT: &str = "info";
/// The prefix of the names of Berth's own crates.
const BERTH_PREFIX: &str = "berth";

/// The error for a log filter that cannot be parsed.
#[derive(Debug, thiserror::Error)]
#[error(
    "invalid log filter {filter:?}: {part:?} is neither a level (off, error, warn, info, debug, trace) nor \
     module=level; use a filter such as \"info,berthd=debug\""
)]
pub struct FilterError {
    filter: String,
    part: String,
}

/// Builds the log filter from the given text, or else from `RUST_LOG`, or else uses "info".
pub(crate) fn read(configured: Option<&str>) -> Result<EnvFilter, FilterError> {
    let from_environment = std::env::var("RUST_LOG").ok();
    let filter = configured
        .or(from_environment.as_deref())
        .unwrap_or_default();
    EnvFilter::try_new(clean(filter)?).map_err(|_| FilterError {
        filter: filter.to_owned(),
        part: filter.to_owned(),
    })
}

/// Validates a log filter, and normalizes it into the syntax that `EnvFilter` expects.
fn clean(filter: &str) -> Result<String, FilterError> {
    // If the filter has span fields, as in "berthd[allocate{pod=a,node=b}]=debug", pass it through
    // unchanged. The fields contain commas, so we cannot simply split the filter at each comma.
    if filter.contains('[') {
        return Ok(filter.trim().to_owned());
    }
    let parts: Vec<Directive> = filter
        .split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty())
        .map(|part| {
            Directive::read(part).ok_or_else(|| FilterError {
                filter: filter.to_owned(),
                part: part.to_owned(),
            })
        })
        .collect::<Result<_, _>>()?;
    // If no directive covers Berth's own crates, as after a typo in a name, add the default level
    // so that their logs are not lost.
    let covers_berth = |part: &Directive| {
        part.target
            .as_ref()
            .is_none_or(|name| name.starts_with(BERTH_PREFIX))
    };
    let default = (!parts.iter().any(covers_berth)).then(|| DEFAULT.to_owned());
    let parts = parts.iter().map(Directive::text);
    Ok(default
        .into_iter()
        .chain(parts)
        .collect::<Vec<_>>()
        .join(","))
}

/// One comma-separated part of a log filter, such as "debug", "berthd=debug" or "berthd".
struct Directive {
    target: Option<String>,
    level: LevelFilter,
}

// === impl Directive ===

impl Directive {
    fn read(part: &str) -> Option<Self> {
        let (target, level) = match part.split_once('=') {
            Some((target, level)) => (Some(target.trim()), level.trim()),
            None if LevelFilter::from_str(part).is_ok() => (None, part),
            None if part.starts_with(BERTH_PREFIX) => (Some(part), "trace"),
            None => return None,
        };
        // Replace "-" with "_", so that a program's name such as berth-agent matches its log
        // target, berth_agent.
        let target = target.map(|target| target.replace('-', "_"));
        let is_path = |name: &str| {
            let parts = name.split("::");
            parts
                .flat_map(str::chars)
                .all(|c| c.is_alphanumeric() || c == '_')
                && !name.is_empty()
        };
        let is_plain = target.as_deref().is_none_or(is_path);
        let level = LevelFilter::from_str(level).ok().filter(|_| is_plain)?;
        Some(Self { target, level })
    }

    fn text(&self) -> String {
        match &self.target {
            Some(target) => format!("{target}={}", self.level),
            None => self.level.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::clean;

    fn read(filter: &str) -> String {
        clean(filter).unwrap_or_else(|error| error.to_string())
    }

    /// Promise: blanks, letter case and hyphens make no difference, and what is said of others alone does not silence Berth.
    #[test]
    fn filters_are_read_as_meant() {
        for (said, meant) in [
            ("", "info"),
            ("WARN", "warn"),
            ("info, berthd=debug", "info,berthd=debug"),
            ("berth-agent=debug,warn", "berth_agent=debug,warn"),
            ("berthd", "berthd=trace"),
            ("h2=trace", "info,h2=trace"),
            ("berhd=debug", "info,berhd=debug"),
            ("off", "off"),
            (
                "berthd[allocate{pod=a,node=b}]=debug",
                "berthd[allocate{pod=a,node=b}]=debug",
            ),
        ] {
            assert_eq!(read(said), meant, "{said}");
        }
    }

    /// Promise: a word that is no level is refused, and never silences the log.
    #[test]
    fn what_is_no_level_is_refused() {
        for said in [
            "verbose",
            "info,warnings",
            "berthd=loud",
            "berthd:debug",
            "berthd debug",
            "=debug",
        ] {
            let error = clean(said).expect_err(said).to_string();
            assert!(error.contains("neither a level"), "{error}");
        }
    }
}
