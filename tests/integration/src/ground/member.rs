//! One `berthd` in its namespace.

use super::{MEMBERS, address};
use berth_testkit::berthd::{Listeners, Server, member_flags};
use berth_testkit::namespace::{Namespace, apart};
use berth_testkit::polling::wait_within;
use berth_testkit::process::{Log, Process, Signal, program};
use std::net::IpAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

pub(super) const CLIENT_PORT: u16 = 7400;
pub(super) const PEER_PORT: u16 = 7401;
const METRICS_PORT: u16 = 7402;

/// What a member is started with beside its place.
#[derive(Clone, Debug, Default)]
pub struct Setup {
    /// Which program: "berthd", or "berthd-planted".
    pub program: String,
    /// Where the data is; none = in the run's folder.
    pub data: Option<PathBuf>,
    /// The length of a tick until the first restart, if not the usual one.
    pub first_tick: Option<Duration>,
    /// Of two variables with one name, the later counts.
    pub environment: Vec<(String, String)>,
}

/// A member's process; killed and waited for when the value goes.
pub struct Member {
    number: usize,
    namespace: String,
    /// To enter it again at each start.
    path: PathBuf,
    setup: Setup,
    server: Server,
    member_flags: Vec<String>,
    /// None once it was waited for.
    process: Option<Process>,
    log: Option<Log>,
}

// === impl Setup ===

impl Setup {
    /// The shipped program, with ticks as shipped for production, and snapshots so often that a short run sees some.
    pub fn shipped() -> Self {
        Self {
            program: "berthd".into(),
            ..Self::default()
        }
        .with("BERTH_TICK_MS", "50")
        .with("BERTH_SNAPSHOT_EVERY_ENTRIES", "150")
        .with("BERTH_SNAPSHOT_KEEP_ENTRIES", "100")
        .with("BERTH_BALLAST_MIB", "1")
        .with("BERTH_DISK_LOW_MIB", "1")
    }

    /// The program with a safeguard taken out, by name.
    pub fn planted(switch: &str) -> Self {
        Self {
            program: "berthd-planted".into(),
            ..Self::shipped()
        }
        .with("BERTH_PLANTED", switch)
    }

    /// The same with one variable more.
    pub fn with(mut self, name: &str, value: &str) -> Self {
        self.environment.push((name.into(), value.into()));
        self
    }
}

// === impl Member ===

impl Member {
    pub(super) fn new(number: usize, namespace: &Namespace, folder: &Path, setup: Setup) -> Self {
        let servers: Vec<Server> = (1..=MEMBERS).map(|number| server(number, folder)).collect();
        let mut server = servers[number - 1].clone();
        if let Some(data) = &setup.data {
            server.data.clone_from(data);
        }
        Self {
            number,
            namespace: namespace.name().to_owned(),
            path: namespace.path().into(),
            setup,
            server,
            member_flags: member_flags(&servers),
            process: None,
            log: None,
        }
    }

    /// 1 to 3.
    pub fn number(&self) -> usize {
        self.number
    }

    /// Its data directory.
    pub fn data(&self) -> &Path {
        &self.server.data
    }

    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// "http://10.77.0.1:7400"
    pub fn endpoint(&self) -> String {
        self.server.endpoint()
    }

    /// Starts the process, with these flags for this once.
    pub fn start(&mut self, flags: &[&str]) {
        let mut command = Command::new(program(&self.setup.program));
        command
            .arg("--insecure-listen")
            .args(&self.member_flags)
            .args(flags)
            .envs(self.setup.environment.clone());
        if let Some(tick) = self.setup.first_tick.take() {
            command.env("BERTH_TICK_MS", tick.as_millis().to_string());
        }
        // Ctrl-C is for the harness.
        command.process_group(0);
        let process = apart(|| {
            Namespace::enter_path(&self.path);
            self.server.start(&mut command).expect("berthd starts")
        });
        self.log = Some(process.log().clone());
        self.process = Some(process);
    }

    /// The id of its process, unless that was waited for.
    pub fn process_id(&self) -> Option<u32> {
        self.process.as_ref().map(Process::id)
    }

    /// Sends a signal, if it runs.
    pub fn signal(&self, signal: Signal) {
        if let Some(process) = &self.process {
            process.signal(signal).expect("our own process");
        }
    }

    /// `kill -9`, and waits for the end.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Its status, if it ends by itself within this time.
    pub fn ended_within(&mut self, limit: Duration) -> Option<ExitStatus> {
        let process = self.process.as_mut()?;
        let status = wait_within(limit, || process.ended()).ok()?;
        self.process = None;
        Some(status)
    }

    /// Whether the process is there.
    pub fn runs(&mut self) -> bool {
        self.process.is_some() && self.ended_within(Duration::ZERO).is_none()
    }

    /// Its log since its last start.
    pub fn said(&self) -> String {
        self.log.as_ref().map(Log::since_start).unwrap_or_default()
    }

    /// The end of its log.
    pub fn log_tail(&self) -> String {
        self.log.as_ref().map(Log::tail).unwrap_or_default()
    }
}

fn server(number: usize, folder: &Path) -> Server {
    let host: IpAddr = address(number).parse().expect("an address");
    let listeners = Listeners::at(host, [CLIENT_PORT, PEER_PORT, METRICS_PORT]);
    Server::new(&format!("berth-{number}"), folder, listeners)
}
