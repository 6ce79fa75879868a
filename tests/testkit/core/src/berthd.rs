//! The command line of `berthd`, and the log line that says it is ready.
//!
//! The caller makes the `Command`, so it may name another build or a wrapper. [`Process::start`] runs it.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::port::reserve_port;
use crate::process::Process;

/// A server refuses calls for a moment after a stall of ten ticks. Alone it elects itself at once, so long ticks cost no time.
const LONE_TICK_MS: &str = "1000";
/// An election begins after 2.5 to 5 s. With longer ticks, a failover would outlast the clients' default deadline.
const CLUSTER_TICK_MS: &str = "250";

/// A server's name, files and listeners, which stay the same over its restarts.
#[derive(Clone, Debug)]
pub struct Server {
    pub name: String,
    pub data: PathBuf,
    pub log: PathBuf,
    pub listeners: Listeners,
    /// Where the other servers reach this one, if not at its peer listener.
    pub peer_proxy: Option<SocketAddr>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Listeners {
    pub client: SocketAddr,
    pub peer: SocketAddr,
    pub metrics: SocketAddr,
    /// Whether the client listener speaks TLS.
    pub tls: bool,
}

impl Listeners {
    /// On the ports for clients, peers and metrics, in this order.
    pub fn at(host: impl Into<IpAddr>, ports: [u16; 3]) -> Self {
        let host = host.into();
        let [client, peer, metrics] = ports.map(|port| SocketAddr::new(host, port));
        Self {
            client,
            peer,
            metrics,
            tls: false,
        }
    }

    /// On three ports that no other test gets.
    pub fn reserve(host: impl Into<IpAddr>) -> io::Result<Self> {
        Ok(Self::at(
            host,
            [reserve_port()?, reserve_port()?, reserve_port()?],
        ))
    }

    /// What the ready line of this log names, in either log format. The line has the level `info`.
    pub fn of_ready_line(log: &str) -> Option<Self> {
        let mut lines = log.lines();
        let line = lines.find(|line| {
            line.contains(" ready client=") || line.contains(r#""message":"ready""#)
        })?;
        Some(Self {
            client: field(line, "client")?.parse().ok()?,
            peer: field(line, "peer")?.parse().ok()?,
            metrics: field(line, "metrics")?.parse().ok()?,
            tls: field(line, "tls") == Some("true"),
        })
    }

    /// "http://127.0.0.1:20000"
    pub fn endpoint(&self) -> String {
        let scheme = if self.tls { "https" } else { "http" };
        format!("{scheme}://{}", self.client)
    }

    pub fn flags(&self) -> Vec<String> {
        words([
            ("--listen-client", self.client.to_string()),
            ("--listen-peer", self.peer.to_string()),
            ("--listen-metrics", self.metrics.to_string()),
        ])
    }
}

impl Server {
    /// With its data in `folder/NAME`, and its log in `folder/NAME.log`.
    pub fn new(name: &str, folder: &Path, listeners: Listeners) -> Self {
        Self {
            name: name.to_owned(),
            data: folder.join(name),
            log: folder.join(format!("{name}.log")),
            listeners,
            peer_proxy: None,
        }
    }

    /// "berth-1" and so on, on reserved loopback ports.
    pub fn on_loopback(count: usize, folder: &Path) -> io::Result<Vec<Self>> {
        let server = |number| {
            let listeners = Listeners::reserve(Ipv4Addr::LOCALHOST)?;
            Ok(Self::new(&format!("berth-{number}"), folder, listeners))
        };
        (1..=count).map(server).collect()
    }

    /// Where clients call it.
    pub fn endpoint(&self) -> String {
        self.listeners.endpoint()
    }

    /// Where the other servers call it, which is also the value for `--join`.
    pub fn peer_endpoint(&self) -> String {
        format!("http://{}", self.peer_proxy.unwrap_or(self.listeners.peer))
    }

    /// The flags of every start. A first start also needs `--dev`, `--join`, or `--bootstrap` with [`member_flags`].
    pub fn flags(&self) -> Vec<String> {
        let mut flags = words([
            ("--name", self.name.clone()),
            ("--data-dir", self.data.to_string_lossy().into_owned()),
        ]);
        flags.extend(self.listeners.flags());
        if self.peer_proxy.is_some() {
            flags.extend(["--advertise-peer".to_owned(), self.peer_endpoint()]);
        }
        flags
    }

    /// Adds [`Self::flags`] to the command, and applies [`ignore_inherited_options`].
    pub fn configure<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        ignore_inherited_options(command).args(self.flags())
    }

    /// Configures the command and starts it.
    pub fn start(&self, command: &mut Command) -> io::Result<Process> {
        Process::start(self.configure(command), &self.log)
    }
}

/// One `--member` for each server.
pub fn member_flags<'a>(servers: impl IntoIterator<Item = &'a Server>) -> Vec<String> {
    words(servers.into_iter().map(|server| {
        let member = format!(
            "name={},client={},peer={}",
            server.name,
            server.endpoint(),
            server.peer_endpoint()
        );
        ("--member", member)
    }))
}

/// Keeps the `BERTH_*` variables of the user's shell from the server. Those set on the command stay.
pub fn ignore_inherited_options(command: &mut Command) -> &mut Command {
    for (name, _) in std::env::vars_os() {
        let is_set = command.get_envs().any(|(set, _)| set == name);
        if name.to_string_lossy().starts_with("BERTH_") && !is_set {
            command.env_remove(name);
        }
    }
    command
}

/// Variables that let a cluster of this size tolerate the stalls of a busy machine, and take little disk. Flags override them.
pub fn test_defaults(servers: usize) -> [(&'static str, &'static str); 3] {
    let tick_ms = if servers == 1 {
        LONE_TICK_MS
    } else {
        CLUSTER_TICK_MS
    };
    [
        ("BERTH_TICK_MS", tick_ms),
        ("BERTH_BALLAST_MIB", "1"),
        ("BERTH_BACKUP_IN_DATA_DIR", "false"),
    ]
}

/// Waits for the ready line of this start. It comes once there is a leader, so start a majority first.
pub fn wait_until_ready(process: &mut Process) -> io::Result<Listeners> {
    process.wait_for_log(Listeners::of_ready_line)
}

fn words(flags: impl IntoIterator<Item = (&'static str, String)>) -> Vec<String> {
    flags
        .into_iter()
        .flat_map(|(name, value)| [name.to_owned(), value])
        .collect()
}

fn field<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    let human = line.split_once(&format!(" {name}="));
    let (_, rest) = human.or_else(|| line.split_once(&format!("\"{name}\":")))?;
    rest.trim_start_matches('"')
        .split([' ', '"', ',', '}'])
        .next()
}
