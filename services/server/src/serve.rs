//! Starts the server's parts in order, runs until a signal or a fault, and then shuts them down in
//! order.
//!
//! At startup, it binds the listeners, opens the data directory, starts the replica, and then
//! serves the other replicas and the clients. At shutdown, it transfers the leadership, finishes
//! the clients' requests, disconnects from the other replicas, and stops the threads.

mod backups;
mod bootstrap;
mod cloud;
mod connections;
mod disk;
mod first_server;
mod health;
mod listeners;
mod local_users;
mod rebuild;
mod reflection;
mod revocations;
mod running;
mod signals;
mod standby;
mod upkeep;
mod write_probe;

use crate::config::{self, Config, Flags, LogFormat};
use berth_client::{Certificates, HostsFile};
use berth_disks::State;
use berth_domain::id::Endpoint;
use berth_listener::{Listener, Port};
use berth_telemetry as telemetry;
use berthd_api::peer::Dialer;
use bootstrap::{Advertised, OpenedDirectory, begin};
use disk::LocalDisk;
use running::Running;
use rustix::process::{Resource, getrlimit, setrlimit};
use signals::{Signals, hangups};
use standby::Standby;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::task::LocalSet;
use tokio::time::sleep;
use tracing::info;

/// How long a server waits in standby after its replica has failed. It then exits, so that it is
/// restarted. The cause of the failure, such as a full disk, may have gone by then.
///
/// This does not apply to a server that was removed from the cluster, which stays in standby.
const RESTART_AFTER: Duration = Duration::from_secs(300);

/// The reason why the server could not start, or had to stop.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] config::Error),
    /// The hosts file could not be read.
    #[error(transparent)]
    Hosts(berth_client::Error),
    /// Logging or tracing could not be set up.
    #[error(transparent)]
    Telemetry(#[from] telemetry::Error),
    /// The operating system could not provide a resource, such as a thread or a signal handler.
    #[error("cannot create a {what}")]
    System {
        /// The kind of resource that could not be created.
        what: &'static str,
        #[source]
        source: io::Error,
    },
    /// A listener could not be bound to its address.
    #[error("option {key}: cannot listen on {address}")]
    Listen {
        /// The name of the option that sets the address.
        key: &'static str,
        address: SocketAddr,
        #[source]
        source: io::Error,
    },
    /// A port has no certificates, and the kernel does not say which user a caller is.
    #[error(
        "a port without certificates must identify its callers' users, but the kernel does not report them; add AF_NETLINK to \
         RestrictAddressFamilies in the systemd unit, load the module tcp_diag, or set the tls_* options"
    )]
    LocalUsers(#[source] io::Error),
    /// The data directory could not be opened or created.
    #[error(transparent)]
    Store(#[from] berth_store::Error),
    #[error(transparent)]
    Log(#[from] berth_raft::log_store::Error),
    /// The server could not join the cluster.
    #[error("cannot join the cluster")]
    Join(#[from] berthd_api::peer::join::Error),
    /// The cluster rejected this replica, for example because it is no longer a member.
    #[error(transparent)]
    Refused(#[from] berthd_api::peer::Refused),
    #[error("cannot set up the cloud API client")]
    Cloud(#[from] berth_cloud::alibaba::client::SetupError),
    #[error(
        "cannot read the region from the instance metadata ({0}); set --region, or the Helm value server.config.region"
    )]
    Region(String),
    /// The storage for backups could not be opened.
    #[error("option backup_to")]
    Backups(#[from] berthd_recovery::archive::Error),
    /// The replica or its actors could not be started.
    #[error("cannot start the server")]
    Engine(#[from] berthd_leader::engine::Error),
    /// A listener could not serve requests.
    #[error("cannot serve requests")]
    BoundListener(#[from] listeners::Error),
    /// The replica stopped on its own, because of a fatal error or its removal from the cluster.
    #[error("the server stopped: {0}")]
    Stopped(String),
    /// The data directory belongs to a cluster that a newer cluster has replaced. The string
    /// describes the newer cluster.
    #[error("{0} has replaced these data")]
    Superseded(String),
}

impl Error {
    /// Returns true if the replica stopped because it was removed from the cluster. This compares
    /// the error message, because the replica's engine reports its faults only as text.
    fn is_removal(&self) -> bool {
        matches!(self, Self::Stopped(text) if *text == berth_raft::driver::event::Stopped::Removed.to_string())
    }
}

/// Runs the server until a signal or a fault. The listeners and all actors run on the calling
/// thread; raft, the history and long queries have their own threads.
pub fn run(flags: &Flags) -> Result<(), Error> {
    let config = flags.load()?;
    // Install this logger before anything else. It turns errors that sled's background threads only
    // log into fatal errors for the replica.
    berth_store::background::install()?;
    let _telemetry = telemetry::init(telemetry_options(&config))?;
    raise_open_files();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|source| system("runtime", source))?;
    // Stay inside the runtime until the `LocalSet` is dropped. Its remaining tasks may own timers,
    // and dropping a timer needs the runtime.
    let _inside = runtime.enter();
    let local = LocalSet::new();
    local.block_on(&runtime, serve(&config))
}

/// Raises the limit on open files to its maximum. Every node keeps a connection open, and the usual
/// soft limit is only 1,024.
fn raise_open_files() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::warn!(%error, "cannot raise the limit of open files; each node needs a connection, so a large cluster may run out. Raise it with ulimit -n, or LimitNOFILE in the systemd unit");
    }
}

fn telemetry_options(config: &Config) -> telemetry::Options {
    telemetry::Options {
        instance: config.name.to_string(),
        filter: Some(config.log_filter.clone()),
        format: match config.log_format {
            LogFormat::Human => telemetry::Format::Human,
            LogFormat::Json => telemetry::Format::Json,
        },
        otlp_endpoint: config.otlp_endpoint.clone(),
        hosts_file: config.hosts_file.clone(),
        ..telemetry::Options::new("berthd")
    }
}

fn system(what: &'static str, source: io::Error) -> Error {
    Error::System { what, source }
}

/// The server's three listeners (for clients, replicas and metrics), bound to their addresses.
pub(crate) struct BoundListeners {
    client: Listener,
    peer: Listener,
    metrics: Listener,
    metrics_secure: bool,
}

async fn serve(config: &Config) -> Result<(), Error> {
    let mut signals = Signals::catch().map_err(|source| system("signal handler", source))?;
    let bound = BoundListeners::new(config).await?;
    let client_certificates = read(config.client_tls.as_ref())?;
    let peer_certificates = read(config.peer_tls.as_ref())?;
    if client_certificates.is_none() || peer_certificates.is_none() {
        local_users::check_lookup().map_err(Error::LocalUsers)?;
    }
    watch_certificates([&client_certificates, &peer_certificates], config)?;
    let dialer = Dialer {
        certificates: peer_certificates,
        hosts: HostsFile::open(config.hosts_file.as_deref()).map_err(Error::Hosts)?,
    };
    let advertised = bound.advertised(config);
    let disk = LocalDisk::new(config);
    disk.restrict_volumes();
    disk.summarize_volumes();
    let standby = Standby {
        certificates: client_certificates,
        disk: &disk,
    };
    // Opening the data directory may take minutes if the server has to join a cluster. If the
    // operator manages this server, answer its queries in standby mode during that time.
    let begun = tokio::select! {
        begun = begin(config, &advertised, &dialer, &disk) => begun?,
        ended = standby.serve(&bound), if config.is_managed() => return ended,
        () = signals.first() => return Ok(()),
    };
    let Err(error) = run_replica(config, bound, begun, dialer, &standby, &mut signals).await else {
        return Ok(());
    };
    let Some(state) = standby::state_after(&error).filter(|_| config.is_managed()) else {
        return Err(error);
    };
    if error.is_removal() {
        disk.mark_removed();
    }
    disk.set_state(state, berth_client::chain(&error));
    let bound = BoundListeners::new(config).await?;
    tokio::select! {
        ended = standby.serve(&bound) => ended,
        () = sleep(RESTART_AFTER), if !error.is_removal() => Err(error),
        () = rebuild::wait_for_order(config) => Ok(()),
        () = signals.first() => Ok(()),
    }
}

/// Starts the replica on the ports that the standby mode was using. Serves until a signal, a fault,
/// or the operator's word that the cluster is rebuilt or replaced.
async fn run_replica(
    config: &Config,
    bound: BoundListeners,
    begun: OpenedDirectory,
    dialer: Dialer,
    standby: &Standby<'_>,
    signals: &mut Signals,
) -> Result<(), Error> {
    let client_certificates = standby.certificates.clone();
    let advertised = bound.advertised(config);
    let client = bound.client.address;
    let peer = bound.peer.address;
    let metrics = bound.metrics.address;
    let member = begun.local_member.member;
    let cluster = begun.local_member.cluster_id.clone();
    let tls = client_certificates.is_some();
    let cloud = cloud::provision(config, &begun.directory.note()).await?;
    let mut running = Running::start(config, begun, advertised, dialer, cloud)?;
    let scheme = if bound.metrics_secure {
        "https"
    } else {
        "http"
    };
    standby.disk.set_state(State::Running, String::new());
    running.spawn_disk_maintenance(standby.disk, config);
    running.open(bound, client_certificates, standby.disk.clone());
    info!(%client, %peer, %metrics, %member, cluster, tls, version = env!("CARGO_PKG_VERSION"), "listening");
    info!("the console is at {scheme}://{metrics}/");
    let served = async {
        if !running.wait_until_ready(signals).await? {
            return Ok(());
        }
        // Tools wait for this log line and parse its fields, so keep it stable.
        info!(%client, %peer, %metrics, %member, cluster, tls, "ready");
        tokio::select! {
            () = signals.first() => Ok(()),
            error = running.wait_for_fault() => Err(error),
        }
    };
    let ended = tokio::select! {
        ended = served => ended,
        () = standby.disk.wait_until_replaced() => Ok(()),
        () = rebuild::wait_for_order(config) => Ok(()),
    };
    tokio::select! {
        () = running.shut_down() => {}
        () = signals.second() => {}
    }
    ended
}

/// Starts a task that reloads the certificates when their files change, or on SIGHUP. A `--dev`
/// server without certificates does not catch SIGHUP, so that it exits when its terminal is closed.
fn watch_certificates(all: [&Option<Certificates>; 2], config: &Config) -> Result<(), Error> {
    let all: Vec<Certificates> = all.into_iter().flatten().cloned().collect();
    if all.is_empty() && matches!(config.start, config::Start::Dev) {
        return Ok(());
    }
    let asked = hangups().map_err(|source| system("signal handler", source))?;
    tokio::spawn(berth_client::renew(all, asked));
    Ok(())
}

fn read(files: Option<&config::TlsFiles>) -> Result<Option<Certificates>, Error> {
    Ok(files.map(config::TlsFiles::read).transpose()?)
}

// === impl Bound ===

impl BoundListeners {
    async fn new(config: &Config) -> Result<Self, Error> {
        let listeners = &config.listeners;
        Ok(Self {
            client: bind("listen_client", listeners.client, Port::Clients).await?,
            peer: bind("listen_peer", listeners.peer, Port::Peers).await?,
            metrics: bind("listen_metrics", listeners.metrics, Port::Http).await?,
            metrics_secure: listeners.metrics_secure,
        })
    }

    fn try_clone(&self) -> Result<Self, Error> {
        let clone = |listener: &Listener| {
            listener
                .try_clone()
                .map_err(|source| system("socket", source))
        };
        Ok(Self {
            client: clone(&self.client)?,
            peer: clone(&self.peer)?,
            metrics: clone(&self.metrics)?,
            metrics_secure: self.metrics_secure,
        })
    }

    fn advertised(&self, config: &Config) -> Advertised {
        let made = |address: SocketAddr, secure: bool| {
            let scheme = if secure { "https" } else { "http" };
            // A socket address is short and printable, so it always makes a valid endpoint.
            Endpoint::new(&format!("{scheme}://{address}")).expect("short")
        };
        let listeners = &config.listeners;
        let client = || made(self.client.address, config.client_tls.is_some());
        let peer = || made(self.peer.address, config.peer_tls.is_some());
        Advertised {
            client: listeners.advertise_client.clone().unwrap_or_else(client),
            peer: listeners.advertise_peer.clone().unwrap_or_else(peer),
        }
    }
}

async fn bind(key: &'static str, address: SocketAddr, port: Port) -> Result<Listener, Error> {
    let bound = Listener::bind(address, port).await;
    bound.map_err(|source| Error::Listen {
        key,
        address,
        source,
    })
}
