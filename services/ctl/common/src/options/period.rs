//! Represents and validates the time period that the user gives with `--since` and `--until`.

use crate::output::view::moment;
use crate::time::Moment;

/// A time period that includes both of its ends. An end that is `None` is unbounded.
#[derive(Debug, Clone, Copy)]
pub struct Period {
    pub since: Option<Moment>,
    pub until: Option<Moment>,
}

impl Period {
    /// Returns the start time as the API expects it: in milliseconds since 1970, or 0 if unbounded.
    pub fn since_wall_ms(&self) -> u64 {
        self.since.map_or(0, |since| since.0)
    }

    pub fn until_wall_ms(&self) -> u64 {
        self.until.map_or(0, |until| until.0)
    }

    /// Returns an error message if the period is empty because it ends before it starts, or if it
    /// starts in the future.
    pub fn validation_error(&self) -> Option<String> {
        let future = self
            .since
            .filter(|since| *since > Moment::now())
            .map(|since| {
                format!(
                    "--since is in the future ({}); choose an earlier time, or wait with --follow",
                    moment(since.0)
                )
            });
        self.reversed_error().or(future)
    }

    /// Returns an error message if the period ends before it starts.
    ///
    /// This can happen by accident, because a time without a date means its most recent occurrence.
    /// At noon, `--since 9:00 --until 17:00` therefore means from this morning until yesterday
    /// afternoon.
    pub fn reversed_error(&self) -> Option<String> {
        let since = self.since?;
        let until = self.until.filter(|until| *until < since)?;
        Some(format!(
            "the period ends before it begins: --since is {}, which is after --until, {}; swap them, or add the dates (a time alone means its most recent occurrence)",
            moment(since.0),
            moment(until.0)
        ))
    }

    /// Describes the period in words, so that the user can see which date and time zone were
    /// assumed. Returns `None` if the period is unbounded at both ends.
    pub fn in_words(&self) -> Option<String> {
        let since = moment(self.since_wall_ms());
        let until = moment(self.until_wall_ms());
        Some(match (self.since, self.until) {
            (None, None) => return None,
            (Some(_), None) => format!("since {since}"),
            (None, Some(_)) => format!("up to {until}"),
            _ if since == until => format!("at the single moment {since}"),
            _ => format!("from {since} to {until}"),
        })
    }
}
