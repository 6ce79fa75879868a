//! Parses the parts of a timestamp: the date, the time of day and the time zone.

use jiff::civil::{Date, Time};

use super::value;
use crate::stamp::{Civil, Day, Zone};
use berthctl_common::addresses::separator_length;

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

/// Time zone abbreviations and their offsets in minutes east of UTC. The offset is `None` if the
/// abbreviation is commonly used for several zones.
#[rustfmt::skip]
const ABBREVIATIONS: &[(&str, Option<i32>)] = &[
    ("WET", Some(0)), ("WEST", Some(60)), ("CET", Some(60)), ("CEST", Some(120)), ("EET", Some(120)), ("EEST", Some(180)),
    ("SAST", Some(120)), ("MSK", Some(180)), ("WIB", Some(420)), ("HKT", Some(480)), ("SGT", Some(480)), ("JST", Some(540)),
    ("KST", Some(540)), ("AWST", Some(480)), ("AEST", Some(600)), ("AEDT", Some(660)), ("NZST", Some(720)), ("NZDT", Some(780)),
    ("EST", Some(-300)), ("EDT", Some(-240)), ("CDT", Some(-300)), ("MST", Some(-420)), ("MDT", Some(-360)), ("PST", Some(-480)),
    ("PDT", Some(-420)), ("AST", None), ("BST", None), ("CST", None), ("IST", None),
];

/// A parser for timestamps, which holds the input that remains to be read.
#[derive(Clone, Copy)]
pub(super) struct Cursor<'a>(pub &'a [u8]);

impl<'a> Cursor<'a> {
    /// Runs the parser `read`, and consumes its input only if it succeeds.
    fn attempt<T>(&mut self, read: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        let mut ahead = *self;
        let found = read(&mut ahead)?;
        *self = ahead;
        Some(found)
    }

    pub fn run(&mut self, belongs: impl Fn(&u8) -> bool) -> &'a [u8] {
        let length = self.0.iter().take_while(|byte| belongs(byte)).count();
        let (run, rest) = self.0.split_at(length);
        self.0 = rest;
        run
    }

    pub fn one_of(&mut self, bytes: &[u8]) -> Option<u8> {
        // Skip a leading backslash, because JSON may escape a slash as `\/`.
        let (first, rest) = self.0.strip_prefix(b"\\").unwrap_or(self.0).split_first()?;
        bytes.contains(first).then(|| {
            self.0 = rest;
            *first
        })
    }

    fn skip_spaces(&mut self) {
        self.run(|byte| *byte == b' ');
        // Also skip the non-breaking spaces that browsers and spreadsheets put before AM and PM.
        for space in ["\u{a0}", "\u{202f}"] {
            self.0 = self.0.strip_prefix(space.as_bytes()).unwrap_or(self.0);
        }
    }

    pub fn is_at_boundary(&self) -> bool {
        !self.0.first().is_some_and(u8::is_ascii_alphanumeric)
    }

    /// Parses a number with one or two digits.
    fn small_number(&mut self) -> Option<i8> {
        let digits = self.run(u8::is_ascii_digit);
        matches!(digits.len(), 1 | 2).then(|| value(digits) as i8)
    }

    fn year(&mut self) -> Option<i16> {
        let digits = self.run(u8::is_ascii_digit);
        matches!(digits, [b'2', b'0', _, _] | [b'1', b'9', _, _]).then(|| value(digits) as i16)
    }

    fn spaced_year(&mut self) -> Option<i16> {
        self.one_of(b",");
        self.skip_spaces();
        self.year().filter(|_| self.is_at_boundary())
    }

    fn month_name(&mut self) -> Option<i8> {
        let word = Some(self.run(u8::is_ascii_alphabetic)).filter(|word| word.len() >= 3)?;
        let begins = |month: &&str| {
            month
                .as_bytes()
                .get(..word.len())
                .is_some_and(|start| start.eq_ignore_ascii_case(word))
        };
        Some(MONTHS.iter().position(begins)? as i8 + 1)
    }

    pub fn next_dated(&mut self) -> Option<Civil> {
        while !self.0.is_empty() {
            if let Some(found) = self.dated() {
                return Some(found);
            }
            self.run(u8::is_ascii_alphanumeric);
            self.0 = self.0.get(separator_length(self.0)..)?;
        }
        None
    }

    /// Parses a date followed by a time of day at the current position.
    pub fn dated(&mut self) -> Option<Civil> {
        let forms: &[fn(&mut Self) -> Option<Day>] = match self.0.first()? {
            b'0'..=b'9' => &[Self::year_first, Self::day_first, Self::numbers],
            b'a'..=b'z' | b'A'..=b'Z' => &[Self::month_first, Self::klog],
            _ => &[],
        };
        forms.iter().find_map(|form| {
            self.attempt(|ahead| {
                let day = form(ahead)?;
                ahead.run(|byte| b"Tt \t:-_,;@".contains(byte));
                ahead.skip_spaces();
                ahead.clock(Some(day))
            })
        })
    }

    /// Parses a date with a year, which no time of day needs to follow.
    pub fn date(&mut self) -> Option<Day> {
        let forms: [fn(&mut Self) -> Option<Day>; 5] = [
            Self::year_first,
            Self::day_first,
            Self::numbers,
            Self::month_first,
            Self::compact,
        ];
        let day = forms.into_iter().find_map(|form| self.attempt(form))?;
        day.year.map(|_| day)
    }

    /// Parses a date without separators, such as `20260131`.
    fn compact(&mut self) -> Option<Day> {
        let digits = self.run(u8::is_ascii_digit);
        let (year, rest) = digits.split_at_checked(4).filter(|_| digits.len() == 8)?;
        let year = Cursor(year).year()?;
        let date = Date::new(year, value(&rest[..2]) as i8, value(&rest[2..]) as i8).ok()?;
        Some(Day::new(Some(year), date.month(), date.day()))
    }

    /// Parses a date that starts with the year, such as `2026-01-31`, `2026/1/31` or `2026 Jan 31`.
    fn year_first(&mut self) -> Option<Day> {
        let year = self.year()?;
        let separator = self.one_of(b"-/. ")?;
        let month = self
            .attempt(Self::small_number)
            .or_else(|| self.month_name())?;
        self.one_of(&[separator])?;
        self.skip_spaces();
        Some(Day::new(Some(year), month, self.small_number()?))
    }

    /// Parses a date that starts with the day and has a month name, such as `31/Jan/2026`,
    /// `31 January 2026` or `31-Jan-26`.
    fn day_first(&mut self) -> Option<Day> {
        let day = self.small_number()?;
        let separator = self.one_of(b"-/ ")?;
        let month = self.month_name()?;
        self.one_of(&[separator])?;
        let year = if separator == b' ' {
            self.year()?
        } else {
            self.short_or_full_year()?
        };
        Some(Day::new(Some(year), month, day))
    }

    fn short_or_full_year(&mut self) -> Option<i16> {
        self.attempt(Self::year)
            .or_else(|| Some(2000 + i16::from(self.small_number().filter(|year| *year >= 10)?)))
    }

    /// Parses an all-numeric date such as `31.01.2026` or `1/31/2026`. Suricata and Snort put a
    /// hyphen between the date and the time, as in `01/02/2026-14:02`. In that format, the month
    /// comes first.
    fn numbers(&mut self) -> Option<Day> {
        let first = self.small_number()?;
        let separator = self.one_of(b"/.-")?;
        let second = self.small_number()?;
        let year = match self.one_of(&[separator]) {
            // After a dot or hyphen, require a four-digit year. With a two-digit year, the text
            // could be the end of an address.
            Some(b'.' | b'-') => Some(self.year()?),
            Some(_) => Some(self.short_or_full_year()?),
            None => None,
        };
        if separator == b'/' && first <= 12 && self.0.starts_with(b"-") {
            return Some(Day::new(year, first, second));
        }
        year?;
        if separator == b'.' || first > 12 {
            return Some(Day::new(year, second, first));
        }
        Some(Day {
            may_be_swapped: second <= 12 && first != second,
            ..Day::new(year, first, second)
        })
    }

    /// Parses a date that starts with a month name, such as `Jan 31` or `Jan 31, 2026`.
    fn month_first(&mut self) -> Option<Day> {
        let month = self.month_name()?;
        self.skip_spaces();
        let day = self.small_number()?;
        Some(Day::new(self.attempt(Self::spaced_year), month, day))
    }

    /// Parses the klog prefix that Kubernetes components write, such as `I0131`: a severity letter,
    /// the month and the day.
    fn klog(&mut self) -> Option<Day> {
        self.one_of(b"IWEF")?;
        let digits = self.run(u8::is_ascii_digit);
        (digits.len() == 4)
            .then(|| Day::new(None, value(&digits[..2]) as i8, value(&digits[2..]) as i8))
    }

    /// Parses a time of day, and the time zone and year that may follow it.
    pub fn clock(&mut self, mut day: Option<Day>) -> Option<Civil> {
        let mut hour = self.small_number()?;
        self.one_of(b":")?;
        let minute = self.small_number()?;
        let second = self.attempt(|ahead| ahead.one_of(b":").and_then(|_| ahead.small_number()));
        let (fraction_ms, precision_ms) = second.map_or((0, 60_000), |_| self.fraction());
        if day.is_none() && self.0.starts_with(b":") && !self.0.starts_with(b": ") {
            // More colon-separated parts follow, so this is a MAC address rather than a time.
            return None;
        }
        if hour <= 12
            && let Some(half) = self.attempt(Self::half_of_day)
        {
            hour = hour % 12 + half;
        }
        let mut zone = self.attempt(Self::zone);
        if let Some(Day {
            year: year @ None, ..
        }) = &mut day
        {
            // Allow only one space before the year, so that klog's space-padded process ID is not
            // mistaken for a year.
            *year = self.attempt(|ahead| {
                ahead.one_of(b" ")?;
                ahead
                    .year()
                    .filter(|_| ahead.is_at_boundary() && !matches!(ahead.0, [b'-' | b'/', ..]))
            });
            zone = zone.or_else(|| self.attempt(Self::zone));
        }
        // Treat a leap second (60) as second 59.
        let second = second.map_or(0, |second| second - i8::from(second == 60));
        let time = Time::new(hour, minute, second, fraction_ms as i32 * 1_000_000).ok()?;
        Some(Civil {
            day,
            time,
            precision_ms,
            zone,
        })
    }

    /// Parses the fractional part of a second, and returns its value and its precision in
    /// milliseconds. A comma can be a decimal mark or a CSV delimiter. If the digits after it look
    /// like the next column, we read no fraction.
    pub fn fraction(&mut self) -> (u64, u64) {
        let fraction = self.attempt(|ahead| {
            let mark = ahead.one_of(b".,")?;
            let digits = ahead.run(u8::is_ascii_digit);
            let is_column = mark == b','
                && (!matches!(digits.len(), 3 | 6 | 9) || matches!(ahead.0, [b',' | b'.', ..]));
            let digits = &digits[..digits.len().min(3)];
            let precision_ms = 10_u64.pow(3 - digits.len() as u32);
            (!is_column).then(|| (value(digits) * precision_ms, precision_ms))
        });
        fraction.unwrap_or((0, 1_000))
    }

    /// Reads a word, including any hyphens, underscores and dots. Reading the whole word prevents
    /// two mistakes: taking the host name `pm-1` for "PM", and taking `WEST-FW` for a time zone.
    fn word(&mut self) -> &'a [u8] {
        self.run(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(byte))
    }

    fn half_of_day(&mut self) -> Option<i8> {
        self.skip_spaces();
        match self.word() {
            b"AM" | b"am" | b"a.m." => Some(0),
            b"PM" | b"pm" | b"p.m." => Some(12),
            _ => None,
        }
    }

    fn zone(&mut self) -> Option<Zone> {
        self.skip_spaces();
        if let Some(minutes) = self.attempt(Self::offset) {
            return Some(Zone::Offset { minutes });
        }
        let word = self.word();
        if matches!(word, b"Z" | b"z" | b"Z." | b"UTC" | b"utc" | b"GMT") {
            return Some(Zone::Offset { minutes: 0 });
        }
        let &(name, minutes) = ABBREVIATIONS
            .iter()
            .find(|(name, _)| name.as_bytes() == word)?;
        Some(Zone::Abbreviation { name, minutes })
    }

    /// Parses a UTC offset such as `+08:00`, `+0800`, `+08` or `GMT+8`, and returns it in minutes.
    fn offset(&mut self) -> Option<i32> {
        let is_named = match self.run(u8::is_ascii_uppercase) {
            b"" => false,
            b"UTC" | b"GMT" => true,
            _ => return None,
        };
        let sign = if self.one_of(b"+-")? == b'+' { 1 } else { -1 };
        let digits = self.run(u8::is_ascii_digit);
        let (hours, minutes) = match digits.len() {
            4 => (value(&digits[..2]) as i32, value(&digits[2..]) as i32),
            1 if !is_named => return None,
            1 | 2 => {
                let minutes =
                    self.attempt(|ahead| ahead.one_of(b":").and_then(|_| ahead.small_number()));
                (value(digits) as i32, i32::from(minutes.unwrap_or(0)))
            }
            _ => return None,
        };
        let is_offset = hours <= 14
            && minutes < 60
            && self.is_at_boundary()
            && !matches!(self.0, [b'.', b'0'..=b'9', ..]);
        is_offset.then_some(sign * (hours * 60 + minutes))
    }
}
