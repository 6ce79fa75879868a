//! The benchmarks in network namespaces, whose rows `berth-drill` writes.

use berth_testkit_core::measurement::Section;

use super::Bench;
use crate::drill;
use crate::error::Result;

pub const NEEDS_ROOT: &str = "network namespaces need root: run the bench as root";
/// A short run waits neither for a session's end nor for an ENI.
const QUICK_WAYS: &str = "deleted,shared-eni";

pub(super) fn moves(bench: &Bench<'_>) -> Result<Vec<Section>> {
    let times = bench.settings.moves.to_string();
    let mut words = vec!["moves", "--times", &times];
    if bench.settings.moves == 1 {
        words.extend(["--way", QUICK_WAYS]);
    }
    run(bench, &words)
}

pub(super) fn run(bench: &Bench<'_>, words: &[&str]) -> Result<Vec<Section>> {
    if !rustix::process::geteuid().is_root() {
        return Ok(vec![Section::skipped(words[0], NEEDS_ROOT)]);
    }
    let command = drill::command(&bench.programs.berth_cni, words)?;
    bench
        .load
        .spawn("berth-drill", command, words[0])?
        .finish(String::new)
}
