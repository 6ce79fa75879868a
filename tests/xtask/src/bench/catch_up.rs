//! A replica with many live allocations takes its snapshots under load, and then gets a second member: under load, and when it is idle.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use berth_testkit_core::berthd::Server;
use berth_testkit_core::measurement::Target::AtMost;
use berth_testkit_core::measurement::{Row, Section, median};
use rustix::process::Signal;
use serde::Deserialize;

use super::load;
use super::reports::Latency;
use super::servers::Servers;
use super::settings::LIVE_JUDGED;
use super::{Bench, berth};
use crate::child;
use crate::error::{Error, Result};

/// Arrivals per second under which snapshots are taken.
const OFFERED: u32 = 2_000;
/// A window is measured for so long; most have no snapshot in them.
pub(super) const WINDOW_SECONDS: u32 = 4;
/// The load runs for so long before a member joins.
const CALM_SECONDS: u32 = 10;
/// A member that has not caught up within this is broken.
const LIMIT: Duration = Duration::from_secs(5 * 60);
const LOOK_EVERY: Duration = Duration::from_millis(100);
const WINDOWS: [&str; 2] = ["with a snapshot", "without one"];

/// What `berthctl member list` prints.
#[derive(Deserialize)]
struct Members {
    members: Vec<Member>,
}

#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
enum Role {
    Voter,
    #[serde(other)]
    Other,
}

#[derive(Deserialize)]
struct Member {
    name: String,
    role: Role,
    matched_index: Option<u64>,
    history_revision: Option<u64>,
}

/// The seconds of the load tester's report.
#[derive(Deserialize)]
struct Timeline {
    timeline: Vec<Second>,
}

#[derive(Deserialize)]
struct Second {
    at_seconds: f64,
    latency: BTreeMap<String, Latency>,
}

/// Fills one replica, looks at windows of an open loop, then lets a member join.
pub(super) fn measure(bench: &Bench<'_>) -> Result<Section> {
    let live = bench.settings.live;
    let (mut servers, all) = berth::prepare(bench, 3)?;
    let first = &all[0];
    berth::launch(bench, &mut servers, first, ["--dev"])?;
    let mut faults = Vec::from_iter(bench.load.fill(&mut servers, live)?.fault(live));
    let mut p99_ms: [Vec<f64>; 2] = Default::default();
    let mut snapshot_seconds = Vec::new();
    for _ in 0..bench.settings.windows {
        let before = Snapshots::of(first.listeners.metrics)?;
        let run = bench.load.offered(&mut servers, OFFERED, WINDOW_SECONDS)?;
        let after = Snapshots::of(first.listeners.metrics)?;
        let has_ended = after.index > before.index;
        let is_calm = !(has_ended || before.is_running || after.is_running);
        p99_ms[usize::from(is_calm)].extend(
            run.rounds
                .iter()
                .map(|round| round.ms(|latency| latency.p99_us)),
        );
        snapshot_seconds.extend(has_ended.then_some(after.seconds));
        faults.extend(run.faults());
    }
    let mut rows = Vec::from(compare_windows(p99_ms));
    rows.push(Row::single("a snapshot", "s", median(snapshot_seconds)));
    rows.push(join_under_load(bench, &mut servers, &all)?);
    let begun = Instant::now();
    berth::launch(
        bench,
        &mut servers,
        &all[1],
        ["--join", &first.peer_endpoint()],
    )?;
    rows.extend(caught_up(bench, &first.endpoint(), &all[1].name, begun)?);
    servers.end(Signal::TERM, LIMIT, bench.interrupt)?;
    let title = format!("Snapshots and a new member, {live} live allocations");
    let section = Section::new(title, rows).note(format!(
        "One replica under {OFFERED} ADDs/s offered; medians of windows of {WINDOW_SECONDS} s. A snapshot counts from its freezing until \
         its last chunk was handed to the log's disk. Then a second replica joins with an empty directory, on the same machine; its time \
         is from exec. It does so under the same load, where it yields the processor, and again without any."
    ));
    Ok(section.with_faults(faults).judged_if(live >= LIVE_JUDGED))
}

/// The last of the servers joins while ADDs arrive, and is removed again. Compares the medians of each second's p99.
fn join_under_load(bench: &Bench<'_>, servers: &mut Servers, all: &[Server]) -> Result<Row> {
    let endpoint = all[0].endpoint();
    let new = &all[2];
    let revision = || Snapshots::of(all[0].listeners.metrics).map(|now| now.revision);
    let before = revision()?;
    let load_seconds = || revision().map(|now| (now - before) / f64::from(OFFERED));
    let seconds = CALM_SECONDS + bench.settings.windows * WINDOW_SECONDS;
    let running = bench.load.start(load::RUN, |command| {
        command.args(["--endpoints", &endpoint, "--scenario", "allocate"]);
        command.args(["--in-flight", "", "--open-loop", &OFFERED.to_string()]);
        command.args(["--seconds", &seconds.to_string(), "--warm-up-seconds", "1"]);
    })?;
    let began = bench.interrupt.wait_for("the ADDs", LIMIT, || {
        std::thread::sleep(LOOK_EVERY);
        load_seconds()
            .ok()
            .filter(|now| *now >= CALM_SECONDS.into())
    })?;
    // A real member has a machine of its own.
    let mut command = child::tethered("nice".as_ref());
    command.args(["-n", "19"]).arg(&bench.programs.berthd);
    new.configure(&mut command)
        .args(["--log-filter", "warn", "--join", &all[0].peer_endpoint()]);
    servers.start(&new.name, new.endpoint(), &mut command)?;
    let is_voter = |member: &Member| member.name == new.name && member.role == Role::Voter;
    let ended = bench.interrupt.wait_for("the new member", LIMIT, || {
        std::thread::sleep(10 * LOOK_EVERY);
        let now = members(bench, &endpoint).ok()?;
        load_seconds()
            .ok()
            .filter(|_| now.members.iter().any(is_voter))
    })?;
    let report: Timeline = running.report(servers)?;
    berthctl(
        bench,
        &endpoint,
        &["member", "remove", &new.name, "--force"],
    )?;
    servers.forget_ended(LIMIT, bench.interrupt)?;
    let p99_ms = [began..ended, 0.0..began].map(|period| {
        let within = report
            .timeline
            .iter()
            .filter(|second| period.contains(&second.at_seconds));
        median(within.filter_map(|second| Some(second.latency.get("ADD")?.p99_us / 1e3)))
    });
    let cases = ["during a join", "before it"];
    Ok(Row::new("p99", "ms", cases, p99_ms).ratio(cases[0], cases[1], AtMost(2.0)))
}

fn compare_windows(p99_ms: [Vec<f64>; 2]) -> [Row; 2] {
    let counts = p99_ms.each_ref().map(|windows| windows.len() as f64);
    let target = (!counts.contains(&0.0)).then_some(AtMost(1.3));
    [
        Row::new("windows", "", WINDOWS, counts),
        Row::new("p99", "ms", WINDOWS, p99_ms.map(median)).ratio(WINDOWS[0], WINDOWS[1], target),
    ]
}

/// Until the new member has everything that there was when it began, and until it has its vote, which needs the history too.
fn caught_up(bench: &Bench<'_>, endpoint: &str, name: &str, begun: Instant) -> Result<[Row; 2]> {
    let wanted = members(bench, endpoint)?
        .members
        .iter()
        .filter_map(|member| member.matched_index)
        .max()
        .unwrap_or(0);
    let mut ledger_seconds = None;
    let voter_seconds = bench.interrupt.wait_for("the new member", LIMIT, || {
        std::thread::sleep(LOOK_EVERY);
        // While the membership changes nobody may answer for a moment.
        let now = members(bench, endpoint).ok()?;
        let member = now.members.iter().find(|member| member.name == name)?;
        let seconds = begun.elapsed().as_secs_f64();
        if member.matched_index? >= wanted {
            ledger_seconds.get_or_insert(seconds);
        }
        (member.role == Role::Voter && member.history_revision.is_some()).then_some(seconds)
    })?;
    Ok([
        Row::single(
            "a new member has the ledger",
            "s",
            ledger_seconds.unwrap_or(f64::NAN),
        )
        .target(AtMost(20.0)),
        Row::single("it has the history and its vote", "s", voter_seconds),
    ])
}

fn members(bench: &Bench<'_>, endpoint: &str) -> Result<Members> {
    serde_json::from_slice(&berthctl(bench, endpoint, &["member", "list"])?)
        .map_err(|error| Error::new(format!("berthctl's answer is no JSON: {error}")))
}

fn berthctl(bench: &Bench<'_>, endpoint: &str, words: &[&str]) -> Result<Vec<u8>> {
    let mut command = Command::new(&bench.programs.berthctl);
    command.args(["-o", "json", "--timeout", "2s", "--endpoint", endpoint]);
    let output = command.args(words).stdin(Stdio::null()).output();
    let output = output.map_err(|error| Error::system("cannot run berthctl", &error))?;
    Ok(output.stdout)
}

/// What a replica's metrics say of its newest snapshot.
struct Snapshots {
    /// The ledger's newest.
    revision: f64,
    index: f64,
    seconds: f64,
    /// The next one.
    is_running: bool,
}

impl Snapshots {
    fn of(metrics: SocketAddr) -> Result<Self> {
        let failed = |error| Error::system("cannot read the metrics", &error);
        let mut stream = TcpStream::connect(metrics).map_err(failed)?;
        let request =
            format!("GET /metrics HTTP/1.1\r\nHost: {metrics}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).map_err(failed)?;
        let mut text = String::new();
        stream.read_to_string(&mut text).map_err(failed)?;
        let line = |begin: &str| {
            let line = text.lines().find_map(|line| line.strip_prefix(begin));
            let number = line.and_then(|rest| rest.trim().parse::<f64>().ok());
            number.ok_or_else(|| Error::new(format!("the metrics have no {begin}")))
        };
        Ok(Self {
            revision: line("berth_revision ")?,
            index: line("berth_raft{number=\"snapshot_index\"}")?,
            seconds: line("berth_raft_snapshot_seconds")?,
            is_running: line("berth_raft{number=\"is_taking_snapshot\"}")? > 0.0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Section, compare_windows};

    /// Promise: windows with a snapshot are compared with those without one; without both kinds there is no verdict.
    #[test]
    fn windows_are_told_apart() {
        let verdicts = |p99_ms| Section::new("", compare_windows(p99_ms)).verdicts();
        assert_eq!(verdicts([vec![7.0], vec![6.0]]), [true]);
        assert_eq!(verdicts([vec![9.0], vec![6.0]]), [false]);
        assert!(verdicts([vec![], vec![6.0]]).is_empty());
    }
}
