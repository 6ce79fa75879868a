//! Joins a time of day with a date that the log record keeps in another field, as in a table with
//! the columns "Log Date" and "Log Time".

use super::calendar::{Calendar, LogWarning};
use super::fields::Field;
use super::stamp::{Civil, Day, Period, Stamp};
use super::times;

/// A record with more times of day than this is not searched further for a matching date. The limit
/// avoids quadratic running time.
const CLOCKS_MAX: usize = 8;

/// Completes `stamp` with the record's date, if `stamp` is only a time of day. `clock` is the field
/// of `fields` from which `stamp` was read.
pub fn complete(stamp: Stamp, clock: &Field, fields: &[Field], calendar: &mut Calendar) -> Stamp {
    let Stamp::Civil(civil @ Civil { day: None, .. }) = stamp else {
        return stamp;
    };
    let day = match date_for(clock, fields) {
        Some(DateMatch::Paired(day)) => day,
        Some(DateMatch::OnlyDate(day)) if calendar.date.is_none() => {
            calendar.doubt(LogWarning::DistantDate);
            calendar.widen_plausible(Period::ANY_TIME);
            day
        }
        _ => return stamp,
    };
    Stamp::Civil(Civil {
        day: Some(day),
        ..civil
    })
}

/// Completes the `end` of a period, if it is only a time of day. It gets the date that is paired
/// with its field `clock`, or else the date of the period's `start`.
pub fn complete_end(end: Stamp, start: Stamp, clock: &Field, fields: &[Field]) -> Stamp {
    let Stamp::Civil(civil @ Civil { day: None, .. }) = end else {
        return end;
    };
    let day = match (date_for(clock, fields), start) {
        (Some(DateMatch::Paired(day)), _) => Some(day),
        (_, Stamp::Civil(start)) => start.day,
        (_, Stamp::Unix(_)) => None,
    };
    Stamp::Civil(Civil { day, ..civil })
}

/// Searches fields with unrecognized names for a time of day and its date. Returns `None` unless
/// the record has both.
pub fn find(fields: &[Field], calendar: &mut Calendar) -> Option<Stamp> {
    let clocks = fields
        .iter()
        .filter_map(|field| Some((field, times::whole_clock(field.value)?)));
    let dated = clocks
        .take(CLOCKS_MAX)
        .filter_map(|(field, civil)| Some((date_for(field, fields)?, field, civil)));
    let (_, field, civil) =
        dated.min_by_key(|(date, ..)| matches!(date, DateMatch::OnlyDate(_)))?;
    Some(complete(Stamp::Civil(civil), field, fields, calendar))
}

/// A date that was found for a time of day, and the evidence that the two belong together.
enum DateMatch {
    /// The names or the positions of the two fields show that they belong together.
    Paired(Day),
    /// The date is the only one in the record, but it may describe something else.
    OnlyDate(Day),
}

fn date_for(clock: &Field, fields: &[Field]) -> Option<DateMatch> {
    let dates = fields
        .iter()
        .enumerate()
        .filter_map(|(index, field)| Some((index, field, times::whole_date(field.value)?)));
    let dates = Vec::from_iter(dates);
    let clock_stem = stem(clock.name);
    let by_name = dates.iter().find(|(_, field, _)| {
        field.parent == clock.parent && !field.name.is_empty() && stem(field.name) == clock_stem
    });
    let by_plain_name = || {
        dates
            .iter()
            .find(|(_, field, _)| matches!(letters(field.name).as_str(), "date" | "day"))
    };
    // Trust the positions only if the names do not contradict them, as "due_date" beside
    // "log_time" does.
    let by_position = || {
        let clock_index = fields
            .iter()
            .position(|field| std::ptr::eq(field.value, clock.value))?;
        dates.iter().find(|(index, field, _)| {
            let is_neighbour =
                index + 1 == clock_index || dates.len() == 1 && *index == clock_index + 1;
            is_neighbour && !letters(field.name).contains("date")
        })
    };
    match (
        by_name.or_else(by_plain_name).or_else(by_position),
        &dates[..],
    ) {
        (Some((.., day)), _) => Some(DateMatch::Paired(*day)),
        (None, [(.., day)]) => Some(DateMatch::OnlyDate(*day)),
        (None, _) => None,
    }
}

/// Returns the part of a field's name that a date and its time share, such as "start" for
/// `start_date` and `StartTime`.
fn stem(name: &[u8]) -> String {
    let words = ["timestamp", "time", "date", "day"].into_iter();
    words.fold(letters(name), |rest, word| rest.replace(word, ""))
}

fn letters(name: &[u8]) -> String {
    let mut letters = String::from_utf8_lossy(name).to_lowercase();
    letters.retain(char::is_alphabetic);
    letters
}
