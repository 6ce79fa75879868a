//! Starts berthd, waits for its own word that it is ready, and calls it.

use berth_proto::v1::admin_client::AdminClient;
use berth_proto::v1::allocator_client::AllocatorClient;
use berth_proto::v1::{self, Refusal};
use berth_testkit::berthd::{Listeners, test_defaults, wait_until_ready};
pub use berth_testkit::polling::{PATIENCE, eventually, wait_for};
use berth_testkit::process::{Process, Signal};
use prost::Message;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::NamedTempFile;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

/// A running berthd; killed when it is dropped.
pub struct Berthd {
    process: Process,
    _log: NamedTempFile,
    /// [`Self::until`] has passed so many lines of the log.
    lines_read: usize,
    /// "http://127.0.0.1:…"
    pub client: String,
    /// "127.0.0.1:…"
    pub metrics: String,
    /// "127.0.0.1:…"
    pub peer: String,
}

// === impl Berthd ===

impl Berthd {
    /// With these flags, and a log of JSON lines.
    pub fn spawn(flags: &[&str]) -> Self {
        let servers = if flags.contains(&"--dev") { 1 } else { 3 };
        Self::start(command(servers).args(flags))
    }

    /// Starts a [`command`].
    pub fn start(command: &mut Command) -> Self {
        let log = NamedTempFile::new().expect("a file");
        Self {
            process: Process::start(command, log.path()).expect("berthd starts"),
            _log: log,
            lines_read: 0,
            client: String::new(),
            metrics: String::new(),
            peer: String::new(),
        }
    }

    /// `--dev` in this directory, ready.
    pub fn dev(directory: &Path, more: &[&str]) -> Self {
        Self::dev_with(directory, more, &[])
    }

    /// The same, with these environment variables.
    pub fn dev_with(directory: &Path, more: &[&str], variables: &[(&str, &str)]) -> Self {
        let mut command = command(1);
        command.args(["--dev", "--data-dir"]).arg(directory);
        command.args(Listeners::at(Ipv4Addr::LOCALHOST, [0; 3]).flags());
        let mut berthd = Self::start(command.args(more).envs(variables.iter().copied()));
        berthd.until_ready();
        berthd
    }

    /// Until it says that it is ready.
    pub fn until_ready(&mut self) {
        self.until("\"ready\"");
        let listeners = wait_until_ready(&mut self.process).expect("it is ready");
        self.client = listeners.endpoint();
        self.metrics = listeners.metrics.to_string();
        self.peer = listeners.peer.to_string();
    }

    /// Until a line with this text comes; the line.
    pub fn until(&mut self, text: &str) -> String {
        self.until_one_of(&[text])
    }

    /// The same with one of several texts, where it is chance which comes first.
    pub fn until_one_of(&mut self, texts: &[&str]) -> String {
        let found = self.process.wait_for_log(|log| {
            let mut unread = log.lines().enumerate().skip(self.lines_read);
            let (at, line) =
                unread.find(|(_, line)| texts.iter().any(|text| line.contains(text)))?;
            Some((at, line.to_owned()))
        });
        let (at, line) = found.unwrap_or_else(|error| panic!("no line with {texts:?}: {error}"));
        self.lines_read = at + 1;
        line
    }

    pub fn log(&self) -> String {
        self.process.log().text()
    }

    /// Waits until it has ended by itself; whether it succeeded, and its log.
    pub fn ended(&mut self) -> (bool, String) {
        let status = self
            .process
            .wait()
            .unwrap_or_else(|error| panic!("{error}"));
        (status.success(), self.log())
    }

    /// SIGTERM, then waits for the end.
    pub fn stop(mut self) -> (bool, String) {
        self.signal(Signal::TERM);
        self.ended()
    }

    /// SIGKILL.
    pub fn kill(mut self) {
        self.process.kill().expect("killed");
    }

    pub fn signal(&self, signal: Signal) {
        self.process.signal(signal).expect("the signal is sent");
    }

    /// Returns the server's resident anonymous memory.
    pub fn anonymous_kib(&self) -> u64 {
        self.process.anonymous_kib()
    }

    /// A connection to its client port.
    pub async fn channel(&self) -> Channel {
        let endpoint = Endpoint::from_shared(self.client.clone()).expect("an endpoint");
        endpoint.connect().await.expect("it accepts connections")
    }

    /// Its administrator's calls.
    pub async fn admin(&self) -> AdminClient<Channel> {
        AdminClient::new(self.channel().await)
    }

    pub async fn allocator(&self) -> AllocatorClient<Channel> {
        AllocatorClient::new(self.channel().await)
    }

    /// The text of /metrics.
    pub fn scrape(&self) -> String {
        self.get("/metrics")
    }

    /// The same with gauges of this moment: a server that needs two seconds to read them answers with the old ones.
    pub fn fresh_scrape(&self) -> String {
        wait_for("fresh gauges", || {
            Some(self.scrape()).filter(|text| text.contains("berth_scrape_is_stale 0.0"))
        })
    }

    /// The whole answer of its HTTP port.
    pub fn get(&self, path: &str) -> String {
        berth_testkit::http::get(&self.metrics, path)
    }
}

/// The program, with the kit's defaults for a cluster of this size.
pub fn command(servers: usize) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_berthd"));
    command.env_clear().envs(test_defaults(servers));
    command.args(["--log-format", "json"]);
    command
}

/// Compiles a C file of these tests into a library in `folder`, for `LD_PRELOAD`. Returns its path.
pub fn preloaded_library(source: &str, folder: &Path) -> PathBuf {
    let library = folder.join(source).with_extension("so");
    let mut compiler = Command::new("cc");
    compiler.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/process"));
    compiler.args([
        "-shared", "-fPIC", "-Wall", "-Wextra", "-Werror", source, "-ldl", "-o",
    ]);
    assert!(compiler.arg(&library).status().expect("it runs").success());
    library
}

/// A fresh directory.
pub fn directory() -> tempfile::TempDir {
    tempfile::tempdir().expect("a directory")
}

pub fn refusal(status: &Status) -> Refusal {
    Refusal::decode(status.details()).expect("the details are a refusal")
}

/// Why this ADD is refused. One that waits hears that only half a second before its deadline. A server that stalls for longer
/// says that the outcome is unknown, and is asked again, as a client would do.
pub async fn refused_add(
    allocator: &mut AllocatorClient<Channel>,
    request: v1::AllocateRequest,
) -> Status {
    refused_call(async || allocator.allocate(request.clone()).await).await
}

/// The same for any call that waits.
pub async fn refused_call<T: std::fmt::Debug>(
    mut call: impl AsyncFnMut() -> Result<T, Status>,
) -> Status {
    let timed_out = [
        v1::RefusalCode::OutcomeUnknown,
        v1::RefusalCode::DeadlineTooShort,
    ];
    eventually("the reason for a refusal", async || {
        let status = call().await.expect_err("the call is refused");
        if timed_out.contains(&refusal(&status).code()) {
            Err(status)
        } else {
            Ok(status)
        }
    })
    .await
}

/// A vSwitch "pods" of this CIDR in zone "a", and node "worker-1" there.
pub async fn world(admin: &mut AdminClient<Channel>, cidr: &str) {
    admin
        .create_v_switch(vswitch("pods", cidr))
        .await
        .expect("a vSwitch");
    admin.register_node(node("worker-1")).await.expect("a node");
}

/// In zone "a".
pub fn vswitch(name: &str, cidr: &str) -> v1::CreateVSwitchRequest {
    v1::CreateVSwitchRequest {
        change: Some(v1::Change {
            request_id: String::new(),
            reason: "a test wants it".into(),
        }),
        name: name.into(),
        zone: "a".into(),
        ipv4_cidr: cidr.into(),
        ipv4_gateway: "none".into(),
        ..Default::default()
    }
}

/// In zone "a".
pub fn node(name: &str) -> v1::RegisterNodeRequest {
    v1::RegisterNodeRequest {
        name: name.into(),
        zone: "a".into(),
        identity: format!("machine-of-{name}"),
        ..Default::default()
    }
}

/// Of sandbox `container`, for pod web/`container`.
pub fn key(container: &str) -> Option<v1::AttachmentKey> {
    Some(v1::AttachmentKey {
        cluster: "main".into(),
        network: "pods".into(),
        container_id: container.into(),
        interface: "eth0".into(),
    })
}

/// An ADD on worker-1.
pub fn add(container: &str) -> v1::AllocateRequest {
    v1::AllocateRequest {
        attachment: key(container),
        pod: Some(v1::PodIdentity {
            namespace: "web".into(),
            name: container.into(),
            uid: format!("uid-of-{container}"),
        }),
        node: "worker-1".into(),
        boot_id: "boot-1".into(),
        invoked_at_ms: 1_000,
        // Below the default cooling time, so that no ADD waits for a released address.
        deadline_ms: 25_000,
        ..Default::default()
    }
}

/// A DEL on worker-1, later than [`add`].
pub fn del(container: &str) -> v1::ReleaseRequest {
    v1::ReleaseRequest {
        attachment: key(container),
        node: "worker-1".into(),
        boot_id: "boot-1".into(),
        invoked_at_ms: 2_000,
        ..Default::default()
    }
}
