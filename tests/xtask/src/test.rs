//! `cargo xtask test`: the checks of every change, and with `--long` those of a release.
//!
//! The test programs wait most of their time, so they run side by side. The simulation needs no clock, and runs beside them at the
//! lowest priority. The two Kubernetes clusters come last, and run side by side too.

mod built;
mod earlier_release;
mod filter;
mod long_only;
pub mod packages;
mod processor;
mod scope;
mod side_by_side;
mod stage;
mod tally;
mod times;

use std::process::{Command, Stdio};
use std::thread;

use berth_testkit_core::LONG_RUN;
use clap::{Args, ValueEnum};

use crate::error::{Error, Result};
use crate::test::built::Program;
use crate::test::long_only::LongOnly;
use crate::test::scope::Scope;
use crate::test::stage::{Stage, Stages};
use crate::workspace;

#[derive(Debug, Args)]
pub struct Arguments {
    /// Only the tests whose name, such as "tests/cni paths: reach::shared", contains one of these; builds only what may have them
    filter: Vec<String>,
    /// Only what needs nothing but Rust and a C compiler
    #[arg(long, group = "scope")]
    portable: bool,
    /// Only what --portable leaves out
    #[arg(long, group = "scope")]
    remaining: bool,
    /// Before a release: all tests with more repetitions, and the stages that only this runs
    #[arg(long, group = "scope")]
    long: bool,
    /// Only this stage, after the build; may be given more than once
    #[arg(long, value_name = "STAGE")]
    only: Vec<Name>,
    /// Writes the slow programs' times to tests/xtask/times, so that later runs start the slowest first. Needs
    /// --portable or --remaining
    #[arg(long, requires = "scope", conflicts_with_all = ["long", "only", "filter"])]
    keep_times: bool,
}

/// The stages, in the order in which they run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Name {
    /// The programs and the tests, without a warning
    Build,
    /// The test programs
    Tests,
    /// The servers in one deterministic process, with faults drawn from seeds
    Simulation,
    /// The chart on real kubelets, with packets on every path: without a cloud, and in a simulated VPC
    Cluster,
    /// With --long: all path tests again with DataPath V2
    PathsV2,
    /// With --long: pods on ENIs beside the real kube-proxy in mode IPVS, in qemu
    Ipvs,
    /// With --long: the guide for kind and k3d, on nodes that imitate theirs, with containerd 2 and CoreDNS
    TryIt,
    /// With --long: the README's install alone, beside Flannel in three distributions' folders, and beside Calico
    FirstInstall,
    /// With --long: one node grows to three servers, and the first is switched off
    Growth,
    /// With --long: the manual's remedies for a failed install
    Remedies,
    /// With --long: new installs after one with a mistyped image
    Reinstall,
    /// With --long: wrong subnets, and their correction
    Subnets,
    /// With --long: workloads move out of a range that hides another network
    ChangeRange,
    /// With --long: all agents and the operator restart under a busy client
    Restarts,
    /// With --long: an outside host's log names the pods behind a node's address
    Flows,
    /// With --long: a cluster starts without kube-proxy, and moves to it and back under load
    WithoutKubeProxy,
    /// With --long: DataPath V2 on Linux 5.10, in qemu
    OldestKernel,
    /// With --long: the allowlist guide on real kubelets
    Allowlist,
    /// With --long: the same guide's address for many pods, whose announcer loses power
    Egress,
    /// With --long: an upgrade from 0.9.0 under the open connections of an egress claim; builds that release from git's history
    Upgrade,
    /// With --long: a release is pushed to a registry, and real kubelets install it from there
    Release,
    /// With --long: the guide to static addresses, applications' owners and the platform team, on the overlay and in a simulated VPC
    Owners,
    /// With --long: the servers' data are destroyed and restored under load
    Restore,
    /// With --long: the only server's folder is rolled back under pinged pods
    Rollback,
    /// With --long: the example shim serves a cluster without agents
    Shim,
    /// With --long: every worker is replaced under load
    ReplaceNodes,
    /// With --long: five minutes of overlapping faults on real kubelets
    Soak,
    /// With --long: the README's two commands on a minimal Debian
    FreshMachine,
}

const SEEDS: &[&str] = &["--seeds", "2", "--moments", "2000"];
const SEEDS_LONG: &[&str] = &["--seeds", "60", "--events", "1500000"];

impl Arguments {
    fn scope(&self) -> Scope {
        if self.portable {
            Scope::Portable
        } else if self.remaining {
            Scope::Remaining
        } else {
            Scope::All
        }
    }

    fn offers(&self, stage: Name) -> bool {
        match stage {
            Name::Build | Name::Tests => true,
            Name::Simulation => !self.remaining,
            Name::Cluster => !self.portable,
            _ => self.long,
        }
    }

    fn stages(&self) -> Result<Vec<Name>> {
        if let Some(stage) = self.only.iter().find(|stage| !self.offers(**stage)) {
            return Err(Error::new(format!(
                "these options leave out the stage {stage}; run `cargo xtask test --long --only {stage}`"
            )));
        }
        if self.only.is_empty() && !self.filter.is_empty() {
            return Ok(vec![Name::Tests]);
        }
        let mut stages = Name::value_variants().to_vec();
        stages.retain(|stage| self.offers(*stage));
        stages.retain(|stage| self.only.is_empty() || self.only.contains(stage));
        Ok(stages)
    }

    fn variables(&self) -> &'static [(&'static str, &'static str)] {
        if self.long {
            &[(LONG_RUN, "1")]
        } else {
            // Only the long run tries new inputs, so that a change fails only by its own fault.
            &[("PROPTEST_RNG_SEED", "1")]
        }
    }
}

/// Runs every stage even if an earlier one failed, and returns whether all of them held.
pub fn run(arguments: Arguments) -> Result<bool> {
    let wanted = arguments.stages()?;
    let needs_root = |stage: &Name| !matches!(stage, Name::Build | Name::Simulation);
    let is_filtered = !arguments.filter.is_empty() && wanted == [Name::Tests];
    if !is_filtered && !arguments.portable && wanted.iter().any(needs_root) {
        packages::provide()?;
    }
    let (build, programs) = if is_filtered {
        built::run(filter::builds(&arguments.filter)?)?
    } else {
        built::build(arguments.scope())?
    };
    if is_filtered && !arguments.portable {
        let with_root = scope::select(programs.clone(), Scope::Remaining, &arguments.filter)?;
        if !with_root.is_empty() {
            packages::provide()?;
        }
    }
    let mut selected = scope::select(programs.clone(), arguments.scope(), &arguments.filter)?;
    times::sort_longest_last(&mut selected, arguments.scope())?;
    let mut left_out = 0;
    if !arguments.long && arguments.filter.is_empty() {
        let list = LongOnly::read()?;
        // A portable run builds too few programs to know every name.
        if !arguments.portable {
            list.check(&scope::select(programs, Scope::All, &[])?)?;
        }
        left_out = list.remove_from(&mut selected);
    }
    let programs = with_tests(&selected, |test| stage_of(test) == Name::Tests);
    let mut stages = Stages::default();
    stages.add(build);
    thread::scope(|scope| {
        let simulates = wanted.contains(&Name::Simulation) && !arguments.long;
        let simulation = simulates.then(|| scope.spawn(|| simulate(&arguments)));
        if wanted.contains(&Name::Tests) {
            stages.add(side_by_side::run(
                Name::Tests,
                &programs,
                arguments.variables(),
            )?);
        }
        if let Some(simulation) = simulation {
            let died = |_| Error::new("the simulation's thread died; see above");
            stages.add(simulation.join().map_err(died)??);
        }
        Ok::<(), Error>(())
    })?;
    for name in wanted {
        if name == Name::Simulation && arguments.long {
            // Beside the long tests, the simulation would starve until its time limit.
            stages.add(simulate(&arguments)?);
        } else if name == Name::PathsV2 {
            stages.add(paths_with_v2(&programs)?);
        } else if matches!(name, Name::Ipvs | Name::OldestKernel) {
            let programs = with_tests(&selected, |test| stage_of(test) == name);
            stages.add(side_by_side::run(name, &programs, &[])?);
        } else if name == Name::Upgrade {
            let programs = with_tests(&selected, |test| stage_of(test) == name);
            stages.add(earlier_release::run_tests(&programs)?);
        } else if name == Name::Cluster {
            stages.add(clusters(arguments.variables())?);
        } else if let Some(mut command) = exclusive(name)? {
            command.envs(arguments.variables().iter().copied());
            stages.add(Stage::run(name, command)?);
        }
    }
    sum_up(&stages, &arguments, left_out)?;
    Ok(stages.held())
}

fn simulate(arguments: &Arguments) -> Result<Stage> {
    let mut command = Command::new("nice");
    command
        .args(["-n", "19"])
        .arg(workspace::target()?.join("debug/berth-sim"))
        .args(if arguments.long { SEEDS_LONG } else { SEEDS });
    side_by_side::run_one(&Name::Simulation.to_string(), command)
}

/// Each cluster waits for rollouts and probes much of its time, which the other one can use.
fn clusters(variables: &[(&str, &str)]) -> Result<Stage> {
    let scripts = workspace::root()?.join("tests/kubernetes");
    let programs = workspace::target()?.join("debug");
    let run = |name| {
        let mut command = Command::new(scripts.join(name));
        command.arg(&programs).envs(variables.iter().copied());
        command.stdin(Stdio::null());
        stage::announce(Name::Cluster, &command);
        side_by_side::run_one(name, command).map(|stage| stage.success)
    };
    Stage::measure(Name::Cluster, || {
        thread::scope(|scope| {
            let in_vpc = scope.spawn(|| run("test-vpc.sh"));
            let held = run("test.sh")?;
            let died = |_| Error::new("the VPC's thread died; see above");
            Ok(in_vpc.join().map_err(died)?? && held)
        })
    })
}

/// The command of a stage that needs the machine for itself.
fn exclusive(stage: Name) -> Result<Option<Command>> {
    let tests = workspace::root()?.join("tests");
    let programs = workspace::target()?.join("debug");
    let script = |name| Command::new(tests.join("kubernetes").join(name));
    let mut command = match stage {
        Name::Build
        | Name::Tests
        | Name::Simulation
        | Name::Cluster
        | Name::PathsV2
        | Name::Ipvs
        | Name::OldestKernel
        | Name::Upgrade => {
            return Ok(None);
        }
        Name::FreshMachine => return Ok(Some(Command::new(tests.join("fresh-machine")))),
        Name::TryIt => script("try-it.sh"),
        Name::FirstInstall => script("first-install.sh"),
        Name::Growth => script("growth.sh"),
        Name::Remedies => script("remedies.sh"),
        Name::Reinstall => script("reinstall.sh"),
        Name::Subnets => script("subnets.sh"),
        Name::ChangeRange => script("change-range.sh"),
        Name::Restarts => script("restarts.sh"),
        Name::Flows => script("flows.sh"),
        Name::WithoutKubeProxy => script("without-kube-proxy.sh"),
        Name::Allowlist => script("allowlist.sh"),
        Name::Egress => script("egress.sh"),
        Name::Release => script("release.sh"),
        Name::Owners => script("owners.sh"),
        Name::Restore => script("restore"),
        Name::Rollback => script("rollback"),
        Name::Shim => script("shim"),
        Name::ReplaceNodes => script("replace-nodes"),
        Name::Soak => {
            let mut soak = Command::new(programs.join("xtask"));
            soak.args([
                "soak",
                "--kubernetes",
                "--seed=1",
                "--minutes=5",
                "--programs",
            ]);
            soak
        }
    };
    command.arg(programs);
    Ok(Some(command))
}

/// The stage that runs and counts a test.
fn stage_of(test: &str) -> Name {
    match test.split("::").next() {
        Some("real_ipvs") => Name::Ipvs,
        Some("oldest_kernel") => Name::OldestKernel,
        Some("from_earlier_release") => Name::Upgrade,
        _ => Name::Tests,
    }
}

fn with_tests(programs: &[Program], is_wanted: impl Fn(&str) -> bool) -> Vec<Program> {
    let mut programs = programs.to_vec();
    for program in &mut programs {
        program.tests.retain(|test| is_wanted(test));
    }
    programs.retain(|program| !program.tests.is_empty());
    programs
}

fn paths_with_v2(programs: &[Program]) -> Result<Stage> {
    // These choose their data path themselves.
    let unaffected = [
        "with_v2::",
        "fast_path::",
        "services::",
        "debian_kernel::",
        "nat_bypass::the_overlay_skips_long_lists",
    ];
    let mut programs = with_tests(programs, |test| {
        !unaffected.iter().any(|name| test.starts_with(name))
    });
    programs.retain(|program| program.name == "tests/cni paths");
    side_by_side::run(Name::PathsV2, &programs, &[("BERTH_TEST_DATA_PATH", "v2")])
}

fn sum_up(stages: &Stages, arguments: &Arguments, left_out: usize) -> Result<()> {
    println!("\n{}", stages.table());
    if arguments.keep_times {
        times::keep(&stages.programs(), arguments.scope())?;
    }
    if arguments.portable {
        println!("{}", scope::LEFT_OUT);
    }
    if left_out > 0 {
        println!(
            "not run: {left_out} repetitions in {}; --long runs them",
            long_only::FILE
        );
    }
    for complaint in stages.complaints() {
        println!("! {complaint}");
    }
    println!("{}", stages.closing_line());
    Ok(())
}

fn cannot_run(command: &Command, error: &std::io::Error) -> Error {
    Error::system(
        format!("cannot run {}", command.get_program().display()),
        error,
    )
}

#[cfg(test)]
mod tests {
    use clap::{Parser, ValueEnum};

    use super::{Arguments, Name, Result};

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        arguments: Arguments,
    }

    fn stages(line: &str) -> Result<Vec<Name>> {
        Line::parse_from(line.split(' ')).arguments.stages()
    }

    /// Promise: CI's two runs have all stages of a plain run, --long has all there are, and a stage that would not run is refused.
    #[test]
    fn no_stage_is_lost() {
        let both = ["test --portable", "test --remaining"].map(|line| stages(line).unwrap());
        for stage in stages("test").unwrap() {
            assert!(both.concat().contains(&stage), "{stage}");
        }
        assert_eq!(stages("test --long").unwrap(), Name::value_variants());
        assert_eq!(stages("test --long --only soak").unwrap(), [Name::Soak]);
        assert!(stages("test --portable --only cluster").is_err());
    }
}
