//! The operator's own process.

use std::path::Path;
use std::process::{Command, ExitStatus};

use berth_testkit::polling::eventually;
use berth_testkit::process::{Process, Signal, program};
use tempfile::TempDir;

/// A leader ends if it stalls for half of this time.
const LEASE_SECONDS: &str = "30";

/// One process; killed and waited for when the value goes.
pub struct Operator {
    process: Process,
    _folder: TempDir,
}

impl Operator {
    /// Between this Kubernetes and this server of Berth's.
    pub fn start(name: &str, kubeconfig: &Path, endpoint: &str) -> Self {
        Self::start_with(name, kubeconfig, endpoint, &[])
    }

    /// As [`Operator::start`], with more flags.
    pub fn start_with(name: &str, kubeconfig: &Path, endpoint: &str, flags: &[&str]) -> Self {
        let folder = TempDir::with_prefix("berth-operator-").expect("a temporary folder");
        let log = folder.path().join("log");
        let mut command = Command::new(program("berth-operator"));
        command
            .args(["--name", name, "--endpoint", endpoint])
            .env("BERTH_LEASE_SECONDS", LEASE_SECONDS)
            .env("BERTH_TEST_PATIENT", "1")
            .args(flags)
            .arg("--kubeconfig")
            .arg(kubeconfig);
        Self {
            process: Process::start(&mut command, &log).expect("it starts"),
            _folder: folder,
        }
    }

    /// As Linux knows it.
    pub fn process_id(&self) -> u32 {
        self.process.id()
    }

    /// What it said so far.
    pub fn log(&self) -> String {
        self.process.log().text()
    }

    /// Waits until it has logged this text.
    pub async fn await_log(&self, text: &str) {
        eventually(text, async || self.log().contains(text)).await;
    }

    /// Waits until the servers have its first list. Before that, they take every pod for an ordinary one.
    pub async fn await_sync(&self) {
        self.await_log("in sync with Kubernetes").await;
    }

    /// SIGKILL: it cannot say good-bye.
    pub fn kill(mut self) {
        self.process.kill().expect("killed");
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
        eventually("the operator ends", async || self.process.ended()).await
    }

    fn signal(&self, signal: Signal) {
        self.process.signal(signal).expect("it runs");
    }
}

impl Drop for Operator {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the operator said:\n{}", self.log());
        }
    }
}
