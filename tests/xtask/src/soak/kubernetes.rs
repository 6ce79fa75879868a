//! `cargo xtask soak --kubernetes`: overlapping faults on real kubelets, judged by what the pods see.
//!
//! [`schedule`] and [`judge`] are pure. The driver plays the one, and writes the record for the other.

mod api;
mod churn;
mod cluster;
mod driver;
mod faults;
mod judge;
mod logs;
pub mod probe;
mod record;
mod schedule;
mod workload;

use std::path::{Path, PathBuf};
use std::thread::ScopedJoinHandle;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, ValueEnum};
use serde::Serialize;

use crate::error::{Error, Result};
use crate::interrupt::Interrupt;
use crate::{build, workspace};
use cluster::Cluster;
use record::{Clock, Event, Reader};

const DEFAULT_MINUTES: u64 = 20;

/// The options that only this soak has.
#[derive(Debug, Args)]
#[group(requires = "kubernetes")]
#[command(next_help_heading = "With --kubernetes")]
pub struct Options {
    /// The chart's network.dataPath
    #[arg(long, default_value = "v1")]
    data_path: DataPath,
    /// How many servers
    #[arg(long, default_value = "3", value_parser = PossibleValuesParser::new(["1", "3"]).try_map(|text| text.parse::<u8>()))]
    servers: u8,
    /// Berth's programs [default: a new debug build]
    #[arg(long, value_name = "FOLDER")]
    programs: Option<PathBuf>,
    /// Their chart [default: deploy/chart]
    #[arg(long, value_name = "FOLDER")]
    chart: Option<PathBuf>,
    /// Run these programs until the first upgrade
    #[arg(long, value_name = "FOLDER", requires = "old_chart")]
    old_programs: Option<PathBuf>,
    /// Their chart
    #[arg(long, value_name = "FOLDER", requires = "old_programs")]
    old_chart: Option<PathBuf>,
    /// Play these rounds and draw none, such as freeze-agent@n2,operator-away+kill-server:5
    #[arg(
        long,
        value_name = "ROUNDS",
        value_delimiter = ',',
        conflicts_with = "minutes"
    )]
    faults: Vec<String>,
    /// How soon after a round's last fault all must work again
    #[arg(long, value_name = "N", default_value_t = 120, value_parser = clap::value_parser!(u64).range(1..=120))]
    heal_seconds: u64,
}

#[derive(Debug, Clone, Copy, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
enum DataPath {
    V1,
    V2,
}

struct Version {
    tag: &'static str,
    programs: PathBuf,
    chart: PathBuf,
}

impl Options {
    /// The new one comes last.
    fn versions(&self, interrupt: &Interrupt) -> Result<Vec<Version>> {
        let mut versions = Vec::new();
        if let (Some(programs), Some(chart)) = (&self.old_programs, &self.old_chart) {
            versions.push(Version {
                tag: "old",
                programs: find(programs)?,
                chart: find(chart)?,
            });
        }
        if self.programs.is_none() {
            build::debug_programs(&build::PROGRAMS)?;
            interrupt.check()?;
        }
        versions.push(Version {
            tag: "new",
            programs: find(
                self.programs
                    .as_ref()
                    .unwrap_or(&workspace::target()?.join("debug")),
            )?,
            chart: find(
                self.chart
                    .as_ref()
                    .unwrap_or(&workspace::root()?.join("deploy/chart")),
            )?,
        });
        Ok(versions)
    }
}

fn find(folder: &Path) -> Result<PathBuf> {
    folder
        .canonicalize()
        .map_err(|error| Error::system(format!("cannot find {}", folder.display()), &error))
}

/// Whether nothing was violated.
pub fn run(options: Options, seed: Option<u64>, minutes: Option<u64>) -> Result<bool> {
    let seed = seed.unwrap_or_else(|| Clock::start().now_ms() % 1_000_000);
    let minutes = minutes.unwrap_or(if options.faults.is_empty() {
        DEFAULT_MINUTES
    } else {
        0
    });
    let mut rounds = schedule::draw(seed, minutes, options.servers);
    for round in &options.faults {
        rounds.push(schedule::named(round, options.servers).map_err(Error::new)?);
    }
    println!(
        "seed {seed}, data path {:?}, servers: {}",
        options.data_path, options.servers
    );
    let mut cluster = Cluster::prepare(options, Interrupt::listen()?)?;
    let folder = cluster.folder.clone();
    cluster.say(&format!("starting a cluster in {}", folder.display()))?;
    let result = cluster
        .start()
        .and_then(|()| driver::drive(&cluster, seed, &rounds, minutes));
    if let Err(error) = result {
        cluster
            .record
            .add(Event::Failed(format!("the run ended early: {error}")))?;
        logs::Logs::default().collect(&cluster)?;
        cluster.run("save_nodes; save_cluster")?;
    }
    drop(cluster);
    let holds = check(&folder)?;
    if holds && std::env::var_os("BERTH_KEEP_RUNS").is_none() {
        std::fs::remove_dir_all(&folder)?;
    } else {
        println!(
            "the record, the logs and the nodes' state of seed {seed} are in {}",
            folder.display()
        );
    }
    Ok(holds)
}

/// Judges the record in a run's folder, and prints the verdict.
pub fn check(folder: &Path) -> Result<bool> {
    let mut reader = Reader::open(folder)
        .map_err(|error| Error::system(format!("{} has no record", folder.display()), &error))?;
    let verdict = judge::judge(reader.entries()?);
    println!("\n{verdict}");
    Ok(verdict.violations.is_empty())
}

fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread
        .join()
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
