//! Selects the time zone in which times are parsed and displayed. It comes from `--time-zone`, a
//! context or the `TZ` variable, and defaults to UTC.
//!
//! The machine's own zone is not the default, because scripts rely on UTC.

use std::sync::{Once, OnceLock};

use berth_conventions::output::note;
use jiff::Timestamp;
use jiff::tz::TimeZone;

/// The time zone that `main` has selected. UTC is used while it is unset, so that tests behave the
/// same on every machine.
static ZONE: OnceLock<Chosen> = OnceLock::new();

/// Where the name of the time zone comes from: the `--time-zone` flag, a saved context, or the
/// environment.
pub enum Source {
    Flag(String),
    Context(String),
    Environment,
}

struct Chosen {
    zone: Result<TimeZone, String>,
    is_from_flag: bool,
}

/// Selects the time zone for this process. Only the first call has any effect. If the zone is
/// unknown, the error is reported later, when the zone is needed.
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
        // Fall back to UTC, which is the zone of a machine without `/etc/localtime`.
        Some(TimeZone::try_system().unwrap_or(TimeZone::UTC))
    };
    zone.ok_or_else(|| {
        format!("unknown time zone {name:?}: write UTC, local, an offset such as +08:00, or a name such as Asia/Shanghai, which needs tzdata")
    })
}

/// Validates the name of a time zone, as a clap value parser.
pub fn parse(name: &str) -> Result<String, String> {
    named(name).map(|_| name.trim().to_owned())
}

/// Returns the selected time zone, in which times without an offset are interpreted. Fails if its
/// name is unknown.
pub fn selected_zone() -> Result<TimeZone, String> {
    ZONE.get()
        .map_or(Ok(TimeZone::UTC), |chosen| chosen.zone.clone())
}

/// Returns the machine's own time zone, so that we can warn the user if a time was read in a
/// different zone. Returns `None` if the user passed `--time-zone`, because no warning is needed
/// then.
pub fn of_machine() -> Option<TimeZone> {
    ZONE.get().filter(|chosen| !chosen.is_from_flag)?;
    TimeZone::try_system().ok()
}

/// Returns the zone's IANA name, such as `Asia/Tokyo`, or its current UTC offset if it has no name.
pub fn name(zone: &TimeZone) -> String {
    match zone.iana_name() {
        Some(name) => name.to_owned(),
        None => Timestamp::now()
            .to_zoned(zone.clone())
            .strftime("%:z")
            .to_string(),
    }
}

/// Prints a note that the time `text` was read in a different zone than the machine's. The note is
/// printed at most once.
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

/// Converts an RFC 3339 time in UTC to the selected time zone, with its offset. This is for
/// human-readable output only, since JSON always uses UTC.
pub fn shown(utc: &str) -> String {
    match selected_zone() {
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
