//! The time zone of whoever types and reads: that of `--time-zone`, a context or the variable TZ, else UTC.
//!
//! The machine's own zone is no default, because scripts rely on UTC.

use std::sync::{Once, OnceLock};

use berth_conventions::output::note;
use jiff::Timestamp;
use jiff::tz::TimeZone;

/// Until `main` has chosen one it is UTC, so that tests are the same everywhere.
static ZONE: OnceLock<Chosen> = OnceLock::new();

/// Where the zone is named.
pub enum Source {
    Flag(String),
    Context(String),
    Environment,
}

struct Chosen {
    zone: Result<TimeZone, String>,
    is_from_flag: bool,
}

/// Only the first call counts. A zone that is not known is told to whoever needs it.
pub fn choose(source: &Source) {
    let zone = match source {
        Source::Flag(name) => named(name),
        Source::Context(name) => named(name).map_err(|why| format!("the context has an {why}")),
        Source::Environment => from_environment(),
    };
    let is_from_flag = matches!(source, Source::Flag(_));
    let _ = ZONE.set(Chosen { zone, is_from_flag });
}

fn from_environment() -> Result<TimeZone, String> {
    let Some(name) = std::env::var_os("TZ") else {
        return Ok(TimeZone::UTC);
    };
    TimeZone::try_system().map_err(|_| {
        format!(
            "unknown time zone {name:?} in TZ: install tzdata, or write the time with its offset (2026-01-31T14:02+08:00)"
        )
    })
}

fn named(name: &str) -> Result<TimeZone, String> {
    let name = name.trim();
    let zone = if !name.eq_ignore_ascii_case("local") {
        super::parser::zone(&name.replace(' ', "_"))
    } else if std::env::var_os("TZ").is_some() {
        TimeZone::try_system().ok()
    } else {
        // A machine without /etc/localtime runs on UTC.
        Some(TimeZone::try_system().unwrap_or(TimeZone::UTC))
    };
    zone.ok_or_else(|| {
        format!("unknown time zone {name:?}: write UTC, local, an offset such as +08:00, or a name such as Asia/Shanghai, which needs tzdata")
    })
}

/// Checks a zone's name, for clap.
pub fn parse(name: &str) -> Result<String, String> {
    named(name).map(|_| name.trim().to_owned())
}

/// Where a clock time without an offset is meant.
pub fn here() -> Result<TimeZone, String> {
    ZONE.get()
        .map_or(Ok(TimeZone::UTC), |chosen| chosen.zone.clone())
}

/// The machine's zone, unless the command line leaves no doubt which one is meant.
pub fn of_machine() -> Option<TimeZone> {
    ZONE.get().filter(|chosen| !chosen.is_from_flag)?;
    TimeZone::try_system().ok()
}

/// `Asia/Tokyo`, or today's offset if it has no name.
pub fn name(zone: &TimeZone) -> String {
    match zone.iana_name() {
        Some(name) => name.to_owned(),
        None => Timestamp::now()
            .to_zoned(zone.clone())
            .strftime("%:z")
            .to_string(),
    }
}

/// Says once that a time was not read by the machine's clock.
pub(super) fn note_difference(text: &str, used: &TimeZone, machine: &TimeZone) {
    static NOTED: Once = Once::new();
    NOTED.call_once(|| {
        note(&format!(
            "berthctl: {text:?} is read in {}, but this machine's time zone is {}; if you mean that, add --time-zone local, which `berthctl context set` can save",
            name(used),
            name(machine)
        ));
    });
}

/// A time of ours, RFC 3339 in UTC, for people: the same moment by their clock, with its offset. JSON keeps UTC.
pub fn shown(utc: &str) -> String {
    match here() {
        Ok(zone) => shown_in(utc, &zone),
        Err(_) => utc.to_owned(),
    }
}

fn shown_in(utc: &str, zone: &TimeZone) -> String {
    match utc.parse::<Timestamp>() {
        Ok(time) if *zone != TimeZone::UTC => { time.to_zoned(zone.clone()) }
            .strftime("%Y-%m-%dT%H:%M:%S%.3f%:z")
            .to_string(),
        _ => utc.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::shown_in;
    use jiff::tz::TimeZone;

    /// Promise: people read their own clock with its offset, and UTC where no zone is set.
    #[test]
    fn times_are_shown_with_their_zone() {
        let utc = "2026-01-31T14:02:11.250Z";
        let there = TimeZone::posix("CST-8").expect("a zone");
        assert_eq!(shown_in(utc, &there), "2026-01-31T22:02:11.250+08:00");
        assert_eq!(shown_in(utc, &TimeZone::UTC), utc);
        assert_eq!(shown_in("", &there), "");
    }
}
