//! Parses the times that users type into milliseconds since 1970, and formats them again.

mod parser;
pub mod zone;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use berth_conventions::input::parse_duration;
use berth_proto::json::rfc3339;
use jiff::tz::{Offset, TimeZone};

/// How far in the future a time may be when an option requires a past time. This tolerance lets
/// users copy a time from the servers' output even if this machine's clock is behind.
const CLOCK_SKEW_MAX_MS: u64 = 60 * 1000;

/// The earliest time that can be sent to the servers, because 0 means "not set" in the API. Earlier
/// times are clamped to it.
const FIRST: Moment = Moment(1);

/// A point in time, in milliseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(pub u64);

// === impl Moment ===

impl Moment {
    /// Returns the current time of this machine's wall clock.
    pub fn now() -> Self {
        let since = SystemTime::now().duration_since(UNIX_EPOCH);
        Self(since.map_or(0, |since| {
            u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
        }))
    }

    /// Formats the time as RFC 3339 in UTC with milliseconds, such as `2026-01-31T14:02:11.000Z`.
    pub fn rfc3339(self) -> String {
        rfc3339(self.0)
    }
}

/// Parses a time given on the command line, as a clap value parser. The time is read in the
/// selected time zone. If the machine's own zone would give a different instant, a note on stderr
/// warns the user.
pub fn parse(text: &str) -> Result<Moment, String> {
    let now = Moment::now();
    let read = |zone: &TimeZone| parser::read(text, now, zone).map(|at| at.max(FIRST));
    zone::selected_zone().map_or_else(
        |unknown| {
            // The configured time zone is invalid. Still accept a time whose meaning does not
            // depend on the zone.
            let elsewhere = TimeZone::fixed(Offset::constant(1));
            let moment = read(&TimeZone::UTC);
            if moment == read(&elsewhere) {
                moment
            } else {
                Err(unknown)
            }
        },
        |zone| {
            let moment = read(&zone);
            if let Some(machine) = zone::of_machine()
                && read(&machine) != moment
            {
                zone::note_difference(text, &zone, &machine);
            }
            moment
        },
    )
}

/// Parses a duration such as `30s`, as a clap value parser.
pub fn parse_distance(text: &str) -> Result<Duration, String> {
    parse_duration(text)
}

/// Parses a time that must be in the past, as a clap value parser. A time slightly in the future is
/// accepted, because the clocks of two machines can differ.
pub fn parse_past(text: &str) -> Result<Moment, String> {
    past(parse(text)?, Moment::now())
}

fn past(moment: Moment, now: Moment) -> Result<Moment, String> {
    if moment <= FIRST {
        return Err("that time is before 1970; choose a later one".into());
    }
    if moment.0 > now.0.saturating_add(CLOCK_SKEW_MAX_MS) {
        let shown = zone::shown(&moment.rfc3339());
        return Err(format!(
            "{shown} is in the future; choose a time in the past"
        ));
    }
    Ok(moment)
}

#[cfg(test)]
mod tests {
    use super::{CLOCK_SKEW_MAX_MS, Moment, parse, parse_past, past};

    /// Promise: nobody is told who holds an address at a moment that is still to come; a late clock here is no obstacle (control).
    #[test]
    fn the_future_is_refused() {
        let now = Moment(1_769_871_600_000);
        let soon = Moment(now.0 + CLOCK_SKEW_MAX_MS);
        assert_eq!(past(soon, now), Ok(soon));
        let refused = past(Moment(soon.0 + 1), now).expect_err("in the future");
        assert!(refused.contains("in the future"), "{refused}");
    }

    /// Promise: a length of time that goes back too far never means now; without a lower bound it is all there is.
    #[test]
    fn what_was_before_1970_is_not_now() {
        let refused = parse_past("99999999y ago").expect_err("too long ago");
        assert!(refused.contains("before 1970"), "{refused}");
        assert_eq!(parse("100y ago"), Ok(Moment(1)));
    }
}
