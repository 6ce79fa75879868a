//! `cargo xtask bench`: one and three replicas of Berth, and three members of etcd on the same disk; the plugin as a process
//! beside host-local; the ledger alone; a restart with a million allocations; and changes of the leader. Never two systems at once.

mod apply;
mod berth;
mod catch_up;
mod churn;
mod drills;
mod etcd;
mod failover;
mod figures;
mod history;
mod idle;
mod load;
mod machine;
mod network;
mod plugins;
mod progress;
mod quiet;
mod reports;
mod restart;
mod servers;
mod settings;
mod storm;
mod systems;
mod tls;
mod training;

use std::path::{Path, PathBuf};
use std::time::Duration;

use berth_testkit_core::measurement::Section;
use clap::{Args, ValueEnum};

use crate::error::{Error, Result};
use crate::interrupt::Interrupt;
use crate::workspace;
use load::Load;
use machine::Machine;
use progress::Progress;
use settings::{Part, Settings};

#[derive(Debug, Args)]
pub struct Arguments {
    /// Nearly everything, but so short that it shows little more than that it works: under five minutes
    #[arg(long)]
    quick: bool,
    /// Only these parts
    #[arg(long, value_delimiter = ',', value_name = "PART,..")]
    only: Vec<Part>,
    /// How often each system has its turn; the table shows the medians [default: 3]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=99))]
    rounds: Option<u32>,
    /// Closed loop: so many requests always under way, one after the other [default: 1,16,64,256]
    #[arg(long, value_name = "N,..")]
    in_flight: Option<String>,
    /// Open loop: so many arrivals per second [default: 2000]
    #[arg(long, value_name = "RATE,..")]
    open_loop: Option<String>,
    /// Measured, of each step; two more before each are not [default: 8]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: Option<u32>,
    /// Of the churn scenario; 0 leaves it out [default: 60]
    #[arg(long)]
    churn_seconds: Option<u32>,
    /// Live allocations of the ledger alone and of the restart [default: 1000000]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1_000..=4_000_000))]
    live: Option<u64>,
    /// Measures the programs in this folder, instead of building them. Some parts also need berth-bench there
    #[arg(long, value_name = "FOLDER")]
    programs: Option<PathBuf>,
    /// Optimises berthd by a profile, as `dist --profile-guided` does; this builds it twice more
    #[arg(long, conflicts_with = "programs")]
    profile_guided: bool,
    /// Leaves etcd out, for a machine without a network
    #[arg(long)]
    without_etcd: bool,
    /// Compares the systems in clear text; by default clients and replicas of both use mutual TLS
    #[arg(long)]
    without_tls: bool,
    /// Where the data of the systems goes while they run: on the disk that is to be measured
    #[arg(long, value_name = "DIRECTORY")]
    data: Option<PathBuf>,
    /// Keeps the week of history here for later runs, which work on copies; remove it when the stored format changes
    #[arg(long, value_name = "DIRECTORY")]
    keep_history: Option<PathBuf>,
    /// Where the whole report goes, for programs
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Where the whole report goes, as a Markdown page
    #[arg(long, value_name = "FILE")]
    results: Option<PathBuf>,
}

struct Bench<'a> {
    settings: &'a Settings,
    programs: &'a berth::Programs,
    etcd: Option<&'a etcd::Etcd>,
    folder: &'a Path,
    data: &'a Path,
    load: Load<'a>,
    progress: &'a Progress,
    interrupt: &'a Interrupt,
}

/// Measures everything; whether every address was right.
pub fn run(arguments: Arguments) -> Result<bool> {
    let interrupt = Interrupt::listen()?;
    let settings = Settings::of(&arguments);
    let folder = workspace::target()?.join("bench");
    let data = arguments.data.clone().unwrap_or(folder.join("data"));
    for path in [&folder, &data] {
        std::fs::create_dir_all(path)
            .map_err(|error| Error::system(format!("cannot make {}", path.display()), &error))?;
    }
    let programs = match &arguments.programs {
        Some(folder) => berth::programs(folder)?,
        None => {
            let mut programs = berth::build(settings.has(Part::Apply), &interrupt)?;
            if arguments.profile_guided {
                programs.berthd = training::server(&programs, &interrupt)?;
            }
            programs
        }
    };
    let wants_etcd = settings.etcd && settings.has(Part::Systems);
    let etcd = wants_etcd.then(|| etcd::Etcd::newest(&folder, &interrupt));
    let etcd = etcd.transpose()?;
    let machine = Machine::look(&data)?;
    println!("{}", machine.line());
    if let Some(etcd) = &etcd {
        println!("etcd {} ({})", etcd.version(), etcd.program().display());
    }
    let seconds = u64::from(settings.all_seconds());
    println!(
        "this takes about {} min; Ctrl-C leaves nothing behind\n",
        seconds.div_ceil(60)
    );
    let progress = Progress::of(Duration::from_secs(seconds));
    let bench = Bench {
        settings: &settings,
        programs: &programs,
        etcd: etcd.as_ref(),
        folder: &folder,
        data: &data,
        load: Load::new(&programs, &settings, &folder, &progress, &interrupt),
        progress: &progress,
        interrupt: &interrupt,
    };
    let sections = bench.measure();
    progress.end();
    let json = arguments.json.unwrap_or(folder.join("report.json"));
    figures::publish(&machine, &sections?, &json, arguments.results.as_deref())
}

/// Builds the server and optimises it by a profile.
pub fn trained_server(interrupt: &Interrupt) -> Result<PathBuf> {
    training::server(&berth::build(false, interrupt)?, interrupt)
}

impl Bench<'_> {
    fn measure(&self) -> Result<Vec<Section>> {
        let mut sections = Vec::new();
        for &part in &self.settings.parts {
            let flag = part.to_possible_value().unwrap_or_default();
            let name = flag.get_name();
            let seconds = self.settings.part_seconds(part);
            sections.extend(
                self.progress
                    .piece(name, seconds, || self.part(part, name))?,
            );
        }
        Ok(sections)
    }

    fn part(&self, part: Part, name: &str) -> Result<Vec<Section>> {
        Ok(match part {
            Part::Systems => [vec![idle::measure(self)?], systems::measure(self)?].concat(),
            Part::Churn => vec![churn::measure(self)?],
            Part::Plugins => vec![plugins::measure(self)?],
            Part::Apply => vec![apply::measure(self)?],
            Part::Restart => vec![restart::measure(self)?],
            Part::Failover => vec![failover::measure(self)?],
            Part::CatchUp => vec![catch_up::measure(self)?],
            Part::Storm => vec![storm::measure(self)?],
            Part::History => vec![history::measure(self)?],
            Part::Network => network::measure(self)?,
            Part::Quiet => quiet::measure(self)?,
            Part::Moves => drills::moves(self)?,
            Part::Cold
            | Part::Overlay
            | Part::Flows
            | Part::Paths
            | Part::Policy
            | Part::Services
            | Part::ServiceTable
            | Part::Memory
            | Part::Outside
            | Part::Egress => drills::run(self, &[name])?,
        })
    }

    /// A new one, unless the run is without TLS.
    fn authority(&self) -> Result<Option<tls::Authority>> {
        self.settings
            .tls
            .then(|| tls::Authority::new(self.folder))
            .transpose()
    }
}
