//! Reads the CPU time and memory use of processes from /proc.

use std::collections::BTreeMap;
use std::fs;

use serde::{Deserialize, Serialize};

use crate::Error;

/// A process whose CPU time and memory are included in the report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watched {
    /// The name under which the process appears in the report.
    pub name: String,
    pub id: u32,
}

/// The CPU time and memory that one process used during a round.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
pub struct ProcessCost {
    /// The name that the process was given, for example with `--watch`.
    pub name: String,
    /// The CPU time during the round, in user and system mode together.
    pub cpu_seconds: f64,
    /// The CPU time for each thread name, with trailing numbers removed from the names. Threads
    /// that have exited are not included.
    #[serde(default)]
    pub cpu_seconds_by_thread: BTreeMap<String, f64>,
    /// The CPU use as a percentage of one core.
    pub cpu_percent: f64,
    /// The resident memory at the end of the round.
    pub resident_bytes: u64,
    /// The peak resident memory since the process started.
    pub resident_peak_bytes: u64,
}

/// The CPU times of the watched processes at one moment.
pub(crate) struct Sample {
    ticks: Vec<u64>,
    threads: Vec<BTreeMap<String, u64>>,
}

// === impl Watched ===

impl Watched {
    /// Parses a command-line value of the form `NAME=PROCESS_ID`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (name, id) = text.split_once('=').ok_or("expected NAME=PROCESS_ID")?;
        let id = id
            .parse()
            .map_err(|_| format!("{id:?} is not a process id"))?;
        let name = name.to_owned();
        Ok(Self { name, id })
    }

    /// Returns the load tester's own process.
    pub fn ourselves() -> Self {
        let name = "client".to_owned();
        let id = std::process::id();
        Self { name, id }
    }

    /// Returns the process's peak resident memory since its last `exec`.
    pub fn peak_bytes(&self) -> std::io::Result<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.id))?;
        Ok(kilobytes(&status, "VmHWM:") * 1024)
    }

    fn read(&self, file: &str) -> Result<String, Error> {
        fs::read_to_string(format!("/proc/{}/{file}", self.id)).map_err(|source| Error::Process {
            name: self.name.clone(),
            id: self.id,
            source,
        })
    }

    fn ticks_by_thread(&self) -> BTreeMap<String, u64> {
        let mut all = BTreeMap::new();
        for task in fs::read_dir(format!("/proc/{}/task", self.id))
            .into_iter()
            .flatten()
            .flatten()
        {
            let file = |name| format!("task/{}/{name}", task.file_name().display());
            if let (Ok(name), Ok(ticks)) = (self.read(&file("comm")), self.ticks(&file("stat"))) {
                let name = name.trim_end_matches(|letter: char| !letter.is_alphabetic());
                *all.entry(name.to_owned()).or_default() += ticks;
            }
        }
        all
    }

    /// Returns utime + stime, in clock ticks, from a stat file as described in proc(5). The fields
    /// are counted from the last parenthesis, because the command name before it may contain
    /// spaces.
    fn ticks(&self, file: &str) -> Result<u64, Error> {
        let stat = self.read(file)?;
        let rest = stat.rsplit_once(')').map_or("", |(_, rest)| rest);
        let times = rest.split_whitespace().skip(11).take(2);
        Ok(times.filter_map(|time| time.parse::<u64>().ok()).sum())
    }
}

// === impl Sample ===

impl Sample {
    pub(crate) fn take(watched: &[Watched]) -> Result<Self, Error> {
        let ticks = watched
            .iter()
            .map(|watched| watched.ticks("stat"))
            .collect::<Result<_, _>>()?;
        let threads = watched.iter().map(Watched::ticks_by_thread).collect();
        Ok(Self { ticks, threads })
    }

    /// Returns each process's CPU time since this sample was taken, and its current memory.
    /// `seconds` is the time that has passed.
    pub(crate) fn costs(
        self,
        watched: &[Watched],
        seconds: f64,
    ) -> Result<Vec<ProcessCost>, Error> {
        let per_second = rustix::param::clock_ticks_per_second() as f64;
        let before = self.ticks.into_iter().zip(&self.threads);
        let cost = |(watched, (before, threads)): (&Watched, (u64, &BTreeMap<String, u64>))| {
            let spent = |(name, ticks): (String, u64)| {
                let ticks = ticks.saturating_sub(threads.get(&name).copied().unwrap_or(0));
                (name, ticks as f64 / per_second)
            };
            let cpu_seconds = watched.ticks("stat")?.saturating_sub(before) as f64 / per_second;
            let status = watched.read("status")?;
            Ok(ProcessCost {
                name: watched.name.clone(),
                cpu_seconds,
                cpu_seconds_by_thread: watched.ticks_by_thread().into_iter().map(spent).collect(),
                cpu_percent: 100.0 * cpu_seconds / seconds,
                resident_bytes: kilobytes(&status, "VmRSS:") * 1024,
                resident_peak_bytes: kilobytes(&status, "VmHWM:") * 1024,
            })
        };
        watched.iter().zip(before).map(cost).collect()
    }
}

fn kilobytes(status: &str, key: &str) -> u64 {
    let line = status.lines().find_map(|line| line.strip_prefix(key));
    let number = line.and_then(|rest| rest.split_whitespace().next());
    number.and_then(|number| number.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustix::time::{ClockId, clock_gettime};

    use super::{Sample, Watched};

    /// Promise: work is seen as CPU time, and our own memory is not nothing.
    #[test]
    fn work_costs() {
        let us = [Watched::ourselves()];
        let before = Sample::take(&us).unwrap();
        let worked = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap();
        let begun = worked();
        while worked() - begun < Duration::from_millis(100) {}
        let cost = &before.costs(&us, 0.2).unwrap()[0];
        assert!(cost.cpu_seconds > 0.02, "{cost:?}");
        assert!(cost.resident_bytes > 100_000 && cost.resident_peak_bytes >= cost.resident_bytes);
    }

    /// Promise: a process that is not there is named, not measured as idle.
    #[test]
    fn a_missing_process_is_named() {
        let gone = Watched::parse("berth-1=4194304").unwrap();
        let error = Sample::take(&[gone]).err().unwrap().to_string();
        assert!(error.contains("berth-1 (4194304)"), "{error}");
        assert!(Watched::parse("berth-1").is_err());
    }
}
