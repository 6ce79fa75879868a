//! The simulation itself: it repeats itself, it holds, and it does something.

use crate::judge::{GROUND, seed_holds, seeds};
use berth_raft::options::Mutant;
use berth_sim::plan::Plan;
use berth_sim::planted::Bug;
use berth_sim::run::Report;
use berth_sim::swarm;
use std::process::Command;

/// Far fewer than the stage of `cargo xtask test` runs.
const MOMENTS: u64 = 500;

fn plan(seed: u64) -> Plan {
    Plan {
        moments: MOMENTS,
        ..Plan::drawn(seed)
    }
}

/// Promise: some seeds hold, and they do what they are for.
#[test]
fn a_few_seeds_hold() {
    let reports: Vec<Report> = (1..=4).map(|seed| seed_holds(seed, &plan(seed))).collect();
    let events: u64 = reports.iter().map(|report| report.events).sum();
    assert!(events > 4_000, "{events} events");
    assert!(
        reports.iter().all(|report| report.checks > 100),
        "{reports:?}"
    );
}

/// Promise: a seed is the whole bug report: the same one gives the same run in another process, and another one another run.
#[test]
fn two_processes_make_the_same_run() {
    let trace = |seed: u64| {
        let output = Command::new(env!("CARGO_BIN_EXE_berth-sim"))
            .args(["--seed", &seed.to_string(), "--moments", "300"])
            .output()
            .expect("it runs");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let trace = text.split("trace ").nth(1).and_then(|rest| rest.get(..16));
        trace
            .map(str::to_owned)
            .unwrap_or_else(|| panic!("no trace in {text}"))
    };
    let first = trace(5);
    assert_eq!(first, trace(5));
    assert_ne!(first, trace(6), "the hash sees nothing");
}

/// Promise (negative control): a random schedule reports a broken rule. Any commit shows this bug.
#[test]
fn a_seed_reports_a_planted_bug() {
    for seed in seeds() {
        let mut plan = plan(seed);
        Bug::Replica(Mutant::SkipSync).plant(&mut plan);
        assert!(swarm::one(&GROUND, seed, &plan, false).result.is_err());
    }
}
