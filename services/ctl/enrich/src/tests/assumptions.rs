//! Made-up lines whose times lack a date or a zone, or keep the date in another field.

use super::super::calendar::LogWarning;
use super::super::parser::Layout;
use super::several_times::names_in;
use super::{NOW_MS, Run, THEN_MS, pod};

const HOUR_MS: u64 = 3_600_000;

fn in_utc() -> Run {
    let mut run = Run::new(Layout::default());
    run.parser.calendar.is_zone_given = true;
    run
}

/// Promise: a date in a field of its own counts, whatever the fields' names and order. `old` had
/// the address on that day, and `web` at the same time today.
#[test]
fn a_date_in_its_own_field_counts() {
    for log in [
        "#Fields: date-local time-local c-ip\n2026-01-28 14:02:11 10.0.3.7",
        "Log Date,Source,Log Time\n2026-01-28,10.0.3.7,14:02:11",
        "Uhrzeit;Datum;Quelle\n14:02:11;28.01.2026;10.0.3.7",
        "Date,Time,Source\n1/28/2026 0:00,2:02:11 PM,10.0.3.7",
        "Datum;Uhrzeit;Quelle\n28.01.2026 00:00;14:02:11;10.0.3.7",
        "date,time,src\n20260128,14:02:11,10.0.3.7",
        "end_date,start_date,start_time,src\n2026-01-31,2026-01-28,14:02:11,10.0.3.7",
        "start_date,start_time,end_time,src\n2026-01-28,23:59:58,00:00:02,10.0.3.7",
        r#"{"event_date":"2026-01-28","client":"10.0.3.7","event_time":"14:02:11"}"#,
        "conn_date=2026-01-28 src=10.0.3.7 conn_time=14:02:11",
    ] {
        assert_eq!(names_in(in_utc(), log), "old", "{log}");
    }
    let unrelated = "due_date,time,src\n2026-01-28,14:02:11,10.0.3.7";
    assert_eq!(names_in(in_utc(), unrelated), "old?");
    let mut named = Run::new(Layout {
        time_fields: vec!["Log Time".into()],
        ..Layout::default()
    });
    named.parser.calendar.is_zone_given = true;
    let log = "Log Date,Source,Log Time\n2026-01-28,10.0.3.7,14:02:11";
    assert_eq!(names_in(named, log), "old");
}

/// Promise: an assumed zone makes a name uncertain, unless the pod had the address at that time of
/// day in every zone, or the user gives the zone (the controls).
#[test]
fn an_assumed_zone_is_uncertain_if_it_matters() {
    let line = "2026-01-31 14:02:11 DROP 10.0.3.7";
    for (from_ms, until_ms, names) in [
        (THEN_MS - 13 * HOUR_MS, 0, "web?"),
        (THEN_MS - 15 * HOUR_MS, THEN_MS + HOUR_MS / 2, "web?"),
        (THEN_MS - 15 * HOUR_MS, 0, "web"),
    ] {
        let mut run = Run::new(Layout::default());
        run.history.holdings = vec![pod("web", from_ms, until_ms)];
        assert_eq!(names_in(run, line), names);
    }
    assert_eq!(names_in(in_utc(), line), "web");
}

/// Promise: an assumed date makes a name uncertain, and so does a number that is taken for a time.
/// A given date does not (control).
#[test]
fn an_assumed_date_is_uncertain() {
    let line = "14:02:11.25 IP 10.0.3.7.80 > x";
    assert_eq!(names_in(in_utc(), line), "web?");
    assert_eq!(names_in(in_utc(), "10.0.3.7 sent 1769868131 bytes"), "web?");
    let mut run = in_utc();
    run.parser.calendar.date = Some(jiff::civil::date(2026, 1, 31));
    assert_eq!(names_in(run, line), "web");
}

/// Promise: an assumed year is uncertain if the file is older than the line would then be. In a
/// fresh file it is certain (control).
#[test]
fn an_old_file_makes_the_year_uncertain() {
    for (modified_ms, names) in [(NOW_MS - 300 * 24 * HOUR_MS, "web?"), (NOW_MS, "web")] {
        let mut run = in_utc();
        run.parser.calendar.modified = jiff::Timestamp::from_millisecond(modified_ms as i64).ok();
        assert_eq!(names_in(run, "Jan 31 14:02:11 fw DROP 10.0.3.7"), names);
    }
}

/// Promise: a line without a time gets the last time before it, as uncertain. A line whose own time
/// is ambiguous does not (control).
#[test]
fn a_line_without_a_time_inherits_the_last_one() {
    for time in ["2026-01-31T14:02:11.250123Z", "260131 14:02:11"] {
        let log = format!("# Time: {time}\nuse shop;\n# User@Host: shop[shop] @  [10.0.3.7]");
        assert_eq!(names_in(in_utc(), &log), "web?", "{log}");
    }
    let mut run = in_utc();
    let log = "2026-01-31T14:02:11Z started\n01/02/2026 14:02:11 10.0.3.7";
    assert_eq!(run.text(log), log);
    assert_eq!(run.parser.calendar.doubts, [LogWarning::DateOrder]);
}
