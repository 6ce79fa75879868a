//! Implements `--local`, which runs servers in a temporary folder.
//!
//! A second process of this program owns the servers and the folder, and removes both when its
//! standard input closes. So they are cleaned up even if the load tester is killed with SIGKILL.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use berth_client::{Client, Options};
use berth_conventions::output::print;
use tokio::net::TcpSocket;

use crate::error::{Error, failed};
use crate::interrupt;

/// The hidden subcommand that runs the process that supervises local servers. Its argument is the
/// number of servers.
pub const SUBCOMMAND: &str = "supervise-local-servers";
/// How long the local servers may take to start and elect a leader.
const READY_WITHIN: Duration = Duration::from_secs(60);
/// How often the supervisor checks whether a server has exited.
const POLL_EVERY: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(super) struct LocalServers {
    supervisor: Child,
    /// The endpoint and process id of each server.
    pub(super) processes: Vec<(String, u32)>,
}

impl LocalServers {
    /// Starts `count` servers through a supervising process, and returns once they have a leader.
    pub(super) fn start(count: u8) -> Result<Self, Error> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args([SUBCOMMAND, &count.to_string()]);
        // Put the supervisor in its own process group, so that signals from Ctrl-C or `timeout` do
        // not reach it.
        command
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut servers = Self {
            supervisor: command.spawn()?,
            processes: Vec::new(),
        };
        let output = servers.supervisor.stdout.take().map(BufReader::new);
        let line = output.and_then(|output| output.lines().next()?.ok());
        let processes = line.and_then(|line| serde_json::from_str(&line).ok());
        servers.processes = processes
            .ok_or_else(|| Error::Refused("the local servers did not start; see above".into()))?;
        Ok(servers)
    }
}

impl Drop for LocalServers {
    fn drop(&mut self) {
        // `wait` first closes the supervisor's standard input, which makes it stop the servers and
        // exit.
        drop(self.supervisor.wait());
    }
}

/// The main function of the supervising process. It starts the servers, prints their endpoints, and
/// stops them when its standard input closes.
pub fn supervise(count: u8) -> Result<(), Error> {
    interrupt::install()?;
    let (alive, closed) = tokio::sync::oneshot::channel::<()>();
    std::thread::spawn(move || {
        drop(io::copy(&mut io::stdin(), &mut io::sink()));
        drop(alive);
    });
    let folder = tempfile::TempDir::with_prefix("berth-loadtest-").map_err(|error| {
        Error::Refused(format!(
            "cannot make a folder for the local servers: {error}; set TMPDIR to a writable folder"
        ))
    })?;
    let members = (1..=count)
        .map(Member::new)
        .collect::<io::Result<Vec<_>>>()?;
    let mut servers = members
        .iter()
        .map(|own| Server::start(own, &members, folder.path()))
        .collect::<Result<Vec<_>, _>>()?;
    let ids = servers.iter().map(|server| server.process.id());
    let processes: Vec<_> = members
        .iter()
        .map(|member| member.client.url())
        .zip(ids)
        .collect();
    berth_client::block_on(async {
        tokio::select! {
            _ = closed => Ok(()),
            () = interrupt::interrupted() => Ok(()),
            Err(error) = report_ready(&processes) => Err(error),
            error = first_exit(&mut servers) => Err(error),
        }
    })?
}

async fn report_ready(processes: &[(String, u32)]) -> Result<(), Error> {
    let options = Options::endpoints(processes.iter().map(|(endpoint, _)| endpoint));
    let answer = async {
        Client::new(options)?
            .within(READY_WITHIN)
            .list_nodes(Default::default())
            .await
    };
    answer
        .await
        .map_err(|source| failed("reach the local servers", source))?;
    print(&serde_json::json!(processes).to_string())?;
    Ok(())
}

async fn first_exit(servers: &mut [Server]) -> Error {
    loop {
        for server in &mut *servers {
            if let Ok(Some(status)) = server.process.try_wait() {
                let log = std::fs::read_to_string(&server.log).unwrap_or_default();
                let last = log.lines().last().unwrap_or("(empty)");
                return Error::Refused(format!(
                    "a local berthd has ended ({status}); the end of its log: {last}"
                ));
            }
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}

/// A TCP port that is reserved for a local server. The socket is bound but not listening. That
/// keeps the kernel from giving the port to another process, but still lets berthd listen on it.
struct Port {
    address: SocketAddr,
    _socket: TcpSocket,
}

impl Port {
    fn reserve() -> io::Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
        Ok(Self {
            address: socket.local_addr()?,
            _socket: socket,
        })
    }

    fn url(&self) -> String {
        format!("http://{}", self.address)
    }
}

struct Member {
    name: String,
    client: Port,
    peer: Port,
    metrics: Port,
}

impl Member {
    fn new(number: u8) -> io::Result<Self> {
        Ok(Self {
            name: format!("berthd-{number}"),
            client: Port::reserve()?,
            peer: Port::reserve()?,
            metrics: Port::reserve()?,
        })
    }
}

struct Server {
    process: Child,
    log: PathBuf,
}

impl Server {
    fn start(own: &Member, members: &[Member], folder: &Path) -> Result<Self, Error> {
        let program = berth_context::berthd();
        let mut command = Command::new(&program);
        // Clear the environment, because the user's variables could point the server at a real
        // cloud, backup bucket or trace collector.
        command
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.args(["--bootstrap", "--ballast-mib=0", "--name", &own.name]);
        // A server makes its first backup within seconds, and the next after hours. That one would
        // distort a short measurement.
        command.env("BERTH_BACKUP_IN_DATA_DIR", "false");
        command.arg("--data-dir").arg(folder.join(&own.name));
        command.arg(format!("--listen-client={}", own.client.address));
        command.arg(format!("--listen-peer={}", own.peer.address));
        command.arg(format!("--listen-metrics={}", own.metrics.address));
        for member in members {
            let name = &member.name;
            let client = member.client.url();
            let peer = member.peer.url();
            command.arg(format!("--member=name={name},client={client},peer={peer}"));
        }
        let log = folder.join(format!("{}.log", own.name));
        let file = File::create(&log).map_err(|source| Error::File {
            path: log.clone(),
            source,
        })?;
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(file);
        let process = command.spawn().map_err(|error| {
            Error::Refused(format!(
                "--local needs berthd, but cannot run {} ({error}); install it, or set the variable BERTHD to its path",
                program.display()
            ))
        })?;
        Ok(Self { process, log })
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}
