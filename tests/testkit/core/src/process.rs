//! A program that runs in the background and writes to a log file.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

pub use rustix::process::Signal;
use rustix::process::{Pid, kill_process};

use crate::polling::{PATIENCE, wait_for, wait_within};

/// How much of a log an error shows.
const TAIL_LINES: usize = 20;

/// The file with a program's stdout and stderr. A restart appends to it.
#[derive(Clone, Debug)]
pub struct Log {
    path: PathBuf,
    /// Where the output of this start begins.
    offset: usize,
}

/// A child process, which is killed when this value is dropped.
#[derive(Debug)]
pub struct Process {
    child: Child,
    log: Log,
}

impl Log {
    /// Sends the command's output to this file, and closes its stdin.
    pub fn attach(command: &mut Command, path: &Path) -> io::Result<Self> {
        let file = File::options().create(true).append(true).open(path)?;
        let offset = file.metadata()?.len() as usize;
        command
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file);
        Ok(Self {
            path: path.to_owned(),
            offset,
        })
    }

    /// The complete lines of all starts.
    pub fn text(&self) -> String {
        self.read_from(0)
    }

    /// The complete lines of this start.
    pub fn since_start(&self) -> String {
        self.read_from(self.offset)
    }

    /// The last lines, for an error message.
    pub fn tail(&self) -> String {
        let text = self.text();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
    }

    fn read_from(&self, offset: usize) -> String {
        let bytes = fs::read(&self.path).unwrap_or_default();
        let text = String::from_utf8_lossy(bytes.get(offset..).unwrap_or_default());
        // The program may be in the middle of a line.
        text[..text.rfind('\n').map_or(0, |at| at + 1)].to_owned()
    }
}

impl Process {
    /// Starts the command in the calling thread's network namespace. A wrapper must `exec` the program, so that signals reach it.
    pub fn start(command: &mut Command, log: &Path) -> io::Result<Self> {
        let log = Log::attach(command, log)?;
        let child = command.spawn()?;
        Ok(Self { child, log })
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns the process's resident anonymous memory.
    pub fn anonymous_kib(&self) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.id())).expect("it runs");
        let (_, rest) = status.split_once("RssAnon:").expect("the line");
        let number = rest.split_whitespace().next().expect("a number");
        number.parse().expect("a number")
    }

    pub fn log(&self) -> &Log {
        &self.log
    }

    /// The exit status, if the process has ended.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Sends a signal, which must come before any call has returned the exit status: after that, the id may be another's.
    ///
    /// After STOP it waits for all threads, which run on until one of them has taken the signal.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        kill_process(Pid::from_child(&self.child), signal)?;
        if signal == Signal::STOP {
            wait_for("the process has stopped", || self.is_stopped());
        }
        Ok(())
    }

    fn is_stopped(&self) -> bool {
        let threads = fs::read_dir(format!("/proc/{}/task", self.id()));
        let threads = threads.into_iter().flatten().flatten();
        threads
            .flat_map(|thread| fs::read_to_string(thread.path().join("stat")))
            .all(|line| line.contains(") T ") || line.contains(") Z "))
    }

    /// Sends SIGKILL, and waits for the end.
    pub fn kill(&mut self) -> io::Result<ExitStatus> {
        self.child.kill()?;
        self.child.wait()
    }

    /// Sends SIGTERM, and waits for the end.
    pub fn stop(&mut self) -> io::Result<ExitStatus> {
        if self.ended().is_none() {
            self.signal(Signal::TERM)?;
        }
        self.wait()
    }

    /// Waits for the end, for at most [`PATIENCE`].
    pub fn wait(&mut self) -> io::Result<ExitStatus> {
        wait_within(PATIENCE, || self.ended()).map_err(|_| self.failure("did not end"))
    }

    /// Waits until `find` finds something in the log of this start. Fails if the process ends first, or after [`PATIENCE`].
    pub fn wait_for_log<T>(&mut self, mut find: impl FnMut(&str) -> Option<T>) -> io::Result<T> {
        let outcome = wait_within(PATIENCE, || {
            // The status comes first, so that the last lines of a process that has ended are read too.
            let ended = self.ended();
            find(&self.log.since_start()).map(Ok).or(ended.map(Err))
        });
        outcome
            .map_err(|_| self.failure("did not write the expected line"))?
            .map_err(|status| self.failure(&format!("ended with {status}")))
    }

    fn failure(&self, what: &str) -> io::Error {
        io::Error::other(format!(
            "the process {what}; its log ends with:\n{}",
            self.log.tail()
        ))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Err(error) = self.kill() {
            eprintln!("cannot kill process {}: {error}", self.id());
        }
    }
}
