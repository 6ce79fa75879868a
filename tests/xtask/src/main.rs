//! The project's chores: `cargo xtask demo`, `cargo xtask test`, `cargo xtask soak`, `cargo xtask outage`,
//! `cargo xtask cloud-sim`, `cargo xtask bench`, `cargo xtask dist`, `cargo xtask regenerate`.
//!
//! Knows nothing of Berth's code: it links none of it, so that it compiles in seconds, and drives the programs that
//! people get, by their command lines.

mod build;
mod child;
mod drill;
mod error;
mod interrupt;
mod workspace;

mod architecture;
mod bench;
mod cloud_sim;
mod demo;
mod dist;
mod outage;
mod regenerate;
mod sim;
mod soak;
mod test;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::error::Error;

/// Berth's chores.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", max_term_width = 110)]
struct Arguments {
    #[command(subcommand)]
    chore: Chore,
}

#[derive(Debug, Subcommand)]
enum Chore {
    /// Three replicas, pods that come and go, a leader that is killed: the whole of it in half a minute, without root
    Demo(demo::Arguments),
    /// Everything that is checked before a change goes in
    Test(test::Arguments),
    /// The servers in one deterministic process, under seeds of trouble; all arguments are berth-sim's
    Sim(sim::Arguments),
    /// Faults on real servers or on a real Kubernetes, drawn by a seed; needs root
    Soak(soak::Arguments),
    /// No quorum for ten minutes, agents upgraded and killed: do running pods lose a packet? Needs root
    Outage(outage::Arguments),
    /// A simulated cloud on a socket, for what speaks to the real one; all arguments are cloud-sim's
    CloudSim(cloud_sim::Arguments),
    /// Measured speed, beside etcd on the same disk
    Bench(bench::Arguments),
    /// A release: a tarball, a Debian package, a container image, the Helm chart and an SBOM
    Dist(dist::Arguments),
    /// Rewrite every generated file from its source: gRPC code, reference pages, manifests, eBPF objects and expected outputs
    Regenerate,
    /// Runs a program that dies with this one; the demo's own
    #[command(hide = true, name = child::TETHER)]
    Tether(child::TetherArguments),
    /// The program of the soak's pods
    #[command(hide = true, name = soak::probe::VERB)]
    SoakPod(soak::probe::Arguments),
}

fn main() -> ExitCode {
    let result = match Arguments::parse().chore {
        Chore::Demo(arguments) => demo::run(arguments),
        Chore::Test(arguments) => test::run(arguments),
        Chore::Sim(arguments) => sim::run(arguments),
        Chore::Soak(arguments) => soak::run(arguments),
        Chore::Outage(arguments) => outage::run(arguments),
        Chore::CloudSim(arguments) => cloud_sim::run(arguments),
        Chore::Bench(arguments) => bench::run(arguments),
        Chore::Dist(arguments) => dist::run(arguments),
        Chore::Regenerate => regenerate::run(),
        Chore::Tether(arguments) => child::tether(arguments),
        Chore::SoakPod(arguments) => soak::probe::run(arguments),
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(Error::Interrupted) => ExitCode::from(130), // 128 + SIGINT, as shells do
        Err(error) => {
            eprintln!("xtask: {error}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    use super::Arguments;

    /// Lines that begin with `cargo xtask`, as far as their comment.
    fn misunderstood(text: &str) -> Vec<&str> {
        let lines = text
            .lines()
            .map(|line| line.split(" #").next().unwrap_or(line).trim());
        let commands = lines.filter(|line| line.starts_with("cargo xtask "));
        commands
            .filter(|line| Arguments::try_parse_from(line.split_whitespace().skip(1)).is_err())
            .collect()
    }

    /// Promise: the grammar is consistent.
    #[test]
    fn the_grammar_is_consistent() {
        Arguments::command().debug_assert();
    }

    /// Promise: every `cargo xtask` line of the README and of the CI's script is valid, and CI runs the README's test command.
    #[test]
    fn what_is_documented_is_understood() {
        let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../../");
        let readme =
            std::fs::read_to_string(format!("{root}README.md")).expect("the README is there");
        let script =
            std::fs::read_to_string(format!("{root}.ci/run")).expect("the CI's script is there");
        let both = format!("{readme}\n{}", script.replace("exec ", ""));
        assert!(
            both.matches("\ncargo xtask ").count() >= 4,
            "the README and the script show cargo xtask"
        );
        let mut commands = readme.lines().filter_map(|line| line.split(" #").next());
        let tests = commands.find(|line| line.starts_with("cargo xtask test"));
        let is_run = |line: &str| Some(line.trim()) == tests.map(str::trim);
        assert!(script.lines().any(is_run), ".ci/run must call {tests:?}");
        assert_eq!(misunderstood(&both), Vec::<&str>::new());
    }

    /// Promise (negative control): a verb that there is not is found.
    #[test]
    fn a_wrong_line_is_found() {
        assert_eq!(
            misunderstood("cargo xtask demo --keep\ncargo xtask dance   # no"),
            ["cargo xtask dance"]
        );
    }
}
