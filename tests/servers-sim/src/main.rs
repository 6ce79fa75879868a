//! Runs the simulation of the servers' accidents for many seeds, or shows one seed's run.

use std::collections::BTreeMap;
use std::process::ExitCode;

use berth_servers_sim::planted::Planted;
use berth_servers_sim::run::{play, shrink};
use berth_servers_sim::script::Script;
use clap::Parser;

/// Plays accidents against the planners of the operator and berthctl, and checks safety and progress
#[derive(Parser)]
struct Arguments {
    /// The first seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// How many seeds to run
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// Print everything that happens. A failing run is first reduced to the accidents that matter
    #[arg(long)]
    log: bool,
    /// Switch the automatic rebuild off, so that more runs need berthctl
    #[arg(long)]
    by_hand: bool,
    /// Plant a bug, which the checks should find
    #[arg(long, value_enum)]
    planted: Option<Planted>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let mut failures = BTreeMap::<String, Vec<u64>>::new();
    let mut by_findings = BTreeMap::<usize, u64>::new();
    let mut longest_s = 0;
    let mut interruptions = 0;
    for seed in (arguments.seed..).take(arguments.seeds as usize) {
        let mut script = Script::draw(seed);
        script.may_rebuild &= !arguments.by_hand;
        let outcome = play(&script, arguments.planted, false);
        interruptions += outcome.interruptions;
        if arguments.log {
            if outcome.failure.is_some() {
                script = shrink(script, arguments.planted);
            }
            let shown = play(&script, arguments.planted, true);
            println!(
                "{}\n{script}\n{}",
                shown.log.join("\n"),
                shown.failure.unwrap_or_default()
            );
        }
        match outcome
            .failure
            .as_ref()
            .and_then(|text| text.split(':').next())
        {
            Some(kind) => failures.entry(kind.to_owned()).or_default().push(seed),
            None => *by_findings.entry(outcome.findings.len()).or_default() += 1,
        }
        longest_s = longest_s.max(outcome.outage_s);
    }
    for (findings, runs) in by_findings {
        println!("{runs} runs recovered after the commands of {findings} findings");
    }
    println!("berthctl was interrupted {interruptions} times");
    println!("the longest wait for a leader was {longest_s} s");
    for (kind, seeds) in &failures {
        println!(
            "FAILED, {kind}: {} runs, such as the seeds {:?}",
            seeds.len(),
            &seeds[..seeds.len().min(12)]
        );
    }
    if failures.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
