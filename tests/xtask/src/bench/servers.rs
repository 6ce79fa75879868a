//! Processes under load: started together, gone together, with their data.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use berth_testkit_core::process::Log;
use rustix::process::Signal;

use crate::child::{Group, signal_group};
use crate::error::{Error, Result};
use crate::interrupt::Interrupt;

/// The processes of one system. When it is dropped they are ended, and then their data is removed.
#[derive(Debug)]
pub struct Servers {
    processes: Vec<(String, Group, Log)>,
    endpoints: Vec<String>,
    folder: PathBuf,
}

/// A server in training writes its counters when it ends in order. After this time it is killed.
const END_WITHIN: Duration = Duration::from_secs(3);

impl Servers {
    /// None yet; their data goes into a fresh folder under `data`.
    pub fn new(system: &str, data: &Path) -> Result<Self> {
        let folder = data.join(format!("{system}-{}", std::process::id()));
        let failed = |error| Error::system(format!("cannot make {}", folder.display()), &error);
        if folder.exists() {
            std::fs::remove_dir_all(&folder).map_err(failed)?;
        }
        std::fs::create_dir_all(&folder).map_err(failed)?;
        // What an earlier system left to be written must not be paid for by this one.
        rustix::fs::sync();
        Ok(Self {
            processes: Vec::new(),
            endpoints: Vec::new(),
            folder,
        })
    }

    pub fn root(&self) -> &Path {
        &self.folder
    }

    pub fn folder(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// One more, which serves clients at `endpoint`.
    pub fn start(&mut self, name: &str, endpoint: String, command: &mut Command) -> Result<()> {
        let path = self.folder.join(format!("{name}.log"));
        let failed = |error| Error::system(format!("cannot write {}", path.display()), &error);
        let log = Log::attach(command, &path).map_err(failed)?;
        let group = Group::start(command, name)?;
        self.processes.push((name.to_owned(), group, log));
        self.endpoints.push(endpoint);
        Ok(())
    }

    /// Ends all of them that way and waits until they are gone; their data stays, to be started on again.
    pub fn end(&mut self, signal: Signal, limit: Duration, interrupt: &Interrupt) -> Result<()> {
        for (_, group, _) in &self.processes {
            signal_group(group.id(), signal);
        }
        interrupt.wait_for("the servers' end", limit, || {
            let mut all = self.processes.iter_mut();
            all.all(|(_, group, _)| !group.is_running()).then_some(())
        })?;
        self.processes.clear();
        self.endpoints.clear();
        Ok(())
    }

    /// Waits until one at least has ended, and forgets those that have; their names.
    pub fn forget_ended(&mut self, limit: Duration, interrupt: &Interrupt) -> Result<Vec<String>> {
        interrupt.wait_for("a server's end", limit, || {
            let mut all = self.processes.iter_mut();
            all.any(|(_, group, _)| !group.is_running()).then_some(())
        })?;
        let (mut gone, mut endpoints) = (Vec::new(), std::mem::take(&mut self.endpoints));
        self.processes.retain_mut(|(name, group, _)| {
            let endpoint = endpoints.remove(0);
            if group.is_running() {
                self.endpoints.push(endpoint)
            } else {
                gone.push(name.clone())
            }
            group.is_running()
        });
        Ok(gone)
    }

    /// "ENDPOINT=PROCESS_ID" of each.
    pub fn processes(&self) -> Vec<String> {
        let all = self.endpoints.iter().zip(&self.processes);
        all.map(|(endpoint, (_, group, _))| format!("{endpoint}={}", group.id()))
            .collect()
    }

    /// The most memory that any of them had so far.
    pub fn resident_peak_bytes(&self) -> u64 {
        self.most_bytes("VmHWM:")
    }

    /// The most memory that any of them has now.
    pub fn resident_bytes(&self) -> u64 {
        self.most_bytes("VmRSS:")
    }

    /// The processor time of each one's living threads, which is finer than that of a process.
    pub fn cpu_ns(&self) -> Vec<u64> {
        let of_thread = |task: std::fs::DirEntry| {
            let text = std::fs::read_to_string(task.path().join("schedstat")).ok()?;
            text.split(' ').next()?.parse::<u64>().ok()
        };
        let tasks = self
            .processes
            .iter()
            .flat_map(|(_, group, _)| std::fs::read_dir(format!("/proc/{}/task", group.id())));
        tasks
            .map(|tasks| tasks.flatten().filter_map(of_thread).sum())
            .collect()
    }

    /// The room that the files in one folder of a server's data take on the disk.
    pub fn stored_bytes(&self, name: &str, part: &str) -> u64 {
        let files = std::fs::read_dir(self.folder(name).join(part))
            .into_iter()
            .flatten()
            .flatten();
        files
            .flat_map(|file| file.metadata())
            .map(|file| file.blocks() * 512)
            .sum()
    }

    fn most_bytes(&self, field: &str) -> u64 {
        let bytes = |(_, group, _): &(String, Group, Log)| {
            let status = std::fs::read_to_string(format!("/proc/{}/status", group.id()));
            let status = status.unwrap_or_default();
            let line = status.lines().find_map(|line| line.strip_prefix(field));
            let number = line.and_then(|rest| rest.split_whitespace().next()?.parse().ok());
            number.map_or(0, |kibibytes: u64| kibibytes * 1024)
        };
        self.processes.iter().map(bytes).max().unwrap_or(0)
    }

    pub fn endpoints(&self) -> String {
        self.endpoints.join(",")
    }

    /// "NAME=PROCESS_ID" of each.
    pub fn watched(&self) -> Vec<String> {
        let named = |(name, group, _): &(String, Group, Log)| format!("{name}={}", group.id());
        self.processes.iter().map(named).collect()
    }

    pub fn has_any_ended(&mut self) -> bool {
        let mut all = self.processes.iter_mut();
        all.any(|(_, group, _)| !group.is_running())
    }

    /// The last words of those that ended, or of all.
    pub fn last_words(&mut self) -> String {
        let any_ended = self.has_any_ended();
        let mut words = String::new();
        for (name, group, log) in &mut self.processes {
            if any_ended && group.is_running() {
                continue;
            }
            words += &format!("\n{name} said last:\n{}", log.tail());
        }
        words
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        for (_, group, _) in &mut self.processes {
            group.ask_to_end();
        }
        let begun = Instant::now();
        for (_, group, _) in &mut self.processes {
            while group.is_running() && begun.elapsed() < END_WITHIN {
                std::thread::sleep(Duration::from_millis(10));
            }
        }
        self.processes.clear();
        if let Err(error) = std::fs::remove_dir_all(&self.folder) {
            eprintln!("xtask: cannot remove {}: {error}", self.folder.display());
        }
    }
}
