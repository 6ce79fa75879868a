//! `cargo xtask demo`: three replicas, pods that come and go, a leader that is killed, and a verdict.

mod cluster;
mod control;
mod facts;
mod fleet;
mod kubelet;
mod local;
mod moment;
mod ownership;
mod report;
mod scratch;
mod standing;
mod story;
mod workers;

use std::io::IsTerminal;
use std::time::Instant;

use berth_testkit_core::polling::{PATIENCE, wait_within};
use clap::{Args, Subcommand};

use crate::build;
use crate::error::{Error, Result};
use crate::interrupt::Interrupt;

#[derive(Debug, Args)]
pub struct Arguments {
    #[command(subcommand)]
    verb: Option<Verb>,
    /// Leave the cluster running afterwards, and say what to try
    #[arg(long)]
    keep: bool,
    /// Another story: pods on each kind of ENI talk through a simulated VPC, and a static pod moves. Needs root
    #[arg(long, conflicts_with = "keep")]
    cloud: bool,
    /// Build with optimisation: takes minutes longer the first time, and shows the real latencies
    #[arg(long)]
    release: bool,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Start one server for the README's examples. Use it as: eval "$(cargo xtask demo serve)"
    Serve,
    /// End what `serve` or --keep left running, and remove its data
    Stop,
}

const PROGRAMS: [&str; 3] = ["berthd", build::PLUGIN, "berthctl"];

const PLAN: &str = "\
The demo builds berthd, berth-cni and berthctl, and then, without root and on loopback only,
  1. starts three berthd replicas with their data in a temporary directory;
  2. makes three vSwitches in three zones, and six nodes;
  3. drives pods through the berth-cni program as a container runtime would: a Deployment scaled up and down,
     and StatefulSet pods with static addresses that are deleted and re-created on other nodes;
  4. kills the leader with kill -9 in the middle of that, and restarts it afterwards;
  5. asks who held an address, and gives its verdict.
Ctrl-C ends it at any time and leaves nothing behind.
";

/// Runs the demo, or starts or ends what stays running; whether the verdict holds.
pub fn run(arguments: Arguments) -> Result<bool> {
    let interrupt = Interrupt::listen()?;
    match arguments.verb {
        Some(Verb::Serve) => return local::serve(arguments.release, &interrupt),
        Some(Verb::Stop) => return standing::stop(&interrupt),
        None => {}
    }
    if arguments.cloud {
        return in_cloud(arguments.release, &interrupt);
    }
    if arguments.keep {
        standing::check_can_keep()?;
    }
    println!("{PLAN}");
    let begun = Instant::now();
    let programs = build::programs(&PROGRAMS, arguments.release, &interrupt)?;
    println!("built in {}", report::seconds(begun.elapsed()));

    let scratch = scratch::Scratch::create()?;
    let cluster = cluster::Cluster::start(&programs, scratch.path(), !arguments.keep, &interrupt)?;
    let mut story = story::Story::begin(programs, cluster, scratch.path(), interrupt)?;
    if let Err(error) = story.tell() {
        story.show_last_words();
        return Err(error);
    }
    let holds = story.verdict(begun.elapsed());
    if arguments.keep {
        story.keep(scratch)?;
    }
    Ok(holds)
}

fn in_cloud(release: bool, interrupt: &Interrupt) -> Result<bool> {
    crate::test::packages::provide()?;
    let names = [&PROGRAMS[..], &["berth-agent"]].concat();
    let programs = build::programs(&names, release, interrupt)?;
    let status = crate::drill::command(&programs.berthd, &["cloud-demo"])?.status();
    Ok(status
        .map_err(|error| Error::system("cannot run cargo", &error))?
        .success())
}

/// Waits for a check that starts `berthctl`. The kit spaces such checks out, which leaves the processor to the servers.
fn poll<T>(what: &str, interrupt: &Interrupt, mut check: impl FnMut() -> Option<T>) -> Result<T> {
    wait_within(PATIENCE, || interrupt.check().map(|()| check()).transpose())
        .map_err(|_| Error::new(format!("timed out waiting for {what}")))?
}

fn is_watched() -> bool {
    std::io::stderr().is_terminal()
}
