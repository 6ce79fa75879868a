//! The simulation itself: it repeats itself, it holds, and it does something.

use crate::judge::{GROUND, seed_holds, seeds};
use berth_domain::command::CommandKind;
use berth_domain::planted::Planted;
use berth_raft::options::Mutant;
use berth_sim::plan::Plan;
use berth_sim::planted;
use berth_sim::planted::Bug;
use berth_sim::run::Report;
use berth_sim::swarm;
use berth_testkit_core::repetitions;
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
    let mut reports: Vec<Report> = Vec::new();
    let mut events = 0;
    for seed in 1..=4 {
        let report = seed_holds(seed, &plan(seed));
        events += report.events;
        reports.push(report);
        if seed >= repetitions(2, 4) && events > 4_000 {
            break;
        }
    }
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

/// Promise: the administrator sends every command that the ledger has. A new one needs a line in `src/admin/`.
#[test]
fn every_command_is_sent() {
    let mut missing = CommandKind::ALL.to_vec();
    let is_apt =
        |plan: Plan| plan.cloud.is_some() && plan.disaster.is_none() && plan.moment_ms >= 50;
    for seed in (1..).filter(|seed| is_apt(Plan::drawn(*seed))).take(20) {
        let sent = seed_holds(
            seed,
            &Plan {
                moments: 1_500,
                ..Plan::drawn(seed)
            },
        )
        .commands;
        missing.retain(|kind| !sent.contains(kind.as_str()));
        if missing.is_empty() {
            return;
        }
    }
    panic!("no seed sends {missing:?}");
}

/// Some random schedule of this kind breaks one of these rules. The long run also shows that it holds without the bug.
fn a_seed_finds(bug: Planted, rules: &[&str], is_apt: impl Fn(&Plan) -> bool) {
    let plans = (1..).map(|seed| {
        (
            seed,
            Plan {
                moments: 3_000,
                ..Plan::drawn(seed)
            },
        )
    });
    for (seed, mut plan) in plans.filter(|(_, plan)| is_apt(plan)).take(30) {
        Bug::Ledger(bug).plant(&mut plan);
        let result = swarm::one(&GROUND, seed, &plan, false).result;
        planted::clear();
        if let Err(found) = result {
            println!("seed {seed}: {found}");
            assert!(
                rules.contains(&found.violation.rule),
                "seed {seed}: {found}"
            );
            if repetitions(false, true) {
                seed_holds(seed, &plan);
            }
            return;
        }
    }
    panic!("no seed finds {bug:?}");
}

/// Promise (A20): random seeds find a vSwitch that ends or shrinks under an ENI.
#[test]
fn a_seed_finds_a_forgotten_reference() {
    a_seed_finds(Planted::ReferencesIgnored, &["A20", "E5"], |plan| {
        plan.cloud.is_some() && plan.disaster.is_none() && plan.moment_ms >= 50
    });
}

/// Promise (A2): random seeds find cloud jobs that begin from a backup's rows.
#[test]
fn a_seed_finds_jobs_from_old_rows() {
    a_seed_finds(Planted::OldRowsTrusted, &["A2", "E2", "E9"], |plan| {
        plan.cloud.is_some() && plan.disaster.is_some() && plan.moment_ms >= 50
    });
}
