//! Renders the result and the tables of one run. Each function returns `None` if the run has no
//! content for that section.

use super::charts::milliseconds;
use super::markup::Unit::{Count, Milliseconds, PerSecond, Percent};
use super::markup::{Html, element, list, table, text};
use crate::report::{Election, Report, Round, Tester};

pub(super) fn verdict(report: &Report) -> Option<Html> {
    let has_passed = report.has_passed();
    let (class, result) = if has_passed && report.thresholds.is_empty() {
        // Do not show a report without thresholds as passed. Such a report comes from an older
        // release, which passed a run even if every request failed.
        (
            "verdict warn",
            "NOT JUDGED: this report has no thresholds".to_owned(),
        )
    } else if has_passed {
        ("verdict good", report.result())
    } else if report.interrupted && !report.has_faults() {
        ("verdict warn", report.result())
    } else {
        ("verdict bad", report.result())
    };
    let (headline, reason) = result
        .split_once(": ")
        .unwrap_or((&result, "all thresholds were met"));
    let mut html = element(
        "p",
        class,
        element("strong", "", text(headline)) + text(reason),
    );
    if let Some(limit) = &report.limit {
        let kind = element("b", "", text(format!("Limited by {}: ", limit.kind)));
        html = html + element("p", "", kind + text(&limit.text));
    }
    if let Some(tester) = report.tester.as_ref().filter(|tester| tester.is_bottleneck) {
        html = html + element("p", "warn", text(format!("Warning: {}", tester.line())));
    }
    let seconds: f64 = report.rounds.iter().map(|round| round.seconds).sum();
    let about = format!("{} · measured for {seconds:.0} s", report.heading());
    let lines = [about].into_iter().chain(report.date_and_target());
    Some(
        html + lines
            .map(|line| element("p", "muted", text(line)))
            .collect::<Html>(),
    )
}

pub(super) fn forecast(report: &Report) -> Option<Html> {
    list(report.forecast.as_ref()?.lines())
}

pub(super) fn thresholds(report: &Report) -> Option<Html> {
    let rows = report.thresholds.iter().map(|verdict| {
        let unit = if verdict.name.ends_with("_ms") {
            Milliseconds
        } else {
            Percent
        };
        [
            text(&verdict.name),
            unit.show(verdict.limit),
            verdict
                .measured
                .map_or_else(|| text("nothing to measure"), |value| unit.show(value)),
            badge(verdict.met),
        ]
    });
    table(["Threshold", "At most", "Measured", "Result"], rows)
}

pub(super) fn search(report: &Report) -> Option<Html> {
    let rows = report.search.iter().map(|trial| {
        [
            text(format!("{} times the scenario", trial.factor)),
            PerSecond.show(trial.pods_per_second),
            text(
                trial
                    .limit
                    .as_ref()
                    .map_or("–".to_owned(), |limit| limit.kind.to_string()),
            ),
            badge(trial.passed),
        ]
    });
    table(["Trial", "Pods", "Limited by", "Thresholds"], rows)
}

pub(super) fn failures(report: &Report) -> Option<Html> {
    let rows = report.rounds.iter().flat_map(|round| {
        let causes = round.failed.iter();
        causes.map(|(cause, count)| [in_round(report, round, cause), Count.show(*count as f64)])
    });
    table(["Request and cause", "Count"], rows)
}

pub(super) fn requests(report: &Report) -> Option<Html> {
    let rows = report.rounds.iter().flat_map(|round| {
        round.latency.iter().filter_map(|(request, latency)| {
            let failed = round.counts(&format!("{request}:")).1;
            let time = |us| Milliseconds.show(milliseconds(latency, us));
            (latency.count > 0 || failed > 0).then(|| {
                [
                    in_round(report, round, request),
                    Count.show(latency.count as f64),
                    Count.show(failed as f64),
                    PerSecond.show(latency.count as f64 / round.seconds),
                    time(latency.p50_us),
                    time(latency.p90_us),
                    time(latency.p99_us),
                    time(latency.max_us),
                ]
            })
        })
    });
    table(
        [
            "Request", "Done", "Failed", "Rate", "p50", "p90", "p99", "Max",
        ],
        rows,
    )
}

pub(super) fn correctness(report: &Report) -> Option<Html> {
    let correctness = report.correctness.as_ref()?;
    let counts = &correctness.counts;
    let audit = &correctness.audit;
    let changed = counts.statics_recreated.saturating_sub(counts.statics_kept);
    let rows = [
        (
            "No address has two holders",
            counts.allocations,
            counts.duplicates + audit.listed_twice,
        ),
        (
            "Static pods keep their addresses",
            counts.statics_recreated,
            changed,
        ),
        (
            "The servers have every allocation",
            audit.compared,
            audit.lost,
        ),
        (
            "Released allocations are gone",
            if audit.error.is_some() {
                0
            } else {
                counts.releases
            },
            audit.left_over,
        ),
    ]
    .into_iter()
    .filter(|(_, all, wrong)| *all > 0 || *wrong > 0)
    .map(|(rule, all, wrong)| {
        [
            text(rule),
            Count.show(all as f64),
            Count.show(wrong as f64),
            badge(wrong == 0),
        ]
    });
    Some(
        table(["Rule", "Checked", "Wrong", "Result"], rows)?
            + list(&correctness.faults).unwrap_or_default(),
    )
}

pub(super) fn processes(report: &Report) -> Option<Html> {
    let rows = report.rounds.iter().flat_map(|round| {
        round.cost.iter().map(|cost| {
            [
                in_round(report, round, &cost.name),
                Percent.show(cost.cpu_percent),
                text(format!("{} MiB", cost.resident_peak_bytes >> 20)),
            ]
        })
    });
    table(["Process", "CPU, of one core", "Peak memory"], rows)
}

pub(super) fn elections(report: &Report) -> Option<Html> {
    let lines: Vec<String> = report.elections.iter().map(Election::line).collect();
    list(&lines)
}

pub(super) fn notes(report: &Report) -> Option<Html> {
    let tester = report.tester.as_ref().map(Tester::line);
    list(report.notes.iter().chain(&tester))
}

pub(super) fn scenario(report: &Report) -> Option<Html> {
    let settings = element("pre", "", text(toml::to_string(&report.scenario).ok()?));
    let summary = element("summary", "", text("All settings, as they were played"));
    Some(element("details", "", summary + settings))
}

fn badge(is_met: bool) -> Html {
    if is_met {
        element("span", "badge good", text("met"))
    } else {
        element("span", "badge bad", text("missed"))
    }
}

fn in_round(report: &Report, round: &Round, name: &str) -> Html {
    match report.rounds.len() {
        1 => text(name),
        _ => text(format!("{name}, {}", round.name())),
    }
}
