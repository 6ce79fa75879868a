//! Compares a run with an earlier one, and checks whether it got worse by more than the allowed
//! tolerance.

use std::str::FromStr;

use super::thresholds::{ADDS, latency_ms};
use super::{DEL, Forecast, HAND_OVER, Report, Verdict};

const RATE: &str = "rate";
const FIGURES: [&str; 6] = [
    "add_p50_ms",
    "add_p99_ms",
    "del_p99_ms",
    "hand_over_p99_ms",
    RATE,
    "needed_addresses",
];

/// The percentage by which a figure may get worse. It applies to one named figure, or to all
/// figures if `figure` is `None`.
#[derive(Clone, Debug)]
pub struct Tolerance {
    figure: Option<&'static str>,
    percent: f64,
}

struct Figure {
    name: &'static str,
    /// The figure's name. For a closed-loop or open-loop round, the round's load follows, as in
    /// "rate (64 in flight)".
    label: String,
    value: f64,
}

impl FromStr for Tolerance {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, number) = text.split_once('=').unwrap_or(("", text));
        let name = name.trim().to_lowercase().replace('-', "_");
        let figure = FIGURES.into_iter().find(|known| *known == name);
        if figure.is_none() && !name.is_empty() {
            return Err(format!("choose a figure from {}", FIGURES.join(", ")));
        }
        match number.trim().trim_end_matches('%').trim().parse::<f64>() {
            Ok(percent) if percent.is_finite() && percent >= 0.0 => Ok(Self { figure, percent }),
            _ => Err(
                "write one percentage such as 20% or add_p99_ms=2.5%, and repeat the flag for more"
                    .to_owned(),
            ),
        }
    }
}

impl Report {
    /// Compares this run with `baseline`, and adds a threshold result for each figure that has a
    /// tolerance. Returns the comparison as text.
    pub fn judge_regression(
        &mut self,
        baseline: &Self,
        tolerances: &[Tolerance],
    ) -> Result<String, String> {
        let earlier = figures(baseline);
        let mut later = figures(self);
        if baseline.interrupted || earlier.is_empty() {
            return Err("the first report has no complete result; repeat that run".to_owned());
        }
        let mut named = tolerances.iter().filter_map(|tolerance| tolerance.figure);
        if let Some(name) = named.find(|name| earlier.iter().all(|figure| figure.name != *name)) {
            return Err(format!(
                "the first report has no {name}; remove it from --max-regression"
            ));
        }
        let is_passed = self.has_passed();
        let mut text = String::new();
        for Figure {
            name,
            label,
            value: before,
        } in earlier
        {
            let find = |figure| {
                tolerances
                    .iter()
                    .rfind(|tolerance| tolerance.figure == figure)
            };
            let Some(tolerance) = find(Some(name)).or(find(None)) else {
                continue;
            };
            let place = later.iter().position(|figure| figure.label == label);
            if place.is_none() && !is_passed {
                self.thresholds.push(Verdict::new(
                    &format!("{label} regression"),
                    tolerance.percent,
                    None,
                ));
                continue;
            }
            let place = place.ok_or_else(|| format!("the second report has no {label}; compare runs of the same command and scenario"))?;
            // Remove the matched figure. Several rounds may have the same load and label, and each
            // must be compared only once.
            let after = later.remove(place).value;
            let loss = if name == RATE {
                before - after
            } else {
                after - before
            };
            let verdict = Verdict::new(
                &format!("{label} regression"),
                tolerance.percent,
                Some(100.0 * loss / before),
            );
            text += &format!(
                "{label}: {before:.2} -> {after:.2} ({:+.1} %), at most {} % worse: {}\n",
                100.0 * (after - before) / before,
                tolerance.percent,
                if verdict.met { "met" } else { "MISSED" }
            );
            self.thresholds.push(verdict);
        }
        self.passed = self.has_passed();
        if self.search.is_empty() && self.scenario != baseline.scenario {
            text += "note: the scenarios differ; --html lists the keys\n";
        }
        Ok(text + &self.result() + "\n")
    }
}

fn figures(report: &Report) -> Vec<Figure> {
    let mut figures = Vec::new();
    let mut add = |name: &'static str, suffix: &str, value: Option<f64>| {
        let label = format!("{name}{suffix}");
        figures.extend(value.filter(|value| *value > 0.0).map(|value| Figure {
            name,
            label,
            value,
        }));
    };
    // For a search, compare only the best rate. Two searches end at different loads, so their
    // latencies are not comparable.
    if !report.search.is_empty() {
        let best = report.search.iter().rfind(|trial| trial.passed);
        add(RATE, " (search)", best.map(|trial| trial.pods_per_second));
        return figures;
    }
    let [
        add_p50,
        add_p99,
        del_p99,
        hand_over_p99,
        rate,
        needed_addresses,
    ] = FIGURES;
    for round in &report.rounds {
        let load = round.in_flight.or(round.offered_per_second);
        let suffix = load
            .map(|_| format!(" ({})", round.name()))
            .unwrap_or_default();
        add(
            add_p50,
            &suffix,
            latency_ms(round, &ADDS, |took| took.p50_us),
        );
        add(
            add_p99,
            &suffix,
            latency_ms(round, &ADDS, |took| took.p99_us),
        );
        add(
            del_p99,
            &suffix,
            latency_ms(round, &[DEL], |took| took.p99_us),
        );
        add(
            hand_over_p99,
            &suffix,
            latency_ms(round, &[HAND_OVER], |took| took.p99_us),
        );
        add(rate, &suffix, Some(round.per_second));
    }
    add(
        needed_addresses,
        "",
        report.forecast.as_ref().map(Forecast::needed_addresses),
    );
    figures
}
