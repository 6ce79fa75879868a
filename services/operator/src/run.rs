//! The operator's main loop. It waits for the Lease, runs the leader's tasks while it holds the
//! Lease, and exits when the Lease is lost.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use berth_client::{Client, FactsSource};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tracing::info;

use crate::arguments::Arguments;
use crate::certificates::Certificates;
use crate::early_pods::evict_early_pods;
use crate::feed::Feed;
use crate::former_holders::clear_addresses;
use crate::lease::Candidate;
use crate::network::{Network, PolicyMode};
use crate::resources::Kind;
use crate::runner::Runner;
use crate::scheduling::Scheduling;
use crate::{
    Error, blocking_webhooks, cluster, guard_records, remaining_enis, resources, servers, subnets,
    uninstall, version_guard,
};

/// The name that identifies this operator to the servers as the source of its reports about
/// Kubernetes.
const SOURCE: &str = "operator";

/// Runs the operator until a signal stops it, which counts as success, or a fatal error occurs.
///
/// Run this on a single-threaded tokio runtime, and drop the runtime as soon as it returns. After
/// an error, that aborts the stream to the servers instead of closing it cleanly. The difference
/// matters: the servers wait for another operator only if the stream was aborted.
pub async fn run(arguments: &Arguments) -> Result<(), Error> {
    let runner = Runner::new();
    if let Some(address) = arguments.listen {
        let address = runner.health.serve(address).await?;
        info!(%address, "serving /metrics and /healthz");
    }
    let kubernetes = cluster::client(arguments.kubeconfig.as_deref()).await?;
    let scheduling = Scheduling::new(arguments, &kubernetes, &runner);
    // Keep the servers' addresses current on standby operators too, because they also serve the
    // admission webhook.
    let mirror = servers::mirror(arguments, Some(&arguments.lease.lease_namespace), |_| {});
    let departure = uninstall::Departure::new(arguments, &kubernetes);
    let ended = tokio::select! {
        ended = wait_and_lead(arguments, &kubernetes, &runner, &scheduling) => ended,
        never = Box::pin(departure.prepare(&runner)), if arguments.chart.servers.is_some() => match never {},
        never = scheduling.admit_pods() => match never {},
        never = mirror, if arguments.chart.servers.is_some() => match never {},
    };
    // Check whether Berth is being uninstalled, even if the tasks ended with an error. An uninstall
    // can delete the operator's roles first. The operator then loses its Lease, and fails before
    // the stop signal arrives. After an error the process must exit soon, so the time limit is
    // shorter.
    let limit = Duration::from_secs(if ended.is_ok() { 10 } else { 1 });
    Box::pin(departure.finish_if_removed(limit)).await;
    ended?;
    scheduling.linger().await;
    Ok(())
}

/// Waits for the Lease, and then runs all of the leading operator's tasks until the Lease is lost
/// or the process is stopped.
async fn wait_and_lead(
    arguments: &Arguments,
    kubernetes: &kube::Client,
    runner: &Runner,
    scheduling: &Scheduling<'_>,
) -> Result<(), Error> {
    let namespace = &arguments.lease.lease_namespace;
    let certificates = match arguments.authority_for {
        None => None,
        Some(replicas) => Some(Certificates::new(
            kubernetes,
            namespace,
            replicas,
            arguments.authority_secrets.clone(),
            arguments.clients.clone(),
            arguments.berth.own_files("--authority-for")?,
        )),
    };
    // Create the client for Berth's servers now, so that a standby operator also exits if its
    // options are invalid. This is not possible if the operator issues its own certificate, because
    // that certificate may not exist yet.
    let berth = certificates
        .is_none()
        .then(|| client(arguments))
        .transpose()?;
    let options = arguments.lease.options();
    info!(
        identity = options.identity,
        cluster = arguments.cluster,
        "waiting for the leader election Lease"
    );
    let mut candidate = Candidate::new(kubernetes, options);
    let mut stopped = std::pin::pin!(shutdown_signal()?);

    let source = arguments.chart.network.as_deref();
    let (set_mode, mode) = watch::channel(PolicyMode::to_proto(arguments.network_policy));
    let mut network = source.map(|source| Network::new(kubernetes, namespace, source, set_mode));
    let win = async {
        if let Some(network) = &mut network {
            network.write_at_startup(runner).await;
        }
        candidate.win().await
    };
    let token = tokio::select! {
        token = win => token,
        () = &mut stopped => return Ok(()),
    };
    info!(token, "acquired the Lease; this operator now leads");
    runner.health.set_leading();
    let source = FactsSource::new(&arguments.cluster, SOURCE).fenced(token);
    let mut feed = Feed::start(kubernetes, runner, mode, candidate.restores(), arguments);
    let objects = feed.objects();
    let synced = feed.synced();
    let restores = candidate.restores();
    let tasks_with_berth = async {
        if let Some(certificates) = &certificates {
            certificates.issue_own_certificate(runner).await;
        }
        let berth = &berth.map_or_else(|| client(arguments), Ok)?;
        tokio::select! {
            blind = feed.run(source, berth) => Err(blind),
            never = optional(certificates.as_ref().map(|all| all.run(runner))) => match never {},
            never = scheduling.publish_resources(berth, objects) => match never {},
            never = clear_addresses(kubernetes, &arguments.cluster, berth, runner) => match never {},
            never = Box::pin(evict_early_pods(kubernetes, &arguments.cluster, berth, runner)), if arguments.objects.evict_early_pods => match never {},
            never = Box::pin(version_guard::publish(kubernetes, namespace, berth, runner)), if arguments.chart.publish_version => match never {},
            cut_off = Box::pin(servers::manage(arguments, kubernetes, berth, runner, restores)) => Err(cut_off),
            never = Box::pin(configure(arguments, kubernetes, berth, runner, synced)) => match never {},
        }
    };
    let relist = relist_after(candidate.restores(), runner);
    let ended = tokio::select! {
        lost = candidate.hold(token) => Err(lost),
        ended = Box::pin(tasks_with_berth) => ended,
        never = Box::pin(servers::run(arguments, kubernetes, runner)) => match never {},
        never = uninstall::delete_leftovers(arguments, kubernetes, runner) => match never {},
        never = optional(network.as_mut().map(|network| network.keep_updated(runner))) => match never {},
        never = Box::pin(blocking_webhooks::report(kubernetes, namespace, runner)), if arguments.chart.network.is_some() => match never {},
        never = Box::pin(guard_records::keep_current(kubernetes, namespace, runner)), if arguments.chart.publish_version => match never {},
        never = relist => match never {},
        () = &mut stopped => Ok(()),
    };
    match ended {
        Ok(()) => {
            info!("stopped");
            feed.end().await;
            candidate.release().await;
            Ok(())
        }
        // Release the Lease, because another operator may still be able to reach the API server.
        Err(blind @ Error::Blind { .. }) => {
            candidate.release().await;
            Err(blind)
        }
        Err(Error::CutOff) => {
            candidate.give_way().await;
            Err(Error::CutOff)
        }
        Err(error) => Err(error),
    }
}

/// Applies the subnets and node pools from the Helm values, and runs the controllers of all custom
/// resources.
async fn configure(
    arguments: &Arguments,
    kubernetes: &kube::Client,
    berth: &Client,
    runner: &Runner,
    synced: impl Future,
) -> Infallible {
    let namespace = &arguments.lease.lease_namespace;
    let objects = async {
        synced.await;
        resources::run(arguments, kubernetes, berth, runner).await
    };
    let Some(file) = &arguments.chart.subnets else {
        return optional(arguments.objects.enabled.then_some(objects)).await;
    };
    subnets::begin(kubernetes, namespace, berth, runner).await;
    let source = arguments.chart.network.as_deref();
    let pools = arguments.chart.pools.as_ref();
    let keep_pools =
        pools.map(|file| subnets::keep(kubernetes, berth, runner, Kind::NODE_POOL, file));
    tokio::select! {
        never = objects => never,
        never = subnets::keep_subnets(kubernetes, berth, runner, file, namespace, source) => never,
        never = optional(keep_pools) => never,
        never = remaining_enis::keep_annotation_updated(kubernetes, namespace, berth, runner), if pools.is_some() => never,
    }
}

/// Makes all caches list again whenever etcd is restored, because their watches would silently skip
/// changes.
async fn relist_after(mut restores: watch::Receiver<()>, runner: &Runner) -> Infallible {
    while restores.changed().await.is_ok() {
        runner.relist();
    }
    pending().await
}

/// Runs `task` if the flags have enabled it, and otherwise waits forever.
async fn optional(task: Option<impl Future<Output = Infallible>>) -> Infallible {
    match task {
        Some(task) => task.await,
        None => pending().await,
    }
}

/// Creates the client for Berth's servers. It reloads its certificates when their files change, or
/// on SIGHUP.
fn client(arguments: &Arguments) -> Result<Client, Error> {
    let berth = Client::new(arguments.berth.options()?)?;
    let mut hangup = signal(SignalKind::hangup()).map_err(Error::Signals)?;
    let hangups = futures::stream::poll_fn(move |context| hangup.poll_recv(context));
    tokio::spawn(berth_client::renew(
        berth.certificates().into_iter().collect(),
        hangups,
    ));
    Ok(berth)
}

/// Returns a future that completes on SIGTERM or SIGINT.
pub fn shutdown_signal() -> Result<impl Future<Output = ()>, Error> {
    let mut terminated = signal(SignalKind::terminate()).map_err(Error::Signals)?;
    let mut interrupted = signal(SignalKind::interrupt()).map_err(Error::Signals)?;
    Ok(async move {
        tokio::select! {
            _ = terminated.recv() => {}
            _ = interrupted.recv() => {}
        }
    })
}
