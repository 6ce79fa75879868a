//! Made-up lines in the layouts of real programs.

use jiff::tz::TimeZone;

use super::super::calendar::{Calendar, DateOrder, LogWarning};
use super::super::event_time;
use super::super::parser::Layout;
use super::{Run, calendar};
use berthctl_common::addresses;
use berthctl_common::time::Moment;

/// Each one happened at 2026-01-31T14:02:11Z. Its other times would name another pod.
const LINES: &str = r#"Jan 31 14:02:11 fw kernel: [8812.5] [UFW BLOCK] MAC=02:11:22:33:44:55:02:11:22:33:44:66:08:00 SRC=10.0.3.7 DST=192.0.2.1
<134>1 2026-01-31T15:02:11.250123+01:00 pf filterlog 77 - - 5,,,1700000103,em0,match,block,in,4,6,tcp,60,10.0.3.7,192.0.2.1
<166>Jan 31 2026 14:02:11: %ASA-6-302014: Teardown TCP connection 9 for inside:10.0.3.7/4431 duration 0:00:04
<189>date=2026-01-31 time=22:02:11 devname="a b" tz="+0800" srcip=10.0.3.7
Jan 31 22:02:11 fgt date=2026-01-31 time=22:02:11 eventtime=1769868131000000000 srcip=10.0.3.7
<14>Jan 31 14:02:11 pa 1,2026/01/31 14:02:11,007000000001,TRAFFIC,end,1,2026/01/31 14:02:11,10.0.3.7,192.0.2.1
CEF:0|a|b|1|2|deny|5|rt=1769868131000 src=10.0.3.7
10.0.3.7 - - [31/Jan/2026:09:02:11 -0500] "GET /?time=1769860000 HTTP/1.1" 200 1769860000
Jan 31 23:02:11 web nginx: 10.0.3.7 - - [31/Jan/2026:23:02:11 +0900] "GET /"
Jan 31 14:02:11 WEST-FW app: the token of 10.0.3.7 expires 2026-01-31T15:02:11Z
[Sat Jan 31 14:02:11.250 2026] [client 10.0.3.7:5512] denied
[2026-01-31T14:02:11.250Z] "GET / HTTP/2" 200 - "10.0.3.7:8080"
2026-01-31 15:02:11.250 CET [77] LOG:  connection received: host=10.0.3.7 port=5512
2026-01-31 17:02:11 +03 10.0.3.7(5512)
2026-01-31 14:02:11,250 INFO from 10.0.3.7.
01/31/2026-14:02:11.250123  [**] [1:1:1] scan [**] {TCP} 10.0.3.7:5512 -> 192.0.2.1:22
14:02:11.250123 IP 10.0.3.7.5512 > 192.0.2.1.https: Flags [S]
I0131 14:02:11.250123    2011 proxy.go:7] "dial" to="10.0.3.7:80"
Jan 31, 2026 @ 2:02:11 PM 10.0.3.7
type=USER_LOGIN msg=audit(1769868131.250:7): addr=10.0.3.7
2026-01-31T14:09:00.000Z 2 176986000000 eni-1 10.0.3.7 192.0.2.1 1 2 6 9 1769868000 1769868130 1769868132 ACCEPT OK"#;

const OBJECTS: &str = r#"{"__time__":"1769869000","end":"1769868132","srcaddr":"10.0.3.7","start":"1769868130"}
{"timestamp":1769869000000,"message":"2 1 eni-1 10.0.3.7 192.0.2.1 1 2 6 9 9 1769868130 1769868132 ACCEPT OK"}
{"timestamp":"2026-01-31T14:09:00+0000","src_ip":"10.0.3.7","flow":{"start":"2026-01-31T14:02:10+0000","end":"2026-01-31T14:02:12+0000"}}
{"query":{"time":1769860000,"start":1769860000,"end":1769860060},"ts":1769868131.25,"peers":["10.0.3.7"]}
{ "MESSAGE" : "a \"}\" -\u003e10.0.3.7", "__REALTIME_TIMESTAMP" : "1769868131250000" }
{"ts":1.76986813125e+09,"peer":"10.0.3.7"}
{"seen":"31\/Jan\/2026:14:02:11 +0000","peer":"::ffff:10.0.3.7"}"#;

/// What stands between « and » is added to the log. The user has given its zone and first date.
#[track_caller]
fn adds(layout: Layout, marked: &str) {
    let log: String = marked.split(['«', '»']).step_by(2).collect();
    let mut run = Run::new(layout);
    run.parser.calendar.is_zone_given = true;
    run.parser.calendar.date = Some(jiff::civil::date(2026, 1, 31));
    assert_eq!(run.text(&log), marked.replace(['«', '»'], ""));
}

/// Promise: the time and the address are found in the logs of firewalls, servers and clouds.
#[test]
fn lines_get_the_pod_of_their_time() {
    for line in LINES.lines() {
        adds(
            Layout::default(),
            &format!("{line}« [berth 10.0.3.7=shop/web]»\r\n"),
        );
    }
    let member = r#""berth":[{"address":"10.0.3.7","name":"shop/web","certain":true,"candidates":1,"kind":"pod","namespace":"shop","pod":"web"}]"#;
    for object in OBJECTS.lines() {
        adds(
            Layout::default(),
            &format!("{}«,{member}»}} \n", &object[..object.len() - 1]),
        );
    }
    for log in [
        "14:02:11.25 IP (ttl 64)\n    10.0.3.7.80 > x« [berth 10.0.3.7=shop/web]»\n10.0.3.7 took 14:02:11« [berth 10.0.3.7=shop/web?]»\n",
        r#"[{"timestamp":1769868131000,"message":"10.0.3.7"}]"#,
        r#"{"ts":1769868131,"cut":"10.0.3.7"#,
    ] {
        adds(Layout::default(), log);
    }
}

/// Promise: a table stays a table, with its quotes, titles, line ends and repeated headers.
#[test]
fn tables_get_a_column() {
    for log in [
        "\u{feff}time,src,note«,berth»\r\n1769868131,10.0.3.7,\"a,\"\"\r\nb\"«,10.0.3.7=shop/web»\r\nbad\r\n,,«,»\r\ntime,src,note«,berth»",
        "Bericht;;\n\nWann;Wer;Was«;berth»\n31.01.2026 14:02:11;10.0.3.7«;;10.0.3.7=shop/web»\n",
        "Time,src,Date«,berth»\n14:02:11,10.0.3.7,2026-01-30«,10.0.3.7=shop/old»\n",
        "ts,src,note«,berth»\n1,2,\"stray«,»\n1769868131,10.0.3.7,\"b\"«,10.0.3.7=shop/web»\n",
        "1,2026/01/31 14:02:11,007,TRAFFIC,10.0.3.7«,10.0.3.7=shop/web»\n",
        "end pkt-srcaddr start« berth»\n1769868132 10.0.3.7 1769868130« 10.0.3.7=shop/web»\n1769868132 - 1769868130« -»\n",
        "#set_separator\t,\n#fields\tts\tid.orig_h«\tberth»\n#types\ttime\taddr«\tstring»\n1769868131.2\t10.0.3.7«\t10.0.3.7=shop/web»\n#close\tx\n",
        "listening on eth0, link-type EN10MB\n14:02:11.25 IP 10.0.3.7.80 > x: UDP, length 1« [berth 10.0.3.7=shop/web]»\n",
    ] {
        adds(Layout::default(), log);
    }
}

/// Promise: named fields outrank detection, and a column that is not there is refused with those
/// that are.
#[test]
fn fields_can_be_named() {
    let layout = |time: &str, address: &str| Layout {
        format: None,
        time_fields: time.split(',').map(Into::into).collect(),
        address_fields: address.split(',').map(Into::into).collect(),
    };
    adds(
        layout("SEEN", "a,4"),
        "time,seen,a,b«,berth_a,berth_4»\n1769860000,1769868131,192.0.2.1,10.0.3.7«,,shop/web»\n",
    );
    adds(
        layout("2,3", "src"),
        "1769860000 2026-01-31 14:02:11 SRC=10.0.3.7« [berth 10.0.3.7=shop/web]»",
    );
    let object = Run::new(layout("a.at", "a.b.ip"))
        .text(r#"{"at":1769860000,"a":{"b.ip":["10.0.3.7"],"at":1769868131}}"#);
    assert!(
        object.ends_with(r#""pod":"web","field":"a.b.ip"}]}"#),
        "{object}"
    );
    let mut mistyped = Run::new(layout("1", "src,dts"));
    mistyped.text("1769868131 src=10.0.3.7 dst=192.0.2.1");
    assert_eq!(
        mistyped.parser.calendar.doubts,
        [LogWarning::MissingField(1)]
    );
    let refused = Run::new(layout("time", "scr"))
        .parser
        .record(b"time,src\n", true)
        .unwrap_err();
    assert!(refused.contains("time, src"), "{refused}");
}

/// Promise: an address is found in each of its spellings, and nothing that only contains one
/// (control).
#[test]
fn addresses_have_many_spellings() {
    for (wanted, spellings) in [
        (
            "10.0.3.7",
            "[::ffff:a00:307]:80 ::ffff:10.0.3.7:80 010.000.003.007 7.3.0.10.in-addr.arpa. \x1b[1;31m10.0.3.7 a\\t10.0.3.7 a:b:10.0.3.7",
        ),
        (
            "fd00::7",
            "[fd00::7]:80 fd00::7.443: fd00::7:51234 inside:FD00::7/80 fd00::7%eth0 fd00::7: fd00:0000:0:0:0:0:0:0007:80",
        ),
        (
            "",
            "v10.0.3.7 10.0.3.777 1.3.10.0.3.7.1 02:11:22:33:44:55 14:02:11 std::io",
        ),
    ] {
        for spelling in spellings.split(' ') {
            let mut found = String::new();
            addresses::scan(spelling.as_bytes(), |address| found += &address.to_string());
            assert_eq!(found, wanted, "{spelling}");
        }
    }
}

fn read(calendar: &mut Calendar, line: &str) -> String {
    let period = event_time::from_text(line.as_bytes(), calendar);
    period.map_or_else(String::new, |logged| {
        Moment(logged.period.from_ms).rfc3339()[..16].to_owned()
    })
}

/// Promise: nothing that a time lacks is guessed in silence; a complete time raises no doubt
/// (control).
#[test]
fn every_assumption_is_recorded() {
    let yesterday = jiff::civil::date(2026, 1, 30);
    for (line, time, doubts) in [
        ("2025-10-26 02:30:00 CET", "2025-10-26T01:30", &[][..]),
        (
            "2025-10-26 02:30:00",
            "2025-10-26T00:30",
            &[LogWarning::Zone, LogWarning::ClockChange],
        ),
        (
            "Dec  1 23:00:00 fw",
            "2025-12-01T22:00",
            &[LogWarning::Year(2025), LogWarning::Zone],
        ),
        (
            "23:00:00.1 IP",
            "2026-01-30T22:00",
            &[LogWarning::Date(yesterday), LogWarning::Zone],
        ),
        (
            "2026-01-31 14:02 CST",
            "",
            &[LogWarning::Abbreviation("CST")],
        ),
        ("01/02/2026 14:02", "", &[LogWarning::DateOrder]),
    ] {
        let mut calendar = calendar();
        calendar.zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        assert_eq!(read(&mut calendar, line), time);
        assert_eq!(calendar.doubts, doubts, "{line}");
    }
}

/// Promise: what the user gives is used without a doubt, and goes on over midnight and New Year in
/// both directions.
#[test]
fn a_given_date_rolls_over() {
    let mut calendar = Calendar {
        date: Some(jiff::civil::date(2023, 12, 31)),
        date_order: Some(DateOrder::Dmy),
        is_zone_given: true,
        ..calendar()
    };
    for (line, time) in [
        ("23:59:00", "2023-12-31T23:59"),
        ("00:01:00", "2024-01-01T00:01"),
        ("Dec 31 10:00:00", "2023-12-31T10:00"),
        ("Jan  1 10:00:00", "2024-01-01T10:00"),
        ("01/02/2024 10:00", "2024-02-01T10:00"),
    ] {
        assert_eq!(read(&mut calendar, line), time);
    }
    assert_eq!(calendar.doubts, []);
}
