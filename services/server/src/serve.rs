//! Brings everything up in order, keeps it up until a signal or a fault, takes it down in order.
//!
//! Up: listeners bound → directory taken → replica running → replicas served → clients served.
//! Down: leadership handed over → clients answered → replicas left → threads ended.

mod backups;
mod bootstrap;
mod cloud;
mod connections;
mod disk;
mod first_server;
mod health;
mod listeners;
mod rebuild;
mod reflection;
mod revocations;
mod running;
mod signals;
mod standby;
mod upkeep;

use crate::config::{self, Config, Flags, LogFormat};
use berth_client::{Certificates, HostsFile};
use berth_domain::id::Endpoint;
use berth_inventory::State;
use berth_listener::{Listener, Port};
use berth_telemetry as telemetry;
use berthd_api::peer::Dialer;
use bootstrap::{Advertised, Begun, begin};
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

/// A server in standby starts again after this time, unless it was removed. The cause may have passed, such as a full disk.
const RESTART_AFTER: Duration = Duration::from_secs(300);

/// Why the server did not come up, or had to stop.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An option.
    #[error(transparent)]
    Config(#[from] config::Error),
    /// The hosts file.
    #[error(transparent)]
    Hosts(berth_client::Error),
    /// Log lines or traces.
    #[error(transparent)]
    Telemetry(#[from] telemetry::Error),
    /// A thread or a signal handler could not be had from the system.
    #[error("cannot create a {what}")]
    System {
        /// What was wanted.
        what: &'static str,
        #[source]
        source: io::Error,
    },
    /// An address cannot be listened on.
    #[error("option {key}: cannot listen on {address}")]
    Listen {
        /// The option.
        key: &'static str,
        address: SocketAddr,
        #[source]
        source: io::Error,
    },
    /// The data directory.
    #[error(transparent)]
    Store(#[from] berth_store::Error),
    #[error(transparent)]
    Log(#[from] berth_raft::log_store::Error),
    /// The cluster did not take this replica in.
    #[error("cannot join the cluster")]
    Join(#[from] berthd_api::peer::join::Error),
    /// The cluster does not have this replica any more.
    #[error(transparent)]
    Refused(#[from] berthd_api::peer::Refused),
    #[error("cannot set up the cloud API client")]
    Cloud(#[from] berth_cloud::alibaba::client::SetupError),
    #[error(
        "cannot read the region from the instance metadata ({0}); set --region, or the Helm value server.config.region"
    )]
    Region(String),
    /// The place for backups.
    #[error("option backup_to")]
    Backups(#[from] berthd_recovery::archive::Error),
    /// The replica did not start.
    #[error("cannot start the server")]
    Engine(#[from] berthd_leader::engine::Error),
    /// A listener broke.
    #[error("cannot serve requests")]
    BoundListener(#[from] listeners::Error),
    /// The replica stopped by itself.
    #[error("the server stopped: {0}")]
    Stopped(String),
    /// Another volume of the node has the cluster that replaced this one.
    #[error(
        "a rebuild has replaced this cluster with the one in the node's folder {0}; to use these data all the same, rename that folder"
    )]
    Superseded(String),
}

impl Error {
    /// The engine passes its faults on as text.
    fn is_removal(&self) -> bool {
        matches!(self, Self::Stopped(text) if *text == berth_raft::driver::event::Stopped::Removed.to_string())
    }
}

/// Runs until a signal or a fault. Everything but the replica's and the queries' own threads shares this one.
pub fn run(flags: &Flags) -> Result<(), Error> {
    let config = flags.load()?;
    // First of all: what sled's own threads only log must stop this replica.
    berth_store::background::install()?;
    let _telemetry = telemetry::init(telemetry_options(&config))?;
    raise_open_files();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|source| system("runtime", source))?;
    // What is still spawned when this ends is dropped inside the runtime, as its timers need it.
    let _inside = runtime.enter();
    let local = LocalSet::new();
    local.block_on(&runtime, serve(&config))
}

/// Every node keeps a connection, and the usual soft limit is 1,024.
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

/// The three listeners, bound.
pub(crate) struct Bound {
    client: Listener,
    peer: Listener,
    metrics: Listener,
    metrics_secure: bool,
}

async fn serve(config: &Config) -> Result<(), Error> {
    let mut signals = Signals::catch().map_err(|source| system("signal handler", source))?;
    let bound = Bound::new(config).await?;
    let client_certificates = read(config.client_tls.as_ref())?;
    let peer_certificates = read(config.peer_tls.as_ref())?;
    keep_new([&client_certificates, &peer_certificates], config)?;
    let dialer = Dialer {
        certificates: peer_certificates,
        hosts: HostsFile::open(config.hosts_file.as_deref()).map_err(Error::Hosts)?,
    };
    let advertised = bound.advertised(config);
    let disk = LocalDisk::new(config);
    disk.summarize_volumes();
    let standby = Standby {
        certificates: client_certificates,
        disk: &disk,
    };
    // A replica that joins may wait here for minutes.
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
    let bound = Bound::new(config).await?;
    tokio::select! {
        ended = standby.serve(&bound) => ended,
        () = sleep(RESTART_AFTER), if !error.is_removal() => Err(error),
        () = rebuild::wait_for_order(config) => Ok(()),
        () = signals.first() => Ok(()),
    }
}

/// Takes the ports over from the standby, and serves until a signal, an order to rebuild or a fault.
async fn run_replica(
    config: &Config,
    bound: Bound,
    begun: Begun,
    dialer: Dialer,
    standby: &Standby<'_>,
    signals: &mut Signals,
) -> Result<(), Error> {
    let client_certificates = standby.certificates.clone();
    let advertised = bound.advertised(config);
    let (client, peer, metrics) = (
        bound.client.address,
        bound.peer.address,
        bound.metrics.address,
    );
    let member = begun.local_member.member;
    let (cluster, tls) = (
        begun.local_member.cluster_id.clone(),
        client_certificates.is_some(),
    );
    let cloud = cloud::provision(config, &begun.directory.note()).await?;
    let mut running = Running::start(config, begun, advertised, dialer, cloud)?;
    let scheme = if bound.metrics_secure {
        "https"
    } else {
        "http"
    };
    standby.disk.set_state(State::Running, String::new());
    running.look_after(standby.disk, config);
    running.open(bound, client_certificates, standby.disk.clone());
    info!(%client, %peer, %metrics, %member, cluster, tls, version = env!("CARGO_PKG_VERSION"), "listening");
    info!("the console is at {scheme}://{metrics}/");
    let served = async {
        if !running.until_known(signals).await? {
            return Ok(());
        }
        // Tools wait for this line and read its fields.
        info!(%client, %peer, %metrics, %member, cluster, tls, "ready");
        tokio::select! {
            () = signals.first() => Ok(()),
            error = running.broken() => Err(error),
        }
    };
    let ended = tokio::select! {
        ended = served => ended,
        () = rebuild::wait_for_order(config) => Ok(()),
    };
    tokio::select! {
        () = running.down() => {}
        () = signals.second() => {}
    }
    ended
}

/// Certificates follow their files. One that was tried out in a terminal ends with it.
fn keep_new(all: [&Option<Certificates>; 2], config: &Config) -> Result<(), Error> {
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

impl Bound {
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
            Endpoint::new(&format!("{scheme}://{address}")).expect("short") // a socket address is short and graphic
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
