//! The operator's own process.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use berth_testkit::process::binary;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::wait::until;

/// Tests wait until it runs out. A shorter one is lost when a busy machine stalls.
const LEASE_SECONDS: &str = "10";

/// One process; killed and waited for when the value goes.
pub struct Operator {
    child: Child,
    log: PathBuf,
    _folder: TempDir,
}

// === impl Operator ===

impl Operator {
    /// Between this Kubernetes and this server of Berth's.
    pub fn start(name: &str, kubeconfig: &Path, endpoint: &str) -> Self {
        Self::start_with(name, kubeconfig, endpoint, &[])
    }

    /// The same, with a lease that outlasts a stalled machine: for tests in which no lease has to run out.
    pub fn start_lasting(name: &str, kubeconfig: &Path, endpoint: &str) -> Self {
        Self::start_with(name, kubeconfig, endpoint, &["--lease-seconds=30"])
    }

    /// As [`Operator::start`], with more flags.
    pub fn start_with(name: &str, kubeconfig: &Path, endpoint: &str, flags: &[&str]) -> Self {
        let folder = TempDir::with_prefix("berth-operator-").expect("a temporary folder");
        let log = folder.path().join("log");
        let output = File::create(&log).expect("a log");
        let program = binary("berth-operator").expect("the program is built");
        let child = Command::new(program)
            .args(["--name", name, "--endpoint", endpoint])
            .env("BERTH_LEASE_SECONDS", LEASE_SECONDS)
            .args(flags)
            .arg("--kubeconfig")
            .arg(kubeconfig)
            .stdin(Stdio::null())
            .stderr(output)
            .spawn()
            .expect("it starts");
        Self {
            child,
            log,
            _folder: folder,
        }
    }

    /// As Linux knows it.
    pub fn process_id(&self) -> u32 {
        self.child.id()
    }

    /// What it said so far.
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// SIGKILL: it cannot say good-bye.
    pub fn kill(mut self) {
        self.child.kill().expect("killed");
        self.child.wait().expect("it ends");
    }

    /// SIGTERM, as Kubernetes stops a pod.
    pub async fn stop(mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        self.ended().await
    }

    /// It does nothing until [`Operator::thaw`], and does not notice.
    pub fn freeze(&self) {
        self.signal(Signal::STOP);
    }

    /// It goes on where it was.
    pub fn thaw(&self) {
        self.signal(Signal::CONT);
    }

    /// Waits until it ends by itself.
    pub async fn ended(&mut self) -> ExitStatus {
        let child = &mut self.child;
        until("the operator ends", async || {
            child.try_wait().expect("a child")
        })
        .await
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("it runs");
    }
}

impl Drop for Operator {
    fn drop(&mut self) {
        // It may have ended before.
        drop(self.child.kill());
        drop(self.child.wait());
        if std::thread::panicking() {
            eprintln!("the operator said:\n{}", self.log());
        }
    }
}
