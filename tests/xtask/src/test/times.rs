//! Orders the test programs by their recorded times, so that the longest starts first.
//!
//! `--portable` and `--remaining` each have their own record, because a program can be long in one
//! and short in the other.

use std::collections::BTreeMap;

use super::built::Program;
use super::scope::Scope;
use super::stage::Cost;
use crate::error::{Error, Result};
use crate::workspace;

/// The records hold seconds by the clock, on two cores.
const PORTABLE: &str = "tests/xtask/times/portable.txt";
const REMAINING: &str = "tests/xtask/times/remaining.txt";
/// Shorter programs are not recorded, and start last.
const SLOW_S: u64 = 10;

fn files(scope: Scope) -> &'static [&'static str] {
    match scope {
        Scope::All => &[PORTABLE, REMAINING],
        Scope::Portable => &[PORTABLE],
        Scope::Remaining => &[REMAINING],
    }
}

/// Replaces the record of this half of the tests.
pub fn keep(programs: &[&Cost], scope: Scope) -> Result<()> {
    let [file] = files(scope) else {
        return Err(Error::new("add --portable or --remaining to --keep-times"));
    };
    let slow = programs
        .iter()
        .filter(|cost| cost.clock.as_secs() >= SLOW_S);
    let times = BTreeMap::from_iter(slow.map(|cost| (&cost.name, cost.clock.as_secs())));
    let lines = times
        .iter()
        .map(|(name, seconds)| format!("{seconds:>4} {name}\n"));
    std::fs::write(workspace::root()?.join(file), lines.collect::<String>())
        .map_err(|error| Error::system(format!("cannot write {file}"), &error))
}

pub fn sort_longest_last(programs: &mut [Program], scope: Scope) -> Result<()> {
    let mut times = BTreeMap::<String, u64>::new();
    for file in files(scope) {
        let text = std::fs::read_to_string(workspace::root()?.join(file))
            .map_err(|error| Error::system(format!("cannot read {file}"), &error))?;
        for (seconds, name) in text.lines().filter_map(|line| line.trim().split_once(' ')) {
            *times.entry(name.to_owned()).or_default() += seconds.parse().unwrap_or(0);
        }
    }
    programs.sort_by_key(|program| times.get(&program.name));
    Ok(())
}
