//! The slow test programs' recorded times, by which the longest is started first.

use std::collections::BTreeMap;

use super::built::Program;
use super::stage::Cost;
use crate::error::{Error, Result};
use crate::workspace;

/// Seconds by the clock, on two cores.
const KEPT: &str = "tests/xtask/times.txt";
const SLOW_S: u64 = 10;

/// Programs that did not run keep their times.
pub fn keep(programs: &[&Cost]) -> Result<()> {
    let mut times = read()?;
    times.extend(
        programs
            .iter()
            .map(|cost| (cost.name.clone(), cost.clock.as_secs())),
    );
    times.retain(|_, seconds| *seconds >= SLOW_S);
    let lines = times
        .iter()
        .map(|(name, seconds)| format!("{seconds:>4} {name}\n"));
    std::fs::write(workspace::root()?.join(KEPT), lines.collect::<String>())
        .map_err(|error| Error::system(format!("cannot write {KEPT}"), &error))
}

pub fn longest_last(programs: &[Program]) -> Result<Vec<Program>> {
    let times = read()?;
    let mut programs = programs.to_vec();
    programs.sort_by_key(|program| times.get(&program.name));
    Ok(programs)
}

fn read() -> Result<BTreeMap<String, u64>> {
    let text = std::fs::read_to_string(workspace::root()?.join(KEPT))
        .map_err(|error| Error::system(format!("cannot read {KEPT}"), &error))?;
    let time = |line: &str| {
        let (seconds, name) = line.trim().split_once(' ')?;
        Some((name.to_owned(), seconds.parse().ok()?))
    };
    Ok(text.lines().filter_map(time).collect())
}
