//! Types for a timestamp as it appears in a log, possibly without a date, year or time zone, and
//! for the period that such a timestamp denotes.

use jiff::civil::{Date, DateTime, Time};

/// The longest plausible duration of a logged network connection. If a log field implies a longer
/// connection, we assume that we misunderstood the field, and ignore it.
pub const SESSION_MS_MAX: u64 = 31 * 24 * 3_600_000;

/// An inclusive time range, in milliseconds since 1970. For example, a timestamp with whole seconds
/// denotes a period of one second.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Period {
    pub from_ms: u64,
    pub until_ms: u64,
}

impl Period {
    /// The period that contains every other period.
    pub const ANY_TIME: Self = Self {
        from_ms: 0,
        until_ms: u64::MAX,
    };

    /// Returns the shortest period that contains both `self` and `other`.
    pub fn hull(self, other: Self) -> Self {
        Self {
            from_ms: self.from_ms.min(other.from_ms),
            until_ms: self.until_ms.max(other.until_ms),
        }
    }

    pub fn widened(self, by_ms: u64) -> Self {
        Self {
            from_ms: self.from_ms.saturating_sub(by_ms),
            until_ms: self.until_ms.saturating_add(by_ms),
        }
    }

    pub fn contains(self, other: Self) -> bool {
        self.hull(other) == self
    }

    pub fn overlaps(self, other: Self) -> bool {
        self.from_ms <= other.until_ms && other.from_ms <= self.until_ms
    }
}

#[derive(Debug, Clone, Copy)]
pub enum Stamp {
    Unix(Period),
    Civil(Civil),
}

#[derive(Debug, Clone, Copy)]
pub struct Civil {
    pub day: Option<Day>,
    pub time: Time,
    pub precision_ms: u64,
    pub zone: Option<Zone>,
}

#[derive(Debug, Clone, Copy)]
pub struct Day {
    pub year: Option<i16>,
    pub month: i8,
    pub day: i8,
    /// True if the order of day and month is ambiguous, as in 01/02/2026.
    pub may_be_swapped: bool,
}

#[derive(Debug, Clone, Copy)]
pub enum Zone {
    Offset {
        minutes: i32,
    },
    Abbreviation {
        name: &'static str,
        minutes: Option<i32>,
    },
}

impl Stamp {
    pub fn has_year(&self) -> bool {
        match self {
            Self::Unix(_) => true,
            Self::Civil(civil) => civil.day.is_some_and(|day| day.year.is_some()),
        }
    }

    pub fn is_complete(&self) -> bool {
        self.has_year() && !matches!(self, Self::Civil(Civil { zone: None, .. }))
    }
}

impl Civil {
    /// Returns the date and time as written, ignoring the time zone. Returns `None` if the date or
    /// year is missing, or the order of day and month is ambiguous.
    pub fn date_time(&self) -> Option<DateTime> {
        let day = self.day.filter(|day| !day.may_be_swapped)?;
        Some(
            Date::new(day.year?, day.month, day.day)
                .ok()?
                .to_datetime(self.time),
        )
    }
}

impl Day {
    pub fn new(year: Option<i16>, month: i8, day: i8) -> Self {
        Self {
            year,
            month,
            day,
            may_be_swapped: false,
        }
    }
}
