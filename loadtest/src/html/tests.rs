use serde_json::{Value, json};

use super::markup::Unit;
use super::{Report, charts, page};
use crate::scenario::Scenario;

/// Three seconds, in the second of which every ADD fails. `word` stands wherever a user or a server chooses the text.
fn document(word: &str, p99_ms: u64) -> Value {
    let took = |count: u64| json!({"count": count, "p50_us": 1_000, "p90_us": 2_000, "p99_us": 1_000 * p99_ms, "p999_us": 0, "max_us": 0});
    let point = |at: u64, done: u64| {
        json!({
            "at_seconds": at, "seconds": 1, "pods": 30, "tester_cpu_percent": 5,
            "per_second": {"ADD": done}, "latency": {"ADD": took(done), word: took(done)}, "failed": {word: 10 - done},
            "addresses": {word: {"bound": 30, "cooling": 10, "free": 60}, "fd00::/64": {"bound": 5, "free": u64::MAX}},
        })
    };
    let mut scenario = json!(Scenario::load("mixed").unwrap());
    scenario["cidrs"] = json!([word]);
    json!({
        "system": "berth", "version": word, "replicas": 1, "request": word, "payload_bytes": 1, "scenario": scenario,
        "rounds": [{"mode": word, "seconds": 3, "per_second": 7, "latency": {"ADD": took(20)}, "failed": {word: 10}, "cost": []}],
        "thresholds": [{"name": "add_p99_ms", "limit": 50, "measured": p99_ms, "met": p99_ms <= 50}],
        "limit": {"kind": "servers", "text": word}, "notes": [word],
        "timeline": [point(1, 10), point(2, 0), point(3, 10)],
    })
}

fn report(word: &str, p99_ms: u64) -> Report {
    serde_json::from_value(document(word, p99_ms)).unwrap()
}

/// Promise: the page has the run's verdict. A report of a release without thresholds is not shown as passed.
#[test]
fn the_verdict_is_the_runs() {
    let mut old = document("a", 40);
    for key in ["thresholds", "limit", "notes", "timeline"] {
        old.as_object_mut().unwrap().remove(key);
    }
    let old = serde_json::from_value(old).unwrap();
    for (report, verdict) in [
        (report("a", 40), "PASSED"),
        (report("a", 60), "FAILED"),
        (old, "NOT JUDGED"),
    ] {
        let page = page(&[("run", &report)]).unwrap();
        assert!(page.contains(&format!("<strong>{verdict}<")), "{verdict}");
    }
}

/// Promise: no text of a report becomes markup, and the page loads nothing.
#[test]
fn text_is_escaped() {
    let word = "\"><blink>&";
    let page = page(&[(word, &report(word, 40)), ("other", &report("a", 40))]).unwrap();
    assert!(page.contains("&quot;&gt;&lt;blink&gt;&amp;"));
    for unwanted in ["<blink", "src=", "href=", "url(", "@import"] {
        assert!(!page.contains(unwanted), "{unwanted}");
    }
}

/// Promise: charts have the timeline's values, and a gap where no request succeeded.
#[test]
fn charts_follow_the_timeline() {
    let figures = charts::figures(&[&report("a", 40)]);
    let values = |title: &str, name: &str| {
        let figure = figures
            .iter()
            .find(|figure| figure.title.starts_with(title))
            .unwrap();
        figure.charts[0]
            .series
            .iter()
            .find(|series| series.name == name)
            .unwrap()
            .values
            .clone()
    };
    assert_eq!(values("Successful", "ADD"), [10.0, 0.0, 10.0].map(Some));
    assert_eq!(values("Failed", "a"), [0.0, 10.0, 0.0].map(Some));
    assert_eq!(
        values("Latency of ADD", "p99"),
        [Some(40.0), None, Some(40.0)]
    );
    assert_eq!(values("Addresses", "bound"), [Some(35.0); 3]);
    assert_eq!(values("Usage", "a"), [Some(40.0); 3]);
}

/// Promise: two runs share their axes, and the page names what changed and no other setting.
#[test]
fn two_runs_are_compared() {
    let (fast, slow) = (report("a", 40), report("b", 900));
    let both = page(&[("fast", &fast), ("slow", &slow)]).unwrap();
    assert!(both.contains("<td>40 ms</td><td>900 ms</td><td>+2150.0 %</td>"));
    assert!(both.contains("<td>cidrs</td>") && !both.contains("<td>nodes</td>"));
    // The slow run has two latency charts. Beside it, the fast run's chart of ADD gets the same ticks.
    let ticks = |page: &str| page.matches("800 ms").count();
    let alone = |report| ticks(&page(&[("run", report)]).unwrap());
    assert_eq!((alone(&fast), alone(&slow), ticks(&both)), (0, 2, 3));
}

/// Promise: rounding hides neither a rare failure nor a digit of a count.
#[test]
fn numbers_are_readable() {
    let values = [
        0.0,
        0.002,
        12.34,
        99.99,
        100.0,
        1_000.0,
        150_000.0,
        1_234_567.0,
    ];
    let shown = values.map(|value| Unit::Count.format(value)).join(" ");
    assert_eq!(shown, "0 0.002 12.3 100 100 1,000 150,000 1,234,567");
}
