//! The stream to the nodes: how soon a change reaches all of them, what they cost the servers, and one real agent among them.

mod agent;

use std::net::Ipv4Addr;

use berth_testkit_core::measurement::Target::{AtLeast, AtMost};
use berth_testkit_core::measurement::{Row, Section, median};
use serde::Deserialize;

use super::drills::NEEDS_ROOT;
use super::reports::Latency;
use super::servers::Servers;
use super::settings::Settings;
use super::tls::Authority;
use super::{Bench, berth};
use crate::error::{Error, Result};
use agent::Namespaces;

/// The two clusters for which there are targets.
pub const SIZES: [Size; 2] = [
    Size {
        nodes: 1_000,
        pods: 30_000,
    },
    Size {
        nodes: 5_000,
        pods: 150_000,
    },
];
/// For a run that only shows that it works.
pub const QUICK_SIZES: [Size; 2] = [
    Size {
        nodes: 20,
        pods: 1_000,
    },
    Size {
        nodes: 50,
        pods: 2_000,
    },
];
/// The rate of ADDs with watchers, to that without; rounds differ by as much.
const RATE_KEPT: f64 = 0.95;

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Size {
    nodes: u32,
    pods: u64,
}

#[derive(Default, Deserialize)]
struct Report {
    nodes: u32,
    pods: u64,
    spare_node: String,
    pod_cidr: String,
    snapshots_seconds: f64,
    resumed: f64,
    reached_all: Option<Latency>,
    calls_per_second: f64,
    main_thread_us: Option<f64>,
    faults: Vec<String>,
    #[serde(skip)]
    server_peak_bytes: f64,
}

/// To start three servers, and to make their nodes and pods.
fn setup_seconds(size: Size) -> u32 {
    2 + size.nodes / 150
}

/// ADDs are counted for half as long as elsewhere, and changes for twice as long: the p99 needs more than a thousand.
fn lengths(settings: &Settings) -> (u32, u32) {
    if settings.network_sizes == QUICK_SIZES {
        return (1, 1);
    }
    (
        settings.seconds.div_ceil(2).min(60),
        (2 * settings.seconds).min(60),
    )
}

pub fn seconds(settings: &Settings) -> u32 {
    let [small, large] = settings.network_sizes;
    let (adds, changes) = lengths(settings);
    2 * settings.rounds * (setup_seconds(small) + adds)
        + setup_seconds(small)
        + setup_seconds(large)
        + 2 * changes
}

pub(super) fn measure(bench: &Bench<'_>) -> Result<Vec<Section>> {
    let namespaces = Namespaces::enter(bench.interrupt)?;
    let tls = bench.authority()?;
    let run = Run {
        bench,
        tls: tls.as_ref(),
        address: namespaces
            .as_ref()
            .map_or(Ipv4Addr::LOCALHOST, |_| agent::SERVERS),
    };
    let [small, large] = bench.settings.network_sizes;
    let (adds, changes) = lengths(bench.settings);
    let mut unwatched = Vec::new();
    let mut watched = Vec::new();
    for _ in 0..bench.settings.rounds {
        unwatched.push(run.load(small, "adds-unwatched", adds)?.1);
        watched.push(run.load(small, "adds", adds)?.1);
    }
    let small = run.load(small, "changes", changes)?.1;
    let (servers, large) = run.load(large, "changes", changes)?;
    let agent = match &namespaces {
        Some(namespaces) => agent::measure(bench, namespaces, &servers, run.tls, &large)?,
        None => Section::skipped(agent::TITLE, NEEDS_ROOT),
    };
    let sections = [
        summarise_changes(&[small, large], bench.settings.tls),
        summarise_adds(&[unwatched, watched]),
        agent,
    ];
    Ok(sections
        .map(|section| section.judged_if(bench.settings.network_sizes == SIZES))
        .into())
}

fn summarise_changes(reports: &[Report; 2], tls: bool) -> Section {
    let cases = reports
        .each_ref()
        .map(|report| format!("{} nodes", report.nodes));
    let row = |name, unit, read: &dyn Fn(&Report) -> f64| {
        Row::new(name, unit, &cases, reports.iter().map(read))
    };
    let ms = |name, read: fn(Latency) -> f64| {
        row(name, "ms", &|report| {
            report.reached_all.map_or(f64::NAN, read) / 1e3
        })
    };
    let rows = [
        row("pods", "", &|report| report.pods as f64),
        row("changes", "1/s", &|report| report.calls_per_second),
        ms("p50", |latency| latency.p50_us),
        ms("p99", |latency| latency.p99_us).target_of(&cases[0], AtMost(1_000.0)),
        ms("longest", |latency| latency.max_us),
        row("all snapshots", "s", &|report| report.snapshots_seconds),
        row("streams resumed", "", &|report| report.resumed),
        row("largest server", "MB", &|report| {
            report.server_peak_bytes / 1e6
        }),
    ];
    let tls = if tls { "mutual TLS" } else { "no TLS" };
    Section::new("The stream: a change reaches every node", rows)
        .with_faults(reports.iter().flat_map(|report| report.faults.clone()))
        .note(format!(
            "Three replicas, {tls}. The load tester plays the nodes, each on a connection of its own. No address is warm, so every ADD \
             and DEL changes a location. Timed from when the caller has the answer of the ADD or DEL until the last node has received \
             a synced update with that revision. Memory is the peak."
        ))
}

fn summarise_adds(rounds: &[Vec<Report>; 2]) -> Section {
    let cases = ["no node watches", "all nodes watch"];
    let row = |name, unit, read: fn(&Report) -> f64| {
        Row::new(
            name,
            unit,
            cases,
            rounds
                .iter()
                .map(|reports| median(reports.iter().map(read))),
        )
    };
    let mut rows = vec![
        row("rate", "1/s", |report| report.calls_per_second).ratio(
            cases[1],
            cases[0],
            AtLeast(RATE_KEPT),
        ),
        row("the leader's main thread", "µs per ADD", |report| {
            report.main_thread_us.unwrap_or(f64::NAN)
        }),
    ];
    rows.extend((0..rounds[0].len()).map(|at| {
        Row::new(
            format!("round {}", at + 1),
            "1/s",
            cases,
            rounds.iter().map(|reports| reports[at].calls_per_second),
        )
    }));
    let title = format!("ADDs beside {} watching nodes", rounds[0][0].nodes);
    let faults = rounds
        .iter()
        .flatten()
        .flat_map(|report| report.faults.clone());
    Section::new(title, rows).with_faults(faults).note(
        "256 ADDs in flight; medians of alternating rounds, each on a new cluster. Every ADD goes to every node, and the nodes share the \
         servers' processors.",
    )
}

struct Run<'a> {
    bench: &'a Bench<'a>,
    tls: Option<&'a Authority>,
    address: Ipv4Addr,
}

impl Run<'_> {
    /// On a new cluster, which ends when it is dropped.
    fn load(&self, size: Size, load: &str, seconds: u32) -> Result<(Servers, Report)> {
        let bench = self.bench;
        let Size { nodes, pods } = size;
        let (mut servers, _) = berth::start_at(bench, 3, self.tls, self.address)?;
        let certificates = servers.folder("nodes");
        std::fs::create_dir(&certificates).map_err(|error| {
            Error::system(format!("cannot make {}", certificates.display()), &error)
        })?;
        let running = bench.load.start(["berth-bench", "network"], |command| {
            command.args(["--endpoints", &servers.endpoints(), "--load", load]);
            command.args(["--nodes", &nodes.to_string(), "--pods", &pods.to_string()]);
            command.args(["--seconds", &seconds.to_string()]);
            for process in servers.processes() {
                command.args(["--watch", &process]);
            }
            if let Some([certificate, key]) = self.tls.map(Authority::own_files) {
                command
                    .arg("--tls-ca")
                    .arg(certificate)
                    .arg("--tls-ca-key")
                    .arg(key);
                command.arg("--certificates").arg(&certificates);
            }
        })?;
        let mut report: Report = running.report(&mut servers)?;
        report.server_peak_bytes = servers.resident_peak_bytes() as f64;
        Ok((servers, report))
    }
}

#[cfg(test)]
mod tests {
    use super::{Latency, Report, summarise_adds, summarise_changes};

    /// Promise: each missed target and each fault is seen; a good run has none (negative control).
    #[test]
    fn targets_and_faults_are_seen() {
        let report = |slowdown: f64, faults| Report {
            reached_all: Some(Latency {
                p99_us: 600_000.0 * slowdown,
                ..Latency::default()
            }),
            calls_per_second: 100.0 / slowdown,
            faults,
            ..Report::default()
        };
        for (slowdown, faults) in [(1.01, vec![]), (2.0, vec!["lost".to_owned()])] {
            let judged = || report(slowdown, faults.clone());
            for section in [
                summarise_changes(&[judged(), report(1.0, vec![])], true),
                summarise_adds(&[vec![report(1.0, vec![])], vec![judged()]]),
            ] {
                assert_eq!(section.verdicts(), [faults.is_empty()]);
                assert_eq!(section.faults, faults);
            }
        }
    }
}
