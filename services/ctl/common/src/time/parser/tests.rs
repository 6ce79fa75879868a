use super::super::Moment;
use super::read;
use jiff::tz::TimeZone;

/// 2026-01-31T15:00:00Z.
const NOW: Moment = Moment(1_769_871_600_000);

fn shown_in(text: &str, zone: &TimeZone) -> String {
    match read(text, NOW, zone) {
        Ok(moment) => moment.rfc3339(),
        Err(error) => format!("error: {error}"),
    }
}

fn shown(text: &str) -> String {
    shown_in(text, &TimeZone::UTC)
}

/// Promise: every documented way of writing a time means the moment it says.
#[test]
fn every_documented_form_is_read() {
    let table = [
        ("now", "2026-01-31T15:00:00.000Z"),
        ("14:02:11", "2026-01-31T14:02:11.000Z"),
        ("14:02", "2026-01-31T14:02:00.000Z"),
        ("15:00:00", "2026-01-31T15:00:00.000Z"),
        ("15:00:01", "2026-01-30T15:00:01.000Z"),
        ("5m ago", "2026-01-31T14:55:00.000Z"),
        ("1h 30m ago", "2026-01-31T13:30:00.000Z"),
        ("1h", "2026-01-31T14:00:00.000Z"),
        ("10min", "2026-01-31T14:50:00.000Z"),
        ("-10 min", "2026-01-31T14:50:00.000Z"),
        ("2026-01-30T01:02:03Z", "2026-01-30T01:02:03.000Z"),
        ("2026-01-30T01:02:03.250Z", "2026-01-30T01:02:03.250Z"),
        ("2026-01-30 01:02:03", "2026-01-30T01:02:03.000Z"),
        ("2026-01-30 14:02", "2026-01-30T14:02:00.000Z"),
        ("2026-01-30", "2026-01-30T00:00:00.000Z"),
        ("2026-01-30T01:02:03+08:00", "2026-01-29T17:02:03.000Z"),
        ("2026-01-30T01:02:03-03:30", "2026-01-30T04:32:03.000Z"),
        ("yesterday 14:02", "2026-01-30T14:02:00.000Z"),
        ("today 14:02", "2026-01-31T14:02:00.000Z"),
        ("yesterday", "2026-01-30T00:00:00.000Z"),
        ("1769871600", "2026-01-31T15:00:00.000Z"),
        ("1769871600.25", "2026-01-31T15:00:00.250Z"),
        ("@1769871600", "2026-01-31T15:00:00.000Z"),
        ("1769871600250", "2026-01-31T15:00:00.250Z"),
    ];
    for (text, expected) in table {
        assert_eq!(shown(text), expected, "{text}");
    }
}

/// Promise: what is copied from logs, spreadsheets and other programs means what it meant there.
#[test]
fn copied_forms_are_read() {
    let table = [
        ("2026-01-30 01:02:03,250", "2026-01-30T01:02:03.250Z"),
        ("2026-01-30 01:02:03 UTC", "2026-01-30T01:02:03.000Z"),
        ("2026-01-30 01:02:03 +0800", "2026-01-29T17:02:03.000Z"),
        (
            "2026-01-30T01:02+08:00[Asia/Shanghai]",
            "2026-01-29T17:02:00.000Z",
        ),
        ("2026/1/5 9:02", "2026-01-05T09:02:00.000Z"),
        ("2026-01-30 2:02 PM", "2026-01-30T14:02:00.000Z"),
        ("12:30am", "2026-01-31T00:30:00.000Z"),
        (" Yesterday  14:02 ", "2026-01-30T14:02:00.000Z"),
        ("1 Hour AGO", "2026-01-31T14:00:00.000Z"),
    ];
    for (text, expected) in table {
        assert_eq!(shown(text), expected, "{text}");
    }
}

/// Promise: where a time zone is set, a time without an offset is that zone's, days too; one with an offset is not.
#[test]
fn local_time_is_the_zones() {
    // 23:00 on the 31st there.
    let there = TimeZone::posix("CST-8").expect("a zone");
    for (text, expected) in [
        ("22:30", "2026-01-31T14:30:00.000Z"),
        ("23:30", "2026-01-30T15:30:00.000Z"),
        ("2026-01-31 14:02", "2026-01-31T06:02:00.000Z"),
        ("yesterday 14:02", "2026-01-30T06:02:00.000Z"),
        ("2026-01-31T14:02Z", "2026-01-31T14:02:00.000Z"),
        ("14:02 UTC", "2026-01-31T14:02:00.000Z"),
    ] {
        assert_eq!(shown_in(text, &there), expected, "{text}");
    }
    let changes = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").expect("a zone");
    for twice_or_never in ["2025-10-26 02:30", "2025-03-30 02:30"] {
        let said = shown_in(twice_or_never, &changes);
        assert!(said.contains("add the offset"), "{said}");
    }
}

/// Promise: what is no time, or may mean two, is refused with the forms that are taken.
#[test]
fn nonsense_is_refused() {
    for text in [
        "",
        "tomorrow",
        "25:00:00",
        "14:2:11",
        "14:02 14:03",
        "5 parsecs ago",
        "5M",
        "5M ago",
        "30",
        "20260131",
        "2026-13-01T00:00:00Z",
        "01/02/2026 14:02",
        "2026-01-30 14:02 CST",
        "13:00 pm",
        "+08:00",
        "1969-01-01",
        "é",
    ] {
        let said = shown(text);
        assert!(said.starts_with("error: "), "{text}: {said}");
        assert!(said.contains("14:02"), "{text}: {said}");
    }
    assert!(shown("5M").contains("months or minutes"));
}

proptest::proptest! {
    #![proptest_config(proptest::prelude::ProptestConfig { failure_persistence: None, ..Default::default() })]

    /// Promise: any text is refused or read, whatever the clock says.
    #[test]
    fn fuzz_moments(text in "[0-9TZ:.+ -]{0,30}( ago)?|[0-9]{1,20}(ms|s|m|h|d|y)( ago)?|(today|yesterday) [0-9:]{4,8}|\\PC{0,20}", now: u64) {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").expect("a zone");
        drop(read(&text, Moment(now), &zone));
        drop(berth_conventions::input::parse_duration(&text));
    }
}
