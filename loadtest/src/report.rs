//! Defines the report of a run, which is written as JSON for programs and as a table for people.

mod correctness;
pub mod elections;
mod forecast;
mod limit;
mod regression;
#[cfg(test)]
mod tests;
mod thresholds;
pub mod timeline;
mod trial;

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use crate::processes::ProcessCost;
pub use crate::recorder::Latency;
use crate::scenario::Scenario;
pub use correctness::Correctness;
pub use elections::Election;
pub use forecast::{Forecast, SubnetForecast};
pub(crate) use limit::used_percent;
pub use limit::{Limit, LimitKind};
pub use regression::Tolerance;
pub use thresholds::Verdict;
use timeline::Recording;
pub use timeline::{Point, Tester};
pub use trial::Trial;

// The names under which the kinds of requests appear in a report.
pub(crate) const ADD: &str = "ADD";
pub(crate) const ADD_INITIAL: &str = "ADD initial";
pub(crate) const ADD_STATIC: &str = "ADD static";
pub(crate) const DEL: &str = "DEL";
pub(crate) const HAND_OVER: &str = "hand-over";
pub(crate) const NODE: &str = "node";
pub const TRANSACTION: &str = "txn";
/// The failure cause of a pod that fits on no node.
pub(crate) const NO_ROOM: &str = "no node has room";

/// The system under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum System {
    Berth,
    /// Only Berth's own benchmark tests etcd.
    Etcd,
    Kubernetes,
}

impl fmt::Display for System {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(formatter)
    }
}

/// The complete results of one run.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Report {
    pub system: System,
    /// The version that the system under test reports.
    pub version: String,
    /// The number of Berth servers or etcd members.
    pub replicas: usize,
    pub request: String,
    /// The encoded size of one request message, without HTTP/2 overhead.
    pub payload_bytes: usize,
    /// The scenario that was run. Its kind, settings and seed determine the sequence of requests.
    pub scenario: Scenario,
    /// The measured rounds, in the order in which they ran.
    pub rounds: Vec<Round>,
    /// The results of checking the assigned addresses. `None` if the system's answers were not
    /// checked, as with etcd.
    pub correctness: Option<Correctness>,
    /// True if the run was complete and correct, and met its thresholds. Reports from older
    /// releases do not have this field, or any of the fields below it.
    #[serde(default)]
    pub passed: bool,
    /// True if a signal ended the run early. The report then covers the requests that had been
    /// answered.
    #[serde(default)]
    pub interrupted: bool,
    /// The time at which the timeline begins, in RFC 3339 format.
    pub started_at: Option<String>,
    /// A description of the tested cluster and its endpoints.
    pub target: Option<String>,
    #[serde(default)]
    pub elections: Vec<Election>,
    #[serde(default)]
    pub thresholds: Vec<Verdict>,
    /// If the run missed a threshold, the resource that caused this. In the report of a `search`,
    /// it refers to the failed trial with the lowest load.
    pub limit: Option<Limit>,
    /// The estimated peak use of the subnets. Only churn scenarios with simulated pods have a
    /// forecast.
    pub forecast: Option<Forecast>,
    pub tester: Option<Tester>,
    /// Remarks that a reader needs in order to interpret the result.
    #[serde(default)]
    pub notes: Vec<String>,
    /// If this report comes from `search`, its trials in the order in which they ran.
    #[serde(default)]
    pub search: Vec<Trial>,
    #[serde(default)]
    pub timeline: Vec<Point>,
}

/// The results of one measured period with a constant kind of load.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Round {
    /// The kind of load: "closed loop", "open loop" or "churn".
    pub mode: String,
    /// The number of concurrent requests. Set only for a closed loop.
    pub in_flight: Option<u32>,
    /// The requested arrival rate. Set only for an open loop.
    pub offered_per_second: Option<u32>,
    /// The measured length of the round.
    pub seconds: f64,
    /// The number of successful requests per second.
    pub per_second: f64,
    /// The latency of each kind of request: "ADD", "ADD initial", "ADD static", "DEL", "hand-over",
    /// "node" or "txn".
    pub latency: BTreeMap<String, Latency>,
    /// The number of failures, keyed by "REQUEST: cause".
    pub failed: BTreeMap<String, u64>,
    /// The CPU time and memory use of each watched process.
    pub cost: Vec<ProcessCost>,
}

impl Report {
    /// Builds a report from the measurements, and checks them against the scenario's thresholds.
    /// The caller fills in the details of the tested system.
    pub(crate) fn new(
        system: System,
        scenario: Scenario,
        rounds: Vec<Round>,
        recording: Recording,
    ) -> Self {
        let Recording { timeline, tester } = recording;
        let seconds = timeline.last().map_or(0.0, |point| point.at_seconds);
        let started_at = SystemTime::now() - Duration::from_secs_f64(seconds);
        let mut report = Self {
            system,
            version: String::new(),
            replicas: 0,
            request: String::new(),
            payload_bytes: 0,
            thresholds: thresholds::judge(
                scenario.thresholds(),
                &rounds,
                limit::fullest(&timeline).map(|usage| usage.used_percent()),
            ),
            scenario,
            rounds,
            correctness: None,
            passed: false,
            interrupted: false,
            started_at: Some(humantime::format_rfc3339_seconds(started_at).to_string()),
            target: None,
            elections: Vec::new(),
            limit: None,
            forecast: None,
            tester: Some(tester),
            notes: Vec::new(),
            search: Vec::new(),
            timeline,
        };
        report.passed = report.has_passed();
        report.limit = limit::find(&report);
        report
    }

    /// Adds a threshold check for the pods that were planned but never started, because the run
    /// ended first. At most `limit_percent` of the planned pods may have been skipped.
    pub(crate) fn judge_skipped(&mut self, limit_percent: f64, skipped: u64, begun: u64) {
        let percent = 100.0 * skipped as f64 / (skipped + begun).max(1) as f64;
        self.add_verdicts([Verdict::new(
            thresholds::SKIPPED_PERCENT,
            limit_percent,
            Some(percent),
        )]);
    }

    fn add_verdicts(&mut self, verdicts: impl IntoIterator<Item = Verdict>) {
        self.thresholds.extend(verdicts);
        self.passed = self.has_passed();
        self.limit = limit::find(self);
    }

    pub(crate) fn set_interrupted(&mut self, unanswered: u64) {
        self.interrupted = true;
        self.passed = false;
        if unanswered > 0 {
            self.notes.push(format!("{unanswered} request(s) had no answer when the run was interrupted, so the latencies lack them"));
        }
    }

    pub(crate) fn set_correctness(&mut self, correctness: Correctness) {
        self.correctness = Some(correctness);
        self.passed = self.has_passed();
    }

    /// Returns true if the run was complete and correct, and met its thresholds.
    pub fn has_passed(&self) -> bool {
        !self.interrupted && self.is_correct() && self.thresholds.iter().all(|verdict| verdict.met)
    }

    /// Returns the report's conclusions, one per line. The last line states whether the run passed.
    pub fn summary(&self) -> Vec<String> {
        let mut lines: Vec<String> = self.thresholds.iter().map(Verdict::line).collect();
        lines
            .extend(limit::fullest(&self.timeline).map(|usage| format!("fullest subnet: {usage}")));
        let forecast = self.forecast.iter().flat_map(Forecast::lines);
        lines.extend(forecast.map(|line| format!("forecast: {line}")));
        lines.extend(self.elections.iter().map(Election::line));
        lines.extend(self.tester.as_ref().map(Tester::line));
        lines.extend(self.notes.iter().map(|note| format!("note: {note}")));
        lines.extend(self.search.iter().map(Trial::line));
        lines.extend(
            self.limit
                .iter()
                .map(|limit| format!("limited by {}: {}", limit.kind, limit.text)),
        );
        lines.push(self.result());
        lines
    }

    pub(crate) fn result(&self) -> String {
        if self.has_faults() {
            return "FAILED: addresses were assigned wrongly".to_owned();
        }
        let missed = self.thresholds.iter().filter(|verdict| !verdict.met);
        // If the run was interrupted, do not count thresholds without a measurement as missed. The
        // run may have stopped before there was anything to measure.
        let missed: Vec<&str> = missed
            .filter(|verdict| verdict.measured.is_some() || !self.interrupted)
            .map(|verdict| verdict.name.as_str())
            .collect();
        let missed = (!missed.is_empty()).then(|| format!("missed {}", missed.join(", ")));
        let best = self.search.iter().rfind(|trial| trial.passed).map(|best| {
            format!(
                "the highest churn that met the thresholds is {}",
                best.load()
            )
        });
        if self.interrupted {
            let so_far = missed.or(best);
            return format!(
                "INTERRUPTED: so far, {}",
                so_far.as_deref().unwrap_or("no threshold was exceeded")
            );
        }
        match (missed, best) {
            (Some(missed), _) => format!("FAILED: {missed}"),
            _ if !self.is_correct() => {
                "FAILED: the addresses could not be compared with the servers'".to_owned()
            }
            (_, Some(best)) => format!("PASSED: {best}"),
            _ => "PASSED".to_owned(),
        }
    }

    pub(crate) fn has_faults(&self) -> bool {
        self.correctness
            .as_ref()
            .is_some_and(Correctness::has_faults)
    }

    /// Returns false if an address was assigned incorrectly, or if the final comparison with the
    /// servers could not be made.
    pub(crate) fn is_correct(&self) -> bool {
        let wrong = |correctness: &Correctness| !correctness.holds;
        !self.correctness.as_ref().is_some_and(wrong)
    }

    /// Returns a line that describes the tested system and the kind of request.
    pub(crate) fn heading(&self) -> String {
        if self.system == System::Kubernetes {
            return format!("{} {}, {}", self.system, self.version, self.request);
        }
        format!(
            "{} {}, {} replica(s), {} of {} bytes",
            self.system, self.version, self.replicas, self.request, self.payload_bytes
        )
    }

    /// Returns a line with the run's start time and target. Returns `None` for reports from older
    /// releases, which lack them.
    pub(crate) fn date_and_target(&self) -> Option<String> {
        Some(format!(
            "started {} against {}",
            self.started_at.as_ref()?,
            self.target.as_ref()?
        ))
    }

    pub fn table(&self) -> String {
        let mut text = self.heading() + "\n";
        text.extend(self.date_and_target().map(|line| line + "\n"));
        let head = [
            "round",
            "request",
            "done/s",
            "p50 ms",
            "p99 ms",
            "p99.9 ms",
            "failed",
            "cpu % / MiB",
        ];
        text += &row(&head.map(str::to_owned));
        for round in &self.rounds {
            text += &round.rows();
        }
        for round in &self.rounds {
            for (cause, count) in &round.failed {
                text += &format!("{count} failed ({}): {cause}\n", round.name());
            }
        }
        if let Some(correctness) = &self.correctness {
            text += &correctness.line(self.has_passed());
        }
        text + &self.summary().join("\n") + "\n"
    }
}

impl Round {
    /// Formats the round's results as one line, which is printed when the round ends.
    pub fn line(&self) -> String {
        let measured = self.latency.iter().filter(|(_, latency)| latency.count > 0);
        let latencies = measured
            .map(|(request, latency)| {
                let ms = |us: u64| us as f64 / 1_000.0;
                let p50 = ms(latency.p50_us);
                let p99 = ms(latency.p99_us);
                format!(", {request} p50 {p50:.2} ms p99 {p99:.2} ms")
            })
            .collect::<String>();
        let failed: u64 = self.failed.values().sum();
        let failed = if failed == 0 {
            String::new()
        } else {
            format!(", {failed} failed")
        };
        format!(
            "{}: {:.0}/s{latencies}{failed}",
            self.name(),
            self.per_second
        )
    }

    /// Returns the numbers of successful and failed requests whose names start with `prefix`.
    pub(crate) fn counts(&self, prefix: &str) -> (u64, u64) {
        let done = self
            .latency
            .iter()
            .filter(|(name, _)| name.starts_with(prefix));
        let failed = self
            .failed
            .iter()
            .filter(|(name, _)| name.starts_with(prefix));
        (
            done.map(|(_, latency)| latency.count).sum(),
            failed.map(|(_, count)| count).sum(),
        )
    }

    pub(crate) fn name(&self) -> String {
        match (self.in_flight, self.offered_per_second) {
            (Some(in_flight), _) => format!("{in_flight} in flight"),
            (_, Some(offered)) => format!("{offered}/s offered"),
            _ => self.mode.clone(),
        }
    }

    fn rows(&self) -> String {
        let ms = |us: u64| format!("{:.2}", us as f64 / 1_000.0);
        let costs = self
            .cost
            .iter()
            .map(|cost| {
                let mebibytes = cost.resident_bytes >> 20;
                format!("{} {:.0}/{mebibytes}", cost.name, cost.cpu_percent)
            })
            .collect::<Vec<_>>()
            .join(" ");
        let mut text = String::new();
        for (at, (request, latency)) in self.latency.iter().enumerate() {
            let first = |text: &str| {
                if at == 0 {
                    text.to_owned()
                } else {
                    String::new()
                }
            };
            let rate = latency.count as f64 / self.seconds;
            let decimals = if 0.0 < rate && rate < 1.0 { 2 } else { 0 };
            text += &row(&[
                first(&self.name()),
                request.clone(),
                format!("{rate:.decimals$}"),
                ms(latency.p50_us),
                ms(latency.p99_us),
                ms(latency.p999_us),
                self.counts(&format!("{request}:")).1.to_string(),
                first(&costs),
            ]);
        }
        text
    }
}

fn row(cells: &[String; 8]) -> String {
    let [round, request, rate, p50, p99, p999, failed, costs] = cells;
    let line = format!(
        "{round:<16} {request:<11} {rate:>9} {p50:>9} {p99:>9} {p999:>9} {failed:>7}  {costs}"
    );
    format!("{}\n", line.trim_end())
}
