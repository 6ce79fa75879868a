//! Selects the data series that the HTML report's charts show from the runs' timelines.

use std::collections::BTreeSet;

use super::markup::Unit;
use crate::report::{
    ADD, ADD_INITIAL, DEL, HAND_OVER, Latency, NODE, Point, Report, TRANSACTION, used_percent,
};

/// The most subnets to draw in one chart, because more lines could not be told apart.
const SUBNETS_MAX: usize = 7;

/// One measured quantity, with a chart for each run. The charts share their axes and colours.
pub(super) struct Figure {
    pub(super) title: String,
    pub(super) unit: Unit,
    pub(super) is_stacked: bool,
    pub(super) charts: Vec<Chart>,
}

pub(super) struct Chart {
    pub(super) times_seconds: Vec<f64>,
    pub(super) series: Vec<Series>,
    pub(super) p99_threshold: Option<f64>,
    pub(super) elections_seconds: Vec<f64>,
}

pub(super) struct Series {
    pub(super) name: String,
    /// One value for each point in time, or `None` where nothing was measured.
    pub(super) values: Vec<Option<f64>>,
}

pub(super) fn figures(reports: &[&Report]) -> Vec<Figure> {
    let lines = |title: &str, unit, series: &dyn Fn(&[Point]) -> Vec<Series>| Figure {
        title: title.to_owned(),
        unit,
        is_stacked: false,
        charts: reports
            .iter()
            .map(|report| Chart::new(report, series))
            .collect(),
    };
    let stacked = |figure| Figure {
        is_stacked: true,
        ..figure
    };
    let mut all = vec![
        lines("Successful requests", Unit::PerSecond, &rates),
        lines("Failed requests", Unit::PerSecond, &failures),
    ];
    for request in timed_requests(reports) {
        let mut figure = lines(
            &format!("Latency of {request}"),
            Unit::Milliseconds,
            &|points| percentiles(points, request),
        );
        for (chart, report) in figure.charts.iter_mut().zip(reports) {
            chart.p99_threshold = p99_threshold(report, request);
        }
        all.push(figure);
    }
    all.extend([
        stacked(lines(
            "Addresses that are not free, by state",
            Unit::Count,
            &states,
        )),
        lines("Usage of the fullest subnets", Unit::Percent, &usages),
        stacked(lines("Pods with an address", Unit::Count, &|points| {
            vec![Series::new("pods", points, |point| Some(point.pods as f64))]
        })),
        lines("The load tester's CPU", Unit::Percent, &|points| {
            vec![Series::new("of one core", points, |point| {
                Some(point.tester_cpu_percent)
            })]
        }),
    ]);
    all.retain(|figure| figure.charts.iter().any(|chart| !chart.series.is_empty()));
    all
}

/// Converts a latency quantile from microseconds to milliseconds. Returns `None` if no request
/// succeeded, because 0 would look like a fast result.
pub(super) fn milliseconds(latency: &Latency, us: u64) -> Option<f64> {
    (latency.count > 0).then_some(us as f64 / 1_000.0)
}

/// Returns the request types that get a latency chart. The ADDs of the initial pods, and the adding
/// and removing of nodes, yield too few points for a useful chart. They are included only if there
/// are no other requests.
fn timed_requests<'a>(reports: &[&'a Report]) -> BTreeSet<&'a str> {
    let points = reports.iter().flat_map(|report| &report.timeline);
    let requests = points.flat_map(|point| point.latency.keys().map(String::as_str));
    let (rare, usual): (BTreeSet<_>, _) =
        requests.partition(|request| [ADD_INITIAL, NODE].contains(request));
    if usual.is_empty() { rare } else { usual }
}

fn p99_threshold(report: &Report, request: &str) -> Option<f64> {
    let thresholds = report.scenario.thresholds();
    match request {
        ADD | TRANSACTION => thresholds.add_p99_ms,
        DEL => thresholds.del_p99_ms,
        HAND_OVER => thresholds.hand_over_p99_ms,
        _ => None,
    }
}

fn rates(points: &[Point]) -> Vec<Series> {
    let requests = points.iter().flat_map(|point| point.per_second.keys());
    // Leave out the moves of static addresses from one pod to the next. Each move consists of a DEL
    // and an ADD, which already have their own lines in the chart.
    by_name(
        requests.filter(|request| *request != HAND_OVER),
        points,
        |point, request| Some(point.per_second.get(request).copied().unwrap_or(0.0)),
    )
}

fn failures(points: &[Point]) -> Vec<Series> {
    let causes = points.iter().flat_map(|point| point.failed.keys());
    let series = by_name(causes, points, |point, cause| {
        // Divide by at least a quarter of a second, because the last interval can be very short.
        Some(
            point
                .failed
                .get(cause)
                .map_or(0.0, |count| *count as f64 / point.seconds.max(0.25)),
        )
    });
    if series.is_empty() {
        vec![Series::new("no failures", points, |_| Some(0.0))]
    } else {
        series
    }
}

fn percentiles(points: &[Point], request: &str) -> Vec<Series> {
    let series = |name, us: fn(&Latency) -> u64| {
        Series::new(name, points, |point| {
            let latency = point.latency.get(request)?;
            milliseconds(latency, us(latency))
        })
    };
    vec![
        series("p50", |took| took.p50_us),
        series("p90", |took| took.p90_us),
        series("p99", |took| took.p99_us),
    ]
}

/// Returns one series for each address state. Free addresses are left out, because in a large
/// subnet they would dwarf the other states.
fn states(points: &[Point]) -> Vec<Series> {
    let all = points
        .iter()
        .flat_map(|point| point.addresses.values().flatten());
    let used = all.filter(|(state, count)| *state != "free" && **count > 0);
    by_name(used.map(|(state, _)| state), points, |point, state| {
        let counts = point
            .addresses
            .values()
            .filter_map(|states| states.get(state));
        (!point.addresses.is_empty()).then(|| counts.map(|count| *count as f64).sum())
    })
}

fn usages(points: &[Point]) -> Vec<Series> {
    let subnets = points.iter().flat_map(|point| point.addresses.keys());
    let mut series = by_name(subnets, points, |point, subnet| {
        point.addresses.get(subnet).map(used_percent)
    });
    series.sort_by(|a, b| b.peak().total_cmp(&a.peak()));
    series.truncate(SUBNETS_MAX);
    series
}

fn by_name<'a>(
    names: impl Iterator<Item = &'a String>,
    points: &[Point],
    value: fn(&Point, &str) -> Option<f64>,
) -> Vec<Series> {
    let names = names.collect::<BTreeSet<_>>().into_iter();
    names
        .map(|name| Series::new(name, points, |point| value(point, name)))
        .collect()
}

// === impl Chart ===

impl Chart {
    fn new(report: &Report, series: &dyn Fn(&[Point]) -> Vec<Series>) -> Self {
        let mut series = series(&report.timeline);
        series.retain(|line| line.values.iter().any(Option::is_some));
        Self {
            times_seconds: report
                .timeline
                .iter()
                .map(|point| point.at_seconds)
                .collect(),
            series,
            p99_threshold: None,
            elections_seconds: report
                .elections
                .iter()
                .map(|election| election.at_seconds)
                .collect(),
        }
    }
}

// === impl Series ===

impl Series {
    fn new(name: &str, points: &[Point], value: impl Fn(&Point) -> Option<f64>) -> Self {
        Self {
            name: name.to_owned(),
            values: points.iter().map(value).collect(),
        }
    }

    fn peak(&self) -> f64 {
        self.values.iter().flatten().copied().fold(0.0, f64::max)
    }
}
