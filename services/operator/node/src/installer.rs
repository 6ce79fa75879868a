//! Runs the loop that keeps Berth's CNI files installed. Each round queries the container runtime,
//! tells the agent if new pods are not using Berth, and installs the files.

use std::convert::Infallible;
use std::time::Duration;

use berth_proto::v1::StatusRequest;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::conflist::PLUGIN;
use super::folders::{self, Folders};
use super::foreign;
use super::install::{Installation, Obstacle};
use super::runtime::{self, Runtime};
use berth_client::chain;

/// The pause between rounds after a successful install. A changed configuration is therefore
/// installed within this time.
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// The pause between rounds while the install is incomplete. It is short because pods may be
/// waiting for the first configuration.
const TRY_EVERY: Duration = Duration::from_secs(1);
/// How long a problem must last before it is reported. A runtime needs a moment to load a new file,
/// and on a new node the other pod network needs time to start.
const REPORT_AFTER: Duration = Duration::from_secs(10);

/// Keeps berth-cni and its configuration installed on this node.
pub struct Installer {
    installation: Installation,
    socket: Option<String>,
    /// The CNI settings that the container runtime reported last. They remain in use while the
    /// runtime restarts.
    runtime: Option<Runtime>,
    obstacle: Option<Obstacle>,
    problem_since: Option<Instant>,
    /// True if the agent may still be showing a problem that the installer reported earlier. The
    /// installer must tell the agent when that problem is gone.
    must_clear: bool,
}

impl Installer {
    /// Creates the installer. `socket` is the container runtime's CRI socket, or `None` if the
    /// runtime cannot be queried.
    pub fn new(installation: Installation, socket: Option<String>) -> Self {
        Self {
            installation,
            socket,
            runtime: None,
            obstacle: None,
            problem_since: None,
            must_clear: true,
        }
    }

    pub async fn run(mut self) -> Infallible {
        let node = &self.installation.node;
        if node.conflist.is_none() && !node.secondary_only {
            return std::future::pending().await;
        }
        loop {
            self.query_runtime().await;
            let folders = Folders::choose(&self.installation.node, self.runtime.as_ref());
            // Check for problems before installing. If another program keeps removing Berth's file,
            // installing first would restore the file and hide the problem.
            self.report(self.problem(&folders)).await;
            self.install(&folders).await;
            sleep(if self.obstacle.is_none() {
                CHECK_EVERY
            } else {
                TRY_EVERY
            })
            .await;
        }
    }

    async fn query_runtime(&mut self) {
        let Some(socket) = &self.socket else {
            return;
        };
        match runtime::query(socket).await {
            Ok(None) => {}
            Ok(Some(now)) => {
                let is_known =
                    |old: &Runtime| old.conf_dir == now.conf_dir && old.bin_dirs == now.bin_dirs;
                if !self.runtime.as_ref().is_some_and(is_known) {
                    info!(conf_dir = ?now.conf_dir, bin_dirs = ?now.bin_dirs, "the container runtime reads these folders");
                }
                self.runtime = Some(now);
            }
            Err(error) => {
                tracing::debug!(reason = chain(&*error), "cannot ask the container runtime")
            }
        }
    }

    async fn install(&mut self, folders: &Folders) {
        let mut obstacle = self.installation.install(folders).await.err();
        if self.installation.is_on_node
            && let Err(trouble) = folders::record(&self.installation.files(folders))
        {
            obstacle = obstacle.or(Some(chain(&trouble).into()));
        }
        if let Some(new) = obstacle.as_ref().filter(|_| obstacle != self.obstacle) {
            warn!(
                reason = new.reason(),
                "cannot install the CNI plugin or its configuration on this node yet; trying again"
            );
        }
        self.obstacle = obstacle;
    }

    /// Returns the reason why new pods on this node do not use Berth, if there is one. An agent
    /// that is not ready yet does not count, because the agent reports its own problems.
    fn problem(&self, folders: &Folders) -> Option<String> {
        let fault = match &self.obstacle {
            Some(Obstacle::Fault(reason)) => Some(reason.clone()),
            _ => None,
        };
        let target = self.installation.target(&folders.conf_dir);
        let Some(file) = target.filter(|file| {
            file.with_added_extension("own").exists() && folders.has_program(PLUGIN)
        }) else {
            return fault;
        };
        let loaded = self.runtime.as_ref().map(|runtime| &runtime.network);
        foreign::problem(&file, loaded).map(|problem| fault.unwrap_or(problem))
    }

    /// Sends the problem to the agent once it has lasted for `REPORT_AFTER`, and clears it when it
    /// is gone. The problem is sent again in every round, so that a restarted agent also receives
    /// it.
    async fn report(&mut self, problem: Option<String>) {
        self.problem_since = problem
            .as_ref()
            .map(|_| self.problem_since.unwrap_or_else(Instant::now));
        let has_lasted = self
            .problem_since
            .is_some_and(|since| since.elapsed() >= REPORT_AFTER);
        if !has_lasted && !self.must_clear {
            return;
        }
        let problem = problem.filter(|_| has_lasted);
        if let Some(reason) = problem.as_ref().filter(|_| !self.must_clear) {
            warn!(reason, "new pods on this node do not reach Berth");
        }
        let request = StatusRequest {
            network_problem: Some(problem.unwrap_or_default()),
            ..StatusRequest::default()
        };
        let is_delivered = self.installation.ask_agent(request).await.is_ok();
        self.must_clear = has_lasted || !is_delivered;
    }
}
