//! Parses a reservation's end date in the formats that spreadsheets use.

use berthctl_common::time;

/// The names of each month in English, German, French and Spanish. A prefix of at least three
/// letters is accepted as an abbreviation.
const MONTHS: [&str; 12] = [
    "january januar janvier enero",
    "february februar février febrero",
    "march märz mrz mars marzo",
    "april avril abril",
    "may mai mayo",
    "june juni juin junio",
    "july juli juillet julio",
    "august août agosto",
    "september septembre septiembre",
    "october oktober octobre octubre",
    "november novembre noviembre",
    "december dezember décembre diciembre",
];
const WEEKDAYS: &str = "monday tuesday wednesday thursday friday saturday sunday";

/// Parses a reservation's end date into milliseconds since 1970. Returns `None` for empty text, and
/// 0 for "never". Regional date formats are accepted as long as the day and month cannot be
/// confused.
pub(super) fn until(text: &str) -> Result<Option<u64>, String> {
    let (date, clock) = text.split_once(' ').unwrap_or((text, ""));
    let parts: Result<Vec<u16>, _> = date.split(['.', '/', '-']).map(str::parse).collect();
    let iso = |year, month, day| format!("{year}-{month}-{day} {clock}");
    let rewritten = match parts.as_deref() {
        _ if text.is_empty() => return Ok(None),
        _ if text.eq_ignore_ascii_case("never") => return Ok(Some(0)),
        Ok(&[day, month, year @ 1000..=9999]) if date.contains('.') || day > 12 || day == month => {
            iso(year, month, day)
        }
        Ok(&[month, day @ 13..=31, year @ 1000..=9999]) => iso(year, month, day),
        Ok(&[0..=31, _, _]) => {
            return Err(format!(
                "the date \"{text:.64}\" is ambiguous; write it like 2031-03-31"
            ));
        }
        _ => with_month_name(text).unwrap_or_else(|| text.to_owned()),
    };
    let end = time::parse(&rewritten).map_err(|_| {
        format!(
            "\"{:.64}\" is not a valid date; write it like 2031-03-31, or never",
            text.trim()
        )
    })?;
    Ok(Some(end.0))
}

fn abbreviates(word: &str, names: &str) -> bool {
    word.len() >= 3 && names.split(' ').any(|name| name.starts_with(word))
}

fn month(word: &str) -> Option<u8> {
    let mut found = (1..)
        .zip(MONTHS)
        .filter(|(_, names)| abbreviates(word, names));
    let (number, _) = found.next()?;
    found.next().is_none().then_some(number)
}

/// Rewrites a date with a month name, such as `31 Mar 2031` or `Monday, March 31st, 2031 6:00 PM`,
/// in year-month-day order.
fn with_month_name(text: &str) -> Option<String> {
    let clock_at = match text.split_once(':') {
        Some((before, _)) => before.rfind(' ')?,
        None => text.len(),
    };
    let (date, clock) = text.split_at(clock_at);
    let date = date.to_lowercase();
    let words: Vec<&str> = date
        .split([' ', ',', '.', '-', '/'])
        .filter(|word| !["", "of", "de", "at"].contains(word) && !abbreviates(word, WEEKDAYS))
        .collect();
    let (year, name, day) = match words[..] {
        [name, day, year] if month(name).is_some() => (year, name, day),
        [year, name, day] if year.len() == 4 && year.parse::<u16>().is_ok() => (year, name, day),
        [day, name, year] => (year, name, day),
        _ => return None,
    };
    // Assume that a two-digit year is in this century, since it is an end date. Excel's default
    // format looks like 31-Mar-31.
    let century = if year.len() == 2 { "20" } else { "" };
    let day = day.trim_end_matches(char::is_alphabetic);
    Some(format!("{century}{year}-{}-{day}{clock}", month(name)?))
}
