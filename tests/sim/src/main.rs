//! `berth-sim`: runs one seed or many.

use berth_sim::plan::Plan;
use berth_sim::run::Ground;
use berth_sim::static_addresses::{self, Declaration, Fault};
use berth_sim::swarm;
use clap::{Parser, ValueEnum};
use indicatif::{ProgressBar, ProgressStyle};
use std::process::ExitCode;
use std::time::Instant;

/// The whole of Berth's servers in one deterministic process, under seeds of trouble
#[derive(Debug, Parser)]
#[command(name = "berth-sim", max_term_width = 110)]
struct Arguments {
    /// Run this seed alone, as it was run before
    #[arg(long)]
    seed: Option<u64>,
    /// With --seed: print what callers ask and are told, what is committed, and which processes begin and end
    #[arg(long, requires = "seed")]
    log: bool,
    /// How many seeds
    #[arg(long, default_value_t = 200)]
    seeds: u64,
    /// The first of them
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Moments of trouble in each
    #[arg(long, default_value_t = 8_000)]
    moments: u64,
    /// Not less than so many events together, or it counts as failed
    #[arg(long, default_value_t = 0)]
    events: u64,
    /// Threads; one per processor if not given
    #[arg(long)]
    threads: Option<usize>,
    /// Nothing goes wrong
    #[arg(long)]
    calm: bool,
    /// Run the seeds in which workloads declare static addresses, and must have them at every start
    #[arg(long, conflicts_with_all = ["calm", "moments"])]
    static_addresses: bool,
    /// With --static-addresses: inject exactly these faults, instead of a mix that the seed draws
    #[arg(long, requires = "static_addresses", value_delimiter = ',')]
    faults: Vec<Fault>,
    /// With --static-addresses: workloads declare their addresses only in these ways
    #[arg(long, requires = "static_addresses", value_delimiter = ',')]
    declarations: Vec<Declaration>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let ground = match Ground::new() {
        Ok(ground) => ground,
        Err(error) => {
            eprintln!("berth-sim: no store can be made: {error}");
            return ExitCode::FAILURE;
        }
    };
    let held = match arguments.seed {
        Some(seed) => one(&ground, &arguments, seed),
        None => many(&ground, &arguments),
    };
    if held {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn plan(arguments: &Arguments, seed: u64) -> Plan {
    if arguments.static_addresses {
        let plan = static_addresses::Plan::drawn(seed, &arguments.faults, &arguments.declarations);
        return plan.into();
    }
    let mut plan = if arguments.calm {
        Plan::calm(3)
    } else {
        Plan::drawn(seed)
    };
    plan.moments = arguments.moments;
    plan
}

/// Returns the flags that give a seed the same plan again.
fn plan_flags(arguments: &Arguments) -> String {
    if !arguments.static_addresses {
        return format!("--moments {}", arguments.moments);
    }
    let faults = list_flag("faults", &arguments.faults);
    let declarations = list_flag("declarations", &arguments.declarations);
    format!("--static-addresses{faults}{declarations}")
}

fn list_flag(flag: &str, values: &[impl ValueEnum]) -> String {
    let values = values.iter().filter_map(ValueEnum::to_possible_value);
    values
        .map(|value| format!(" --{flag} {}", value.get_name()))
        .collect()
}

fn one(ground: &Ground, arguments: &Arguments, seed: u64) -> bool {
    let plan = plan(arguments, seed);
    match swarm::one(ground, seed, &plan, arguments.log).result {
        Ok(report) => {
            println!(
                "seed {seed} held: trace {:016x}, {} events, {} checks, {} ms of virtual time\n{}",
                report.trace, report.events, report.checks, report.virtual_ms, report.text
            );
            true
        }
        Err(broken) => {
            println!("seed {seed}: {broken}\n{plan:?}");
            false
        }
    }
}

fn threads(arguments: &Arguments) -> usize {
    let all = || std::thread::available_parallelism().map_or(1, usize::from);
    arguments.threads.unwrap_or_else(all)
}

fn bar(length: u64, what: &str) -> ProgressBar {
    let bar = ProgressBar::new(length);
    let style =
        ProgressStyle::with_template("{msg} {wide_bar} {pos}/{len} {elapsed_precise} eta {eta}");
    if let Ok(style) = style {
        bar.set_style(style);
    }
    bar.set_message(what.to_owned());
    bar
}

fn many(ground: &Ground, arguments: &Arguments) -> bool {
    let begun = Instant::now();
    let seeds = arguments.from..arguments.from.saturating_add(arguments.seeds);
    let bar = bar(arguments.seeds, "seeds");
    let (mut events, mut checks, mut failed, mut held) = (0, 0, 0, 0);
    let flags = plan_flags(arguments);
    swarm::run(
        ground,
        seeds,
        threads(arguments),
        |seed| plan(arguments, seed),
        |outcome| {
            bar.inc(1);
            match outcome.result {
                Ok(report) => {
                    (events, checks, held) =
                        (events + report.events, checks + report.checks, held + 1);
                }
                Err(broken) => {
                    failed += 1;
                    let again = format!("cargo xtask sim --seed {} {flags}", outcome.seed);
                    bar.suspend(|| println!("seed {}: {broken}\n    again: {again}", outcome.seed));
                }
            }
            true
        },
    );
    bar.finish_and_clear();
    let took = begun.elapsed().as_secs();
    println!(
        "{held} seeds held, {failed} broke a rule: {events} events, {checks} checks in {took} s"
    );
    if events < arguments.events {
        println!(
            "that is less than the {} events that were asked for",
            arguments.events
        );
    }
    failed == 0 && events >= arguments.events
}
