//! Converts the timestamps in a log to absolute times. It fills in a missing date, year or time
//! zone, and records each assumption so that the user can be told.
//!
//! An assumption may be wrong, so this module also works out which other times a record could mean.
//! A name is certain only if its holder had the address at all of those times.

use clap::ValueEnum;
use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use jiff::tz::{Offset, TimeZone};

use super::stamp::{Civil, Day, Period, Stamp, Zone};

/// The maximum time by which a log's clock may be ahead of this machine's clock. A timestamp
/// further in the future suggests that the log was read in the wrong time zone. The limit is
/// smaller than the difference between any two zones, so it cannot hide that mistake.
pub const AHEAD_MS: u64 = 10 * 60 * 1_000;
/// The maximum number of distinct warnings about a log. Some warnings quote text from the log, so
/// without a limit there could be any number of them.
const DOUBTS_MAX: usize = 100;
/// How far the easternmost time zone is ahead of UTC.
const EAST_MS_MAX: u64 = 14 * 3_600_000;
/// How far the westernmost time zone is behind UTC.
const WEST_MS_MAX: u64 = 12 * 3_600_000;
/// The offsets of all time zones are multiples of this step.
const ZONE_STEP_MS: u64 = 15 * 60_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum DateOrder {
    /// 01/02/2026 is 1 February.
    Dmy,
    /// 01/02/2026 is 2 January.
    Mdy,
}

/// An assumption or a problem in interpreting a log line, about which the user is warned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogWarning {
    Zone,
    Year(i16),
    Date(Date),
    DateOrder,
    Abbreviation(&'static str),
    ClockChange,
    BareNumber,
    /// We joined a time of day with the record's only date, although nothing shows that the two
    /// belong together.
    DistantDate,
    /// The line has no time, so we used the time of an earlier line.
    InheritedTime,
    JsonDocument,
    /// A field named with `--address-field` is missing from the line. Contains the field's index in
    /// that option.
    MissingField(usize),
    /// We assumed that this key gives the start or the duration of a connection. The event's period
    /// was therefore extended back to the connection's start.
    SessionKey(String),
    /// This key looks like a connection's start time. We ignored it, because we do not recognize
    /// the log's format.
    UnusedStart(String),
    /// This key looks like a connection's duration. We ignored it, because we do not recognize the
    /// log's format.
    UnusedDuration(String),
}

/// Converts a log's timestamps to absolute periods, using the user's options and earlier lines to
/// fill in missing parts.
#[derive(Debug)]
pub struct Calendar {
    pub now: Timestamp,
    pub zone: TimeZone,
    /// True if the user specified the time zone for this log on the command line.
    pub is_zone_given: bool,
    /// The year of the log's first line, from `--year`.
    pub year: Option<i16>,
    /// The date of the log's first line, from `--date`.
    pub date: Option<Date>,
    pub date_order: Option<DateOrder>,
    pub duration_unit_ns: Option<u64>,
    /// When the log's file was last modified. A line that seems to be much newer than its file
    /// probably dates from an earlier year.
    pub modified: Option<Timestamp>,
    /// All times that the current event could mean if our assumptions about it are wrong. It is
    /// `None` if we assumed nothing. The value is taken after each event.
    pub plausible: Option<Period>,
    /// The last timestamp whose missing year or date we filled in from `--year` or `--date`.
    /// Comparing the next timestamp with it shows when the log moves on to the next day or year.
    pub previous: Option<DateTime>,
    /// The distinct warnings about the log, in the order in which they first occurred.
    pub doubts: Vec<LogWarning>,
}

impl Calendar {
    pub fn new(now: Timestamp, zone: TimeZone) -> Self {
        Self {
            now,
            zone,
            is_zone_given: false,
            year: None,
            date: None,
            date_order: None,
            duration_unit_ns: None,
            modified: None,
            plausible: None,
            previous: None,
            doubts: Vec::new(),
        }
    }

    pub fn doubt(&mut self, doubt: LogWarning) {
        if self.doubts.len() < DOUBTS_MAX && !self.doubts.contains(&doubt) {
            self.doubts.push(doubt);
        }
    }

    /// Records that the current event could also mean any time in `period`.
    pub fn widen_plausible(&mut self, period: Period) {
        self.plausible = Some(self.plausible.map_or(period, |known| known.hull(period)));
    }

    pub fn period(&mut self, stamp: Stamp) -> Option<Period> {
        let civil = match stamp {
            Stamp::Unix(period) => return Some(period),
            Stamp::Civil(civil) => civil,
        };
        let date = match civil.day {
            Some(day) => self.date_of(day)?,
            None => self.missing_date(civil)?,
        };
        let [first, last] = self.instants(date.to_datetime(civil.time), civil.zone)?;
        Some(Period {
            from_ms: u64::try_from(first.as_millisecond()).ok()?,
            until_ms: u64::try_from(last.as_millisecond()).ok()? + civil.precision_ms - 1,
        })
    }

    /// Converts `stamp` to the time range that it covers. Use this for a log event's additional
    /// timestamps, and pass the event's main time as `near`. Unlike [`Self::period`], this records
    /// no warning, and does not affect how later lines are read.
    ///
    /// If the year is missing, or the order of day and month is ambiguous, we choose the date
    /// closest to `near`. A missing time zone is taken from `--time-zone`, or else from
    /// `line_zone`.
    pub fn period_near(
        &mut self,
        stamp: Stamp,
        near: Period,
        line_zone: Option<Zone>,
    ) -> Option<Period> {
        let Stamp::Civil(civil) = stamp else {
            return self.period(stamp);
        };
        let day = civil.day?;
        let near = Timestamp::from_millisecond(near.from_ms.try_into().ok()?).ok()?;
        let near_date = Offset::UTC.to_datetime(near).date();
        let mut dates = Vec::new();
        for year in day
            .year
            .map_or(near_date.year() - 1..=near_date.year() + 1, |year| {
                year..=year
            })
        {
            dates.extend(Date::new(year, day.month, day.day));
            dates.extend(
                Date::new(year, day.day, day.month)
                    .ok()
                    .filter(|_| day.may_be_swapped),
            );
        }
        let date = dates
            .into_iter()
            .min_by_key(|date| date.duration_since(near_date).abs())?;
        let warnings = self.doubts.len();
        let plausible = self.plausible;
        let period = self.period(Stamp::Civil(Civil {
            day: Some(Day::new(Some(date.year()), date.month(), date.day())),
            zone: civil.zone.or(line_zone.filter(|_| !self.is_zone_given)),
            ..civil
        }));
        self.doubts.truncate(warnings);
        self.plausible = plausible;
        period
    }

    fn date_of(&mut self, mut day: Day) -> Option<Date> {
        if day.may_be_swapped {
            match self.date_order {
                Some(DateOrder::Mdy) => {}
                Some(DateOrder::Dmy) => std::mem::swap(&mut day.month, &mut day.day),
                None => {
                    self.doubt(LogWarning::DateOrder);
                    return None;
                }
            }
        }
        let in_year = |year| Date::new(year, day.month, day.day).ok();
        if let Some(year) = day.year {
            return in_year(year);
        }
        if let Some(first) = self.year.or(self.date.map(Date::year)) {
            let year = self
                .previous
                .map_or(first, |previous| match day.month - previous.month() {
                    ..=-9 => previous.year() + 1,
                    9.. => previous.year() - 1,
                    _ => previous.year(),
                });
            self.previous = Some(in_year(year)?.into());
            return in_year(year);
        }
        // Allow dates up to tomorrow, because the log may come from a time zone further east.
        let latest = self.zone.to_datetime(self.now).date().tomorrow().ok()?;
        let date = (0..=4)
            .filter_map(|back| in_year(latest.year() - back))
            .find(|date| *date <= latest)?;
        self.doubt(LogWarning::Year(date.year()));
        let is_after_file = |modified| {
            let modified_date = self.zone.to_datetime(modified).date();
            date.duration_since(modified_date).as_hours() > 48
        };
        if self.modified.is_some_and(is_after_file) {
            self.widen_plausible(Period::ANY_TIME);
        }
        Some(date)
    }

    fn missing_date(&mut self, civil: Civil) -> Option<Date> {
        if let Some(first) = self.date {
            let previous = self.previous.unwrap_or(first.to_datetime(civil.time));
            let date = match civil.time.hour() - previous.hour() {
                ..=-12 => previous.date().tomorrow().ok()?,
                23 => previous.date().yesterday().ok()?,
                _ => previous.date(),
            };
            self.previous = Some(date.to_datetime(civil.time));
            return Some(date);
        }
        let latest = self
            .zone
            .to_datetime(self.now + std::time::Duration::from_millis(AHEAD_MS));
        let date = if civil.time <= latest.time() {
            latest.date()
        } else {
            latest.date().yesterday().ok()?
        };
        self.doubt(LogWarning::Date(date));
        self.widen_plausible(Period::ANY_TIME);
        Some(date)
    }

    /// Returns the earliest and the latest instant that a local `time` can denote. They differ only
    /// when daylight saving time begins or ends.
    fn instants(&mut self, time: DateTime, zone: Option<Zone>) -> Option<[Timestamp; 2]> {
        let at_offset = |minutes: i32| {
            Some(
                [Offset::from_seconds(minutes * 60)
                    .ok()?
                    .to_timestamp(time)
                    .ok()?; 2],
            )
        };
        if let Some(Zone::Offset { minutes }) = zone {
            return at_offset(minutes);
        }
        let local = self.zone.to_ambiguous_timestamp(time);
        let both = [local.earlier().ok()?, local.later().ok()?];
        if let Some(Zone::Abbreviation { name, minutes }) = zone {
            let fits =
                |instant: &Timestamp| self.zone.to_offset_info(*instant).abbreviation() == name;
            if let Some(instant) = both.into_iter().find(fits) {
                return Some([instant; 2]);
            }
            if let Some(minutes) = minutes {
                return at_offset(minutes);
            }
            if !self.is_zone_given {
                self.doubt(LogWarning::Abbreviation(name));
                return None;
            }
        }
        if !self.is_zone_given {
            self.doubt(LogWarning::Zone);
            self.widen_plausible(self.in_any_zone(time)?);
        }
        if local.is_ambiguous() {
            self.doubt(LogWarning::ClockChange);
            let [from_ms, until_ms] = both.map(|instant| instant.as_millisecond().unsigned_abs());
            self.widen_plausible(Period { from_ms, until_ms });
        }
        Some(both)
    }

    /// Returns the period from the earliest to the latest instant that a local `time` denotes in
    /// any time zone. Zones in which `time` has not come yet are left out.
    fn in_any_zone(&self, time: DateTime) -> Option<Period> {
        let utc_ms = u64::try_from(Offset::UTC.to_timestamp(time).ok()?.as_millisecond()).ok()?;
        let from_ms = utc_ms.saturating_sub(EAST_MS_MAX);
        let latest_ms = self.now.as_millisecond().unsigned_abs() + AHEAD_MS;
        let length_ms = latest_ms.min(utc_ms + WEST_MS_MAX).saturating_sub(from_ms);
        Some(Period {
            from_ms,
            until_ms: from_ms + length_ms / ZONE_STEP_MS * ZONE_STEP_MS,
        })
    }
}
