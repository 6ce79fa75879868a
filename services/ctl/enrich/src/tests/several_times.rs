//! Made-up records that have several times. `web` had the address at 14:02:11, and `new` at
//! 14:07:11.

use super::super::parser::Layout;
use super::{Run, THEN_MS};

/// Each event happened at 14:02:11, in a format that says so.
const KNOWN: &str = r#"{"_index":"a","_source":{"@timestamp":"2026-01-31T14:07:11Z","sourceIPs":["10.0.3.7"],"requestReceivedTimestamp":"2026-01-31T14:02:11.2Z"}}
{"timestamp":1769868431000,"message":"{\"sourceIPs\":[\"10.0.3.7\"],\"requestReceivedTimestamp\":\"2026-01-31T14:02:11.2Z\"}"}
{"time":"2026-01-31T14:07:11Z","detail":{"ipAddressV4":"10.0.3.7","service":{"eventFirstSeen":"2026-01-31T14:02:11Z","eventLastSeen":"2026-01-31T14:02:12Z"}}}
{"Findings":[{"CreatedAt":"2026-01-31T14:07:11Z","IpAddressV4":"10.0.3.7","Service":{"EventFirstSeen":"2026-01-31T14:02:11Z"}}]}
{"time":"2026-01-31T14:07:11Z","detail":{"eventTime":"2026-01-31T14:02:11Z","eventSource":"s3.amazonaws.com","sourceIPAddress":"10.0.3.7"}}
{"timestamp":"2026-01-31T14:07:11.410+0000","full_log":"Jan 31 14:02:11 db sshd[7]: Invalid user a from 10.0.3.7"}
{"timestamp":"2026-01-31T22:07:11.410+0800","full_log":"Jan 31 22:02:11 db sshd[7]: Invalid user a from 10.0.3.7"}
{"values":[["1769868431000000000","no address"],["1769868131000000000","from 10.0.3.7"]]}"#;

/// Either time of each record may be that of its event.
const UNKNOWN: &str = r#"2026-01-31T14:07:11Z relay: 2026-01-31T14:02:11Z denied 10.0.3.7
2026-01-31T14:02:11Z 10.0.3.7 closed at 2026-01-31 14:07:11
2026-01-31T14:07:11Z ip=10.0.3.7 detected_at=1769868131
{"time":"2026-01-31T14:07:11Z","client":"10.0.3.7","agent":"Chrome/131.0.0.0","startTime":1769868131}
{"values":[["1769868431000000000","2026-01-31T14:02:11Z from 10.0.3.7"]]}
{"date":1769868431.2,"log":"Jan 31 14:02:11 fw DROP SRC=10.0.3.7"}
{"time":"2026-01-31T14:07:11Z","alerts":[{"ip":"10.0.3.7","seen":"2026-01-31T14:02:11Z"}]}
{"timestamp":"2026-01-31T15:02:11.410+0000","full_log":"Jan 31 14:02:11 db sshd[7]: Invalid user a from 10.0.3.7"}"#;

/// Returns the names that were added to `log`, in the notation of a text log.
pub(super) fn names_in(mut run: Run, log: &str) -> String {
    let output = run.text(log);
    let Ok(object) = serde_json::from_str::<serde_json::Value>(&output) else {
        let names = output.rsplit('=').next().unwrap_or_default();
        return names.trim_end_matches(']').replace("shop/", "");
    };
    let candidates = object["berth"].as_array().expect(log).iter();
    let names = candidates.map(|candidate| {
        let mark = if candidate["certain"] == true {
            ""
        } else {
            "?"
        };
        format!("{}{mark}", candidate["pod"].as_str().unwrap_or_default())
    });
    Vec::from_iter(names).join("|")
}

fn names(layout: Layout, log: &str) -> String {
    names_in(Run::new(layout), log)
}

/// Promise: a known format names the pod of the event's time, and not that of the delivery.
#[test]
fn a_known_format_uses_the_time_of_its_event() {
    for log in KNOWN.lines() {
        assert_eq!(names(Layout::default(), log), "web", "{log}");
    }
}

/// Promise: if a record's times lead to different pods, all are named as uncertain. One pod is
/// certain if the times agree, or if the user names the field (the controls).
#[test]
fn disagreeing_times_name_every_pod() {
    let table = "Reported,Host,Occurred\n2026-01-31 14:07:11Z,10.0.3.7,2026-01-31 14:02:11Z";
    for log in UNKNOWN.lines().chain([table]) {
        assert_eq!(names(Layout::default(), log), "web?|new?", "{log}");
    }
    let agreeing = "2026-01-31T14:07:11Z relay: 2026-01-31T14:05:11Z denied 10.0.3.7";
    assert_eq!(names(Layout::default(), agreeing), "new");
    let chosen = Layout {
        time_fields: vec!["Occurred".into()],
        ..Layout::default()
    };
    assert_eq!(names(chosen, table), "web");
}

/// Promise: the flows behind a node's address are searched at all of a line's times.
#[test]
fn a_node_is_asked_about_every_time() {
    let mut run = Run::new(Layout::default());
    run.history.holdings[0].kind = "node".into();
    run.text("2026-01-31T14:07:11Z relay: 2026-01-31T14:02:11Z denied 10.0.3.7");
    let asked = &run.sightings[0];
    assert_eq!(
        [asked.from_wall_ms, asked.until_wall_ms],
        [THEN_MS, THEN_MS + 300_999]
    );
}
