//! Starts and stops the agent. It creates the components in order, spawns the tasks, and defines
//! the errors that can prevent a start.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use berth_client::{Certificates, Client, Options};
use berth_datapath::Host;
use berth_proto::v1::allocator_server::AllocatorServer;
use berth_telemetry::Guard;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, spawn_blocking};
use tonic::transport::Server;
use tracing::{info, warn};

use crate::arguments::{Arguments, Command, DataPath};
use crate::cluster::Cluster;
use crate::cluster::stream::RouteHandler;
use crate::cni::spool::Spool;
use crate::cni::{Service, socket};
use crate::features::announce::{self, Announcer};
use crate::features::bgp::Bgp;
use crate::features::egress_claim::{self, EgressClaims};
use crate::features::flows::export::Export;
use crate::features::flows::{self, Flows};
use crate::features::health::limits;
use crate::features::policy::{self, Policy};
use crate::features::services::Services;
use crate::features::{self, Parts, fast_path};
use crate::fencing::Fencing;
use crate::journal::{FileError, at};
use crate::keepalive::Keepalive;
use crate::keepalive::recovery::{LastReport, Recovery};
use crate::kernel::eni_config::EniConfig;
use crate::kernel::{Kernel, dad};
use crate::metrics::{self, Metrics};
use crate::pods::Pods;
use crate::scan::Scanner;
use crate::session::{Identity, RenewalRequests, Session};
use crate::terway::Takeover;
use crate::watch::{self, Streams};
use crate::{cleanup, delivery, state_dir};

/// How long an idle thread of tokio's blocking pool is kept. The time is short so that extra
/// threads really exit. The pool uses its threads in rotation, so with a longer time, the agent's
/// periodic tasks would keep all of them alive.
const IDLE_THREADS_END_AFTER: Duration = Duration::from_millis(300);
/// How long running CNI calls may take to finish when the agent stops. The runtime retries those
/// that do not finish. Egress addresses are handed over to other nodes during the same time.
const DRAIN_WITHIN: Duration = Duration::from_secs(3);
/// How long to wait at shutdown for the servers to grant a long lease. That lease keeps static
/// addresses working until the next agent starts.
///
/// This time plus `DRAIN_WITHIN` fits into the Helm chart's grace period of ten seconds.
const LONG_LEASE_WITHIN: Duration = Duration::from_secs(4);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    File(#[from] FileError),
    #[error("the state directory {} is locked: another agent runs on this node; stop that agent first", .0.display())]
    InUse(PathBuf),
    #[error(
        "--listen is not a loopback address, so /metrics needs TLS: set --tls-ca, --tls-cert and --tls-key, or --insecure-listen to serve \
         it without encryption or authentication"
    )]
    ClearText,
    #[error("--flows-export has nothing to write, because flows are off; add --flows")]
    ExportWithoutFlows,
    #[error(transparent)]
    Client(#[from] berth_client::Error),
    /// Terway's ConfigMap `eni-config` could not be read or applied. The string gives the reason.
    #[error("--eni-config {0}")]
    EniConfig(String),
    #[error(transparent)]
    CleanUp(#[from] cleanup::Error),
    /// A data path operation failed, such as `inspect` or `--remove-data-path`.
    #[error(transparent)]
    DataPath(#[from] berth_datapath::Error),
    #[error(transparent)]
    Telemetry(#[from] berth_telemetry::Error),
    /// The TLS flags are incomplete.
    #[error(transparent)]
    TlsFlags(#[from] berth_context::Error),
    /// A basic operating system call failed during startup.
    #[error("the agent cannot start: {0}")]
    System(#[from] io::Error),
    #[error(
        "the agent stopped because it cannot serve CNI calls on its socket (--socket): {0}; start the agent again"
    )]
    Serve(#[from] tonic::transport::Error),
}

/// Runs the agent until it receives SIGTERM or SIGINT, or runs the one-off command that the
/// arguments request.
pub fn run(arguments: &Arguments) -> Result<(), Error> {
    if let Some(answer) = one_off(arguments)? {
        berth_conventions::output::print(answer.trim_end())?;
        return Ok(());
    }
    let _guard = telemetry(arguments)?;
    // A single thread serves all calls. Blocking work runs on tokio's blocking pool.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .thread_keep_alive(IDLE_THREADS_END_AFTER)
        .build()?;
    let outcome = runtime.block_on(serve(arguments));
    runtime.shutdown_background();
    outcome
}

/// Runs a one-off command such as `clean-up` or `inspect`, and returns its output. Returns `None`
/// if the agent itself should run.
fn one_off(arguments: &Arguments) -> Result<Option<String>, Error> {
    Ok(Some(match &arguments.command {
        Some(Command::CleanUp(options)) => cleanup::run(arguments, options)?,
        Some(Command::Inspect { all }) => fast_path::inspect(
            &arguments.bpf_dir,
            &limits::saved(&arguments.state_dir),
            *all,
        )?,
        None if arguments.remove_data_path => fast_path::remove(&arguments.bpf_dir)?.to_owned(),
        None if arguments.explain => eni_config(arguments)?.report.join("\n"),
        None => return Ok(None),
    }))
}

fn telemetry(arguments: &Arguments) -> Result<Guard, Error> {
    let options = berth_telemetry::Options {
        instance: arguments.node.clone().unwrap_or_default(),
        hosts_file: arguments.hosts_file.clone(),
        ..arguments.log.options("berth-agent")
    };
    Ok(berth_telemetry::init(options)?)
}

async fn serve(arguments: &Arguments) -> Result<(), Error> {
    if !arguments.is_plaintext() && arguments.tls.tls_cert.is_none() {
        return Err(Error::ClearText);
    }
    if arguments.flows_export && !arguments.flows {
        return Err(Error::ExportWithoutFlows);
    }
    let _lock = state_dir::lock_for_agent(&arguments.state_dir)?
        .ok_or_else(|| Error::InUse(arguments.state_dir.clone()))?;
    let (parts, renewal_requests) = open(arguments)?;
    // Pass the saved masquerading settings and egress addresses to the data path before serving any
    // call. The first DEL rewrites the pods' nftables table, and would otherwise drop those rules.
    let saved = parts.cluster.subnets();
    parts
        .links
        .with(move |node| {
            node.set_cluster(saved);
            egress_claim::restore(parts, node);
            Ok(())
        })
        .await?;
    policy::restore(parts.policy).await;
    features::reverse_path::begin(parts);
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let listener = socket::listen(&arguments.socket)
        .await
        .map_err(at(&arguments.socket))?;
    Spool(parts)
        .begin(&arguments.state_dir, &arguments.socket)
        .await;
    // Find out now whether the node has running pods, because every call to the servers includes
    // that information. Even our first call can make the servers start recovering lost data.
    parts.scanner.update_emptiness();
    info!(socket = %arguments.socket.display(), node = parts.session.identity.node, "ready");
    let metrics = leak(Metrics::new());
    let mut certificates = spawn_streams(parts, metrics, arguments)?;
    let export = if let Some(flows) = parts.flows.filter(|_| arguments.flows_export) {
        let client = client(arguments)?;
        certificates.extend(client.certificates());
        let state_dir = &arguments.state_dir;
        Some(Export::start(flows, state_dir, &client, parts.session))
    } else {
        Export::forget(&arguments.state_dir);
        None
    };
    let mut hangup = signal(SignalKind::hangup())?;
    let hangups = futures::stream::poll_fn(move |context| hangup.poll_recv(context));
    tokio::spawn(berth_client::renew(certificates, hangups));
    spawn_features(parts, metrics, arguments);
    let (end_session, session_ends) = oneshot::channel();
    let keepalive = spawn_tasks(parts, arguments, renewal_requests, session_ends);
    let (stop, mut stopped) = tokio::sync::watch::channel(false);
    let serving = Server::builder()
        .add_service(AllocatorServer::new(Service { parts, metrics }))
        .serve_with_incoming_shutdown(socket::callers(listener), async move {
            // An error means that the sender was dropped, which also counts as a stop.
            let _ = stopped.wait_for(|stop| *stop).await;
        });
    tokio::pin!(serving);
    tokio::select! {
        ended = &mut serving => return Ok(ended?),
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    info!("stopping; running pods keep running, and the session resumes at the next start");
    stop.send_replace(true);
    let handover = spawn_blocking(|| {
        parts
            .egress_claims
            .hand_over(parts.cluster, parts.announcer)
    });
    let (drained, _) = tokio::join!(
        tokio::time::timeout(DRAIN_WITHIN, serving),
        tokio::time::timeout(DRAIN_WITHIN, handover)
    );
    drop(end_session);
    if parts
        .kernel
        .fences
        .as_ref()
        .is_some_and(|fences| !fences.is_empty())
    {
        // Ignore a timeout. The keepalive task logs a warning if it gets no long lease.
        let _ = tokio::time::timeout(LONG_LEASE_WITHIN, keepalive).await;
    }
    if let Err(reason) = parts.session.warm_pool.close() {
        warn!(%reason, "cannot save the list of warm addresses; after a restart, some are unusable until the agent reaches the servers. \
            Check the disk that holds --state-dir");
    }
    parts.pods.flush_or_warn();
    parts.announcer.stop().await;
    if let Some(flows) = parts.flows {
        flows.stop(parts.policy).await;
    }
    if let Some(export) = export {
        export.stop().await;
    }
    match drained {
        Ok(ended) => Ok(ended?),
        Err(_) => Ok(()),
    }
}

/// Leaks a component, so that tasks and threads can share it through a `&'static` reference.
/// Components live as long as the process anyway.
fn leak<T>(part: T) -> &'static T {
    Box::leak(Box::new(part))
}

fn open(arguments: &Arguments) -> Result<(&'static Parts, RenewalRequests), Error> {
    let state_dir = &arguments.state_dir;
    let settings = arguments.settings();
    let host = leak(Host::open()?);
    let identity = Identity::of_this_node(arguments)?;
    let (session, renewal_requests) = Session::open(state_dir, identity, client(arguments)?)?;
    let session = leak(session);
    let streams = leak(Streams::default());
    let Identity { node, boot_id, .. } = &session.identity;
    let pods = Pods::open(state_dir, boot_id, session.boot.is_copy());
    let pods = leak(pods.map_err(at(state_dir))?);
    pods.update(|attachments| session.outbox.replay(boot_id, attachments));
    let cluster = Cluster::open(host, state_dir, &arguments.socket, node, settings.clone());
    let cluster = leak(cluster.map_err(io::Error::from)?);
    let bgp = leak(Bgp::open(
        node,
        settings.clone(),
        arguments.bgp_route_table,
    )?);
    let services = Services::open(host, &settings, arguments, node, streams);
    let open_flows = || {
        leak(Flows::open(
            state_dir,
            arguments.flows_size_mib << 20,
            &settings,
        ))
    };
    let flows = arguments.flows.then(open_flows);
    let mode = settings.policy;
    let config = eni_config(arguments)?;
    let kernel = leak(Kernel::open(host, arguments, settings, config, pods)?);
    let policy = Policy::open(state_dir, &arguments.socket, mode, pods, &kernel.links);
    let egress_claims = leak(EgressClaims::open(state_dir, node));
    egress_claims.resume_announcing(cluster);
    let parts = Parts {
        host,
        session,
        pods,
        kernel,
        links: &kernel.links,
        scanner: leak(Scanner::new(pods, session)),
        cluster,
        bgp,
        announcer: leak(Announcer::new(announce::Parts {
            session,
            pods,
            kernel,
            cluster,
            streams,
            bgp,
            egress_claims,
        })),
        egress_claims,
        policy: leak(policy),
        services: leak(services),
        streams,
        flows,
        findings: Default::default(),
        install_wait: Default::default(),
        network_problem: Default::default(),
        state_dir: state_dir.clone(),
        is_auto: arguments.data_path == DataPath::Auto,
        probes_announced: arguments.probe_announced,
    };
    Ok((leak(parts), renewal_requests))
}

/// Spawns the tasks that follow the servers' streams of routes, policies, Services and flow
/// queries. Returns the certificates of all clients, so that the caller can keep them renewed.
fn spawn_streams(
    parts: &'static Parts,
    metrics: &'static Metrics,
    arguments: &Arguments,
) -> Result<Vec<Certificates>, Error> {
    let Parts {
        session,
        streams,
        links,
        cluster,
        policy,
        services,
        ..
    } = *parts;
    let mut certificates = Vec::from_iter(session.client.certificates());
    let mut connect = || client(arguments).inspect(|new| certificates.extend(new.certificates()));
    let handler = RouteHandler { cluster, links };
    let client = connect()?;
    tokio::spawn(async move {
        cluster.wait_until_needed(links).await;
        watch::run(handler, client, session, streams).await;
    });
    if cluster.settings.overlay.is_some() {
        tokio::spawn(egress_claim::sync::run(parts, connect()?));
    }
    if let Some(mode) = policy.mode {
        tokio::spawn(watch::run(policy, connect()?, session, streams));
        tokio::spawn(policy::local::run(policy));
        let count = |denials: &_| {
            metrics.denied(denials);
            if let Some(flows) = parts.flows {
                flows.add_denials(denials);
            }
        };
        tokio::spawn(policy::report::run(policy, session, count, mode));
    }
    if services.may_translate() {
        tokio::spawn(features::services::stream::follow(parts, connect()?));
    }
    if let Some(flows) = parts.flows {
        tokio::spawn(flows::queries::serve(flows, policy, connect()?, session));
    }
    Ok(certificates)
}

/// Starts the monitor of the host's network changes, all reconcilers, and the metrics server.
fn spawn_features(parts: &'static Parts, metrics: &'static Metrics, arguments: &Arguments) {
    std::thread::spawn(|| {
        if let Err(reason) = parts.host.monitor.run() {
            warn!(%reason, "cannot wait for the kernel's notifications, so the agent needs some seconds to notice other programs' \
                    changes; restart berth-agent");
        }
    });
    tokio::spawn(features::run(parts, |task, problems| {
        metrics.round_ended(task, problems)
    }));
    if let Some(address) = arguments.listen {
        let tls = parts
            .session
            .client
            .certificates()
            .filter(|_| !arguments.is_plaintext());
        tokio::spawn(metrics::serve(metrics, parts, address, tls));
    }
}

/// Spawns the tasks that keep the session alive and look after the node's pods. Returns the
/// keepalive task, which ends after `stop` fires.
fn spawn_tasks(
    parts: &'static Parts,
    arguments: &Arguments,
    renewal_requests: RenewalRequests,
    stop: oneshot::Receiver<()>,
) -> JoinHandle<()> {
    let Parts {
        session,
        pods,
        kernel,
        ..
    } = *parts;
    let recovery = leak(Recovery {
        parts,
        last: LastReport::default(),
    });
    let fencing = leak(Fencing::new(pods, kernel, parts.cluster));
    tokio::spawn(fencing.run(session));
    let keepalive = Keepalive {
        parts,
        fencing,
        recovery,
    };
    let mut takeover = Takeover::new(arguments.terway_root.clone(), parts);
    let keepalive = tokio::spawn(async move {
        takeover.wait_for_import().await;
        tokio::spawn(takeover.run());
        keepalive.run(renewal_requests, stop).await;
    });
    tokio::spawn(delivery::run(session, pods, kernel.fences.as_ref()));
    tokio::spawn(parts.announcer.keep_reported());
    tokio::spawn(dad::run(&kernel.dad, session));
    tokio::spawn(parts.scanner.run(parts.links));
    keepalive
}

fn client(arguments: &Arguments) -> Result<Client, Error> {
    let mut options = Options::endpoints(&arguments.endpoints);
    options.hosts_file.clone_from(&arguments.hosts_file);
    options.tls = arguments.tls.files()?;
    Ok(Client::new(options)?)
}

fn eni_config(arguments: &Arguments) -> Result<EniConfig, Error> {
    let read = arguments
        .eni_config
        .as_deref()
        .map(EniConfig::read)
        .transpose();
    Ok(read.map_err(Error::EniConfig)?.unwrap_or_default())
}
