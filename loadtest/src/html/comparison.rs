//! Renders the key figures of a run, and the differences between two runs.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::Run;
use super::charts::milliseconds;
use super::markup::{Html, Unit, card, element, table, text};
use crate::report::{
    ADD, ADD_INITIAL, ADD_STATIC, Forecast, HAND_OVER, Report, Round, TRANSACTION, used_percent,
};

/// The name, unit and value of one key figure of a run.
type KeyFigure = (String, Unit, f64);

pub(super) fn tiles(report: &Report) -> Html {
    let tiles = key_figures(report).into_iter().map(|(name, unit, value)| {
        element(
            "div",
            "",
            element("dt", "", text(name)) + element("dd", "", unit.show(value)),
        )
    });
    element("dl", "tiles", tiles.collect())
}

pub(super) fn tables(first: Run, second: Run) -> Html {
    let results = table(
        ["Figure", first.0, second.0, "Change"],
        changes(first.1, second.1),
    );
    let settings = table(["Key", first.0, second.0], differences(first.1, second.1))
        .unwrap_or_else(|| element("p", "empty", text("The scenarios are the same")));
    let cards = card("Results", None, results.unwrap_or_default())
        + card("Settings that differ", None, settings);
    element("div", "row", cards)
}

fn key_figures(report: &Report) -> Vec<KeyFigure> {
    let points = report.timeline.iter();
    let failed: u64 = report
        .rounds
        .iter()
        .flat_map(|round| round.failed.values())
        .sum();
    let pods = points.clone().map(|point| point.pods as f64);
    let usages = points.flat_map(|point| point.addresses.values().map(used_percent));
    let of_run = [
        ("Failures", Unit::Count, Some(failed as f64)),
        ("Most pods at once", Unit::Count, pods.reduce(f64::max)),
        ("Fullest subnet", Unit::Percent, usages.reduce(f64::max)),
        (
            "Addresses needed",
            Unit::Count,
            report.forecast.as_ref().map(Forecast::needed_addresses),
        ),
    ]
    .into_iter()
    .filter_map(|(name, unit, value)| Some((name.to_owned(), unit, value?)));
    report
        .rounds
        .iter()
        .flat_map(round_figures)
        .chain(of_run)
        .collect()
}

fn round_figures(round: &Round) -> Vec<KeyFigure> {
    let adds = [ADD, TRANSACTION, ADD_STATIC, ADD_INITIAL].into_iter();
    let add = adds
        .filter_map(|request| round.latency.get(request))
        .find(|took| took.count > 0);
    let hand_over = round.latency.get(HAND_OVER);
    let all = [
        ("Rate of all ADDs", Unit::PerSecond, Some(round.per_second)),
        (
            "ADD p50",
            Unit::Milliseconds,
            add.and_then(|took| milliseconds(took, took.p50_us)),
        ),
        (
            "ADD p99",
            Unit::Milliseconds,
            add.and_then(|took| milliseconds(took, took.p99_us)),
        ),
        (
            "Hand-over p99",
            Unit::Milliseconds,
            hand_over.and_then(|took| milliseconds(took, took.p99_us)),
        ),
    ];
    let load = round.in_flight.or(round.offered_per_second);
    let suffix = load
        .map(|_| format!(", {}", round.name()))
        .unwrap_or_default();
    let known = all
        .into_iter()
        .filter_map(|(name, unit, value)| Some((format!("{name}{suffix}"), unit, value?)));
    known.collect()
}

fn changes(first: &Report, second: &Report) -> Vec<[Html; 4]> {
    let first = key_figures(first);
    let second = key_figures(second);
    let value = |all: &[KeyFigure], name: &str| {
        all.iter()
            .find(|figure| figure.0 == name)
            .map(|figure| figure.2)
    };
    let new = second
        .iter()
        .filter(|figure| value(&first, &figure.0).is_none());
    let rows = first.iter().chain(new).map(|(name, unit, _)| {
        let before = value(&first, name);
        let after = value(&second, name);
        [
            text(name),
            unit.show(before),
            unit.show(after),
            text(change(*unit, before, after)),
        ]
    });
    rows.collect()
}

fn change(unit: Unit, before: Option<f64>, after: Option<f64>) -> String {
    match before.zip(after) {
        None => "–".to_owned(),
        Some((before, after)) if before == after => "same".to_owned(),
        Some((before, after)) if unit == Unit::Percent => format!("{:+.1} points", after - before),
        Some((0.0, after)) => format!("+{}", unit.format(after)),
        Some((before, after)) => format!("{:+.1} %", 100.0 * (after / before - 1.0)),
    }
}

fn differences(first: &Report, second: &Report) -> Vec<[Html; 3]> {
    let mut all: BTreeMap<String, [Option<String>; 2]> = BTreeMap::new();
    for (at, report) in [first, second].into_iter().enumerate() {
        for (key, value) in settings("", &json!(report.scenario)) {
            all.entry(key).or_default()[at] = Some(value);
        }
    }
    let shown = |value: Option<String>| element("code", "", text(value.as_deref().unwrap_or("–")));
    let different = all
        .into_iter()
        .filter(|(_, [before, after])| before != after);
    different
        .map(|(key, [before, after])| [text(key), shown(before), shown(after)])
        .collect()
}

/// Flattens a JSON value into pairs of a dotted key and a value. `path` is the prefix for the keys.
fn settings(path: &str, value: &Value) -> Vec<(String, String)> {
    match value {
        Value::Null => Vec::new(),
        Value::Object(fields) => fields
            .iter()
            .flat_map(|(key, value)| settings(&format!("{path}{key}."), value))
            .collect(),
        Value::Array(items) if items.iter().all(Value::is_object) => {
            let items = items.iter().enumerate();
            items
                .flat_map(|(at, value)| settings(&format!("{path}{at}."), value))
                .collect()
        }
        _ => {
            let value = value
                .to_string()
                .replace(['"', '[', ']'], "")
                .replace(',', ", ");
            vec![(path.trim_end_matches('.').to_owned(), value)]
        }
    }
}
