//! One and three replicas of Berth, and three members of etcd, in turns under the same loads.

use berth_testkit_core::measurement::Target::{AtLeast, AtMost};
use berth_testkit_core::measurement::{Row, Section, median, percentile};

use super::reports::{Cost, MIB, ROLES, Round, Run};
use super::{Bench, berth, etcd};
use crate::error::Result;

const ONE: &str = "one replica";
const THREE: &str = "three replicas";
const ETCD: &str = "etcd";
/// So many requests are in flight in the load that most targets are for.
const FULL_LOAD: u32 = 256;
/// A server's threads, and what they do.
const THREADS: [(&str, &str); 5] = [
    ("berthd", "gRPC, actors and links"),
    ("berth-raft", "raft and ledger"),
    ("berth-log", "log"),
    ("sled-io", "sled's writers"),
    ("history", "history"),
];

/// One load: its rounds on one replica, on three, and on etcd, which may have none.
pub struct Step<'a>(pub [Vec<&'a Round>; 3]);

pub(super) fn measure(bench: &Bench<'_>) -> Result<Vec<Section>> {
    let runs = take_turns(bench)?;
    let mut sections = vec![method(bench, &runs)];
    for (at, first) in runs[0][0].rounds.iter().enumerate() {
        let step = Step(
            runs.each_ref()
                .map(|runs| runs.iter().filter_map(|run| run.rounds.get(at)).collect()),
        );
        sections.push(step.speed(first));
        if first.in_flight == Some(FULL_LOAD) {
            sections.push(step.budget());
        }
    }
    Ok(sections)
}

fn take_turns(bench: &Bench<'_>) -> Result<[Vec<Run>; 3]> {
    let authority = bench.authority()?;
    let tls = authority.as_ref();
    let mut runs: [Vec<Run>; 3] = Default::default();
    for round in 1..=bench.settings.rounds {
        let announce = |system| {
            bench.progress.say(&format!(
                "{system}, round {round} of {}",
                bench.settings.rounds
            ))
        };
        for (runs, (system, replicas)) in runs.iter_mut().zip([(ONE, 1), (THREE, 3)]) {
            announce(system);
            let (servers, _) = berth::start(bench, replicas, tls)?;
            runs.push(bench.load.allocate(servers, tls)?);
        }
        if let Some(etcd) = bench.etcd {
            announce(ETCD);
            runs[2].push(bench.load.transact(etcd.start(bench.data, tls)?, tls)?);
        }
    }
    Ok(runs)
}

fn method(bench: &Bench<'_>, runs: &[Vec<Run>; 3]) -> Section {
    let settings = bench.settings;
    let tls = if settings.tls {
        "with mutual TLS for clients and between replicas"
    } else {
        "without TLS"
    };
    let mut section = Section::new("ADDs under load", [])
        .note(format!(
            "Medians of {} rounds of {} s each, {tls}. The systems take turns, and only one runs at a time. The busiest server counts as \
             the leader, and the followers are added up. Memory is resident at the end of a load.",
            settings.rounds, settings.seconds
        ))
        .note(format!("Berth {}: {}.", runs[0][0].version, berth::DURABLE));
    if let Some(run) = runs[2].first() {
        section = section.note(format!(
            "etcd {}, three members: {}.",
            run.version,
            etcd::DURABLE
        ));
    }
    section.with_faults(runs[..2].iter().flatten().flat_map(Run::faults))
}

impl Step<'_> {
    /// The median of each system's rounds.
    pub fn row(&self, name: &str, unit: &str, read: impl Fn(&Round) -> f64) -> Row {
        self.summary(name, unit, |rounds| {
            median(rounds.iter().map(|round| read(round)))
        })
    }

    /// Failures, processor time and memory.
    pub fn costs(&self) -> Vec<Row> {
        let mut rows = vec![self.summary("failed requests", "", |rounds| {
            rounds.iter().map(|round| round.failures()).sum()
        })];
        for (at, role) in ROLES.into_iter().enumerate() {
            rows.push(self.row(role, "% of a core", |round| {
                round.by_role(|cost| cost.cpu_percent)[at]
            }));
            rows.push(self.row(role, "MiB", |round| {
                round.by_role(|cost| cost.resident_bytes / MIB)[at]
            }));
        }
        rows
    }

    fn has_etcd(&self) -> bool {
        !self.0[2].is_empty()
    }

    fn summary(&self, name: &str, unit: &str, read: impl Fn(&[&Round]) -> f64) -> Row {
        let cases = [ONE, THREE]
            .into_iter()
            .chain(self.has_etcd().then_some(ETCD));
        Row::new(name, unit, cases, self.0.iter().map(|rounds| read(rounds)))
    }

    fn speed(&self, load: &Round) -> Section {
        let is_full = load.in_flight == Some(FULL_LOAD);
        let mut rate = self.row("rate", "1/s", |round| round.per_second);
        let mut p99 = self.row("p99", "ms", |round| round.ms(|latency| latency.p99_us));
        if is_full {
            rate = rate.target_of(ONE, AtLeast(20_000.0));
        }
        if self.has_etcd() {
            p99 = p99.ratio(
                THREE,
                ETCD,
                (load.in_flight == Some(1)).then_some(AtMost(1.0)),
            );
            rate = match load.in_flight {
                Some(1) => rate.ratio(THREE, ETCD, AtLeast(1.2)),
                Some(FULL_LOAD) => rate.ratio(THREE, ETCD, AtLeast(2.5)),
                _ => rate.ratio(THREE, ETCD, None),
            };
        }
        let extreme = |name, percent| {
            self.summary(name, "1/s", |rounds| {
                percentile(rounds.iter().map(|round| round.per_second), percent)
            })
        };
        let rows = [
            rate,
            extreme("slowest round", 0),
            extreme("fastest round", 100),
            self.row("p50", "ms", |round| round.ms(|latency| latency.p50_us)),
            p99,
            self.row("p99.9", "ms", |round| round.ms(|latency| latency.p999_us)),
        ];
        let title = match load.in_flight {
            Some(count) => format!("{count} in flight"),
            None => format!("{}/s offered", load.offered_per_second.unwrap_or(0)),
        };
        Section::new(title, rows.into_iter().chain(self.costs()))
    }

    fn budget(&self) -> Section {
        let [_, berth, etcd] = &self.0;
        let mut rows = Vec::from(THREADS.map(|(thread, work)| {
            per_request(&format!("Berth: {work}"), berth, |cost| {
                cost.cpu_seconds_by_thread
                    .get(thread)
                    .copied()
                    .unwrap_or(0.0)
            })
        }));
        rows.push(per_request("Berth: whole processes", berth, |cost| {
            cost.cpu_seconds
        }));
        if self.has_etcd() {
            rows.push(per_request("etcd: whole processes", etcd, |cost| {
                cost.cpu_seconds
            }));
        }
        let title = format!("Processor time per request, three replicas, {FULL_LOAD} in flight");
        Section::new(title, rows).note(
            "User and system time. Whole processes include snapshots. Both systems get the same client: one HTTP/2 connection to the \
             leader, one gRPC call per request.",
        )
    }
}

fn per_request(name: &str, rounds: &[&Round], seconds: impl Fn(&Cost) -> f64) -> Row {
    let shares =
        [0, 1, 2].map(|role| {
            median(rounds.iter().map(|round| {
                round.by_role(&seconds)[role] * 1e6 / (round.per_second * round.seconds)
            }))
        });
    Row::new(
        name,
        "µs",
        ROLES.into_iter().chain(["sum"]),
        shares.into_iter().chain([shares.iter().sum()]),
    )
}

#[cfg(test)]
mod tests {
    use super::{FULL_LOAD, Round, Step};
    use crate::bench::reports::Latency;

    fn round(per_second: f64, p99_us: f64) -> Round {
        let latency = Latency {
            p99_us,
            ..Latency::default()
        };
        Round {
            in_flight: Some(FULL_LOAD),
            per_second,
            latency: [("ADD".into(), latency)].into(),
            ..Round::default()
        }
    }

    /// Promise: the medians of the rounds are judged, and each missed target shows (negative control).
    #[test]
    fn medians_are_judged() {
        let three = [5_000.0, 25_000.0, 20_000.0].map(|rate| round(rate, 3.0));
        let verdicts = |one: Round, etcd: Round| {
            Step([vec![&one], three.iter().collect(), vec![&etcd]])
                .speed(&one)
                .verdicts()
        };
        assert_eq!(
            verdicts(round(25_000.0, 1.0), round(5_000.0, 10.0)),
            [true; 2]
        );
        assert_eq!(
            verdicts(round(15_000.0, 1.0), round(9_000.0, 7.0)),
            [false; 2]
        );
    }
}
