//! Questions to a week of history, names in a log, and the map in a browser.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use berth_testkit_core::berthd::Server;
use berth_testkit_core::measurement::Target::{AtLeast, AtMost};
use berth_testkit_core::measurement::{Row, Section};
use serde::Deserialize;

use super::reports::{Latency, MIB, Ready};
use super::restart::now_ns;
use super::settings::Settings;
use super::{Bench, berth};
use crate::child::{self, Group};
use crate::error::{Error, Result};
use crate::workspace;

const EVENTS_JUDGED: u64 = 10_000_000;
const LIMIT: Duration = Duration::from_secs(30 * 60);
const QUESTIONS: [&str; 4] = [
    "who held an address",
    "all events of a pod",
    "a day of a node",
    "a week's holdings of an address",
];
const OF_A_NODE: &str = "first page of a node";
const ADDS: [&str; 5] = [
    "ADD alone",
    "ADD beside 8 clients, 10 questions/s each",
    "ADD beside 8 clients without a pause",
    "ADD without enrich",
    "ADD beside enrich",
];

#[derive(Deserialize)]
struct Report {
    events: u64,
    first_answers_at_ns: BTreeMap<String, u64>,
    index_seconds: f64,
    enrich: Enriched,
    latencies: BTreeMap<String, Latency>,
}

#[derive(Deserialize)]
struct Enriched {
    lines: u64,
    addresses: u64,
    named_lines: u64,
    seconds: f64,
    resident_peak_bytes: f64,
    fault: Option<String>,
}

#[derive(Deserialize)]
struct Frames {
    painted_ms: f64,
    frames_per_s: f64,
}

/// Ten for each address; a short run only shows that it works.
fn events(settings: &Settings) -> u64 {
    if settings.live * 10 >= EVENTS_JUDGED {
        EVENTS_JUDGED
    } else {
        100_000
    }
}

pub fn seconds(settings: &Settings) -> u32 {
    let round_seconds = 20 + (events(settings) / 300_000) as u32;
    (events(settings) / 40_000) as u32 + 10 + round_seconds * settings.rounds
}

pub(super) fn measure(bench: &Bench<'_>) -> Result<Section> {
    let events = events(bench.settings).to_string();
    let (mut servers, all) = berth::prepare(bench, 1)?;
    let server = &all[0];
    write_week(bench, &events, &server.data)?;
    let started_at_ns = now_ns();
    let since_start = |at_ns: u64| at_ns.saturating_sub(started_at_ns) as f64 / 1e9;
    berth::launch(bench, &mut servers, server, std::iter::empty::<&str>())?;
    let ready = bench
        .load
        .ready(&server.endpoint())?
        .report::<Ready>(&mut servers)?;
    let before = servers.resident_bytes();
    let running = bench.load.start(["berth-bench", "history"], |command| {
        command.args([
            "--endpoints",
            &server.endpoint(),
            "--events",
            &events,
            "--rounds",
            &bench.settings.rounds.to_string(),
        ]);
        command
            .arg("--berthctl")
            .arg(&bench.programs.berthctl)
            .env("TMPDIR", servers.root());
    })?;
    let report: Report = running.report(&mut servers)?;
    let mut rows = Vec::from(latencies(&report));
    let answers = &report.first_answers_at_ns;
    let enrich = &report.enrich;
    rows.extend([
        Row::new(
            "from the start to an answer about the oldest moment",
            "s",
            answers.keys(),
            answers.values().copied().map(since_start),
        )
        .target(AtMost(5.0)),
        Row::single(
            "from the start to serving",
            "s",
            since_start(ready.serving_at_ns),
        ),
        Row::single("indexing, in the background", "s", report.index_seconds),
        Row::single("berthctl enrich", "s", enrich.seconds).target(AtMost(20.0)),
        Row::single("its peak memory", "MB", enrich.resident_peak_bytes / 1e6)
            .target(AtMost(200.0)),
        Row::single("the server before", "MiB", before as f64 / MIB),
        Row::single(
            "the server after",
            "MiB",
            servers.resident_bytes() as f64 / MIB,
        ),
    ]);
    if bench.settings.browser {
        let frames = frames(server)?;
        rows.extend([
            Row::single("the map of a /16 is painted", "ms", frames.painted_ms)
                .target(AtMost(1_000.0)),
            Row::single("maps while the slider moves", "1/s", frames.frames_per_s)
                .target(AtLeast(10.0)),
        ]);
    }
    let log = format!(
        "The log has {} lines of one day, with {} addresses of pods; {} lines got a name. The server's files are in the page cache.",
        enrich.lines, enrich.addresses, enrich.named_lines
    );
    let title = format!("A week of history, {} events", report.events);
    Ok(Section::new(title, rows)
        .note("One replica; 2,000 ADDs arrive per second. The map needs Node.js and Chromium.")
        .note(log)
        .with_faults(enrich.fault.clone())
        .judged_if(report.events == EVENTS_JUDGED))
}

fn write_week(bench: &Bench<'_>, events: &str, data: &Path) -> Result<()> {
    let run = |name: &str, command: &mut Command| {
        let mut process = Group::start(command, name)?;
        let status = bench
            .interrupt
            .wait_for(name, LIMIT, || process.child().try_wait().ok().flatten())?;
        if !status.success() {
            return Err(Error::new(format!("{name} failed ({status}); see above")));
        }
        // The server must not wait for these writes.
        rustix::fs::sync();
        Ok(())
    };
    let name = "berth-long-history";
    let mut writer = child::tethered(&bench.programs.folder.join(name));
    let Some(folder) = &bench.settings.keep_history else {
        return run(name, writer.arg(data).arg(events));
    };
    let kept = folder.join(events);
    if !kept.exists() {
        let unfinished = kept.with_extension("unfinished");
        run(name, writer.arg(&unfinished).arg(events))?;
        std::fs::rename(unfinished, &kept)
            .map_err(|error| Error::system(kept.display(), &error))?;
    }
    run("cp", Command::new("cp").arg("-aT").arg(kept).arg(data))
}

fn latencies(report: &Report) -> [Row; 4] {
    let questions = Vec::from_iter(
        report
            .latencies
            .keys()
            .map(String::as_str)
            .filter(|name| !ADDS.contains(name)),
    );
    let row = |name, cases: &[&str], read: fn(&Latency) -> f64| {
        Row::new(
            name,
            "ms",
            cases,
            cases
                .iter()
                .map(|case| report.latencies.get(*case).map_or(f64::NAN, read) / 1e3),
        )
    };
    [
        row("p50", &questions, |latency| latency.p50_us)
            .ratio("first page of a namespace", OF_A_NODE, AtMost(3.0))
            .ratio("first page of a workload", OF_A_NODE, AtMost(3.0))
            .ratio("first page of a vSwitch", OF_A_NODE, AtMost(3.0)),
        row("p99", &questions, |latency| latency.p99_us)
            .target_of(QUESTIONS[0], AtMost(5.0))
            .target_of(QUESTIONS[1], AtMost(50.0))
            .target_of(QUESTIONS[2], AtMost(50.0))
            .target_of(QUESTIONS[3], AtMost(20.0)),
        row("p50", &ADDS, |latency| latency.p50_us),
        row("p99", &ADDS, |latency| latency.p99_us)
            .ratio(ADDS[1], ADDS[0], AtMost(1.1))
            .ratio(ADDS[2], ADDS[0], AtMost(1.1))
            .ratio(ADDS[4], ADDS[3], AtMost(2.0)),
    ]
}

/// NaN without Node.js or Chromium.
fn frames(server: &Server) -> Result<Frames> {
    let mut browser = Command::new("sh");
    browser.current_dir(workspace::root()?.join("tests/integration/tests/console/browser"));
    browser.args([
        "-c",
        &format!(
            "npm ci --silent --ignore-scripts && node frames.js http://{} load-0",
            server.listeners.metrics
        ),
    ]);
    let output = browser.output().ok();
    let frames = output.and_then(|output| serde_json::from_slice(&output.stdout).ok());
    Ok(frames.unwrap_or(Frames {
        painted_ms: f64::NAN,
        frames_per_s: f64::NAN,
    }))
}
