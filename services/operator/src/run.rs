//! From start to end: waits for the lease, tells while it has it, and ends when it is lost.

use std::convert::Infallible;
use std::future::pending;

use berth_client::{Client, FactsSource};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tracing::info;

use crate::arguments::Arguments;
use crate::certificates::Certificates;
use crate::feed::Feed;
use crate::health::Health;
use crate::lease::Candidate;
use crate::network::{Network, PolicyMode};
use crate::resources::Kind;
use crate::scheduling::Scheduling;
use crate::servers::Volumes;
use crate::{Error, cluster, data_path, remaining_enis, resources, servers, subnets};

/// As the servers name the source of facts.
const SOURCE: &str = "operator";

/// Runs until it is stopped by a signal, which is no error. Needs a tokio runtime of one thread that is dropped right
/// after: a stream that is cut tells the servers to wait for another operator, one that is closed tells them not to.
pub async fn run(arguments: &Arguments) -> Result<(), Error> {
    let health = Health::new();
    if let Some(address) = arguments.listen {
        let address = health.serve(address).await?;
        info!(%address, "serving /metrics and /healthz");
    }
    let kubernetes = cluster::client(arguments.kubeconfig.as_deref()).await?;
    let scheduling = Scheduling::new(arguments, &kubernetes);
    tokio::select! {
        ended = compete(arguments, &kubernetes, &health, &scheduling) => ended?,
        never = scheduling.admit_pods() => match never {},
        never = mirror_hosts(arguments) => match never {},
    }
    scheduling.linger().await;
    Ok(())
}

/// Waits for the lease, and leads while it has it.
async fn compete(
    arguments: &Arguments,
    kubernetes: &kube::Client,
    health: &Health,
    scheduling: &Scheduling<'_>,
) -> Result<(), Error> {
    let way = match arguments.authority_for {
        None => Way::Open(client(arguments)?),
        Some(replicas) => Way::Certified(Box::new(Certificates::new(
            kubernetes,
            &arguments.lease.lease_namespace,
            replicas,
            arguments.authority_secrets.clone(),
            arguments.clients.clone(),
            arguments.berth.own_files("--authority-for")?,
        ))),
    };
    let options = arguments.lease.options();
    info!(
        identity = options.identity,
        cluster = arguments.cluster,
        "waiting for the leader election Lease"
    );
    let mut candidate = Candidate::new(kubernetes, options);
    let mut stopped = std::pin::pin!(stopped()?);

    let namespace = &arguments.lease.lease_namespace;
    let source = arguments.chart.network.as_deref();
    let (set_mode, mode) = watch::channel(PolicyMode::reported(arguments.network_policy));
    let mut network = source.map(|source| Network::new(kubernetes, namespace, source, set_mode));
    let win = async {
        if let Some(network) = &mut network {
            network.begin().await;
        }
        candidate.win().await
    };
    let token = tokio::select! {
        token = win => token,
        () = &mut stopped => return Ok(()),
    };
    info!(token, "acquired the Lease; this operator now leads");
    health.leads();
    let source = FactsSource::new(&arguments.cluster, SOURCE).fenced(token);
    let mut feed = Feed::start(kubernetes, health, mode, candidate.restores(), arguments);
    let objects = feed.objects();
    let synced = feed.synced();
    let ended = tokio::select! {
        lost = candidate.hold(token) => Err(lost),
        blind = lead(arguments, way, async |berth| tokio::select! {
            blind = feed.run(source, berth) => blind,
            never = scheduling.publish_resources(berth, objects) => match never {},
            never = keep_members(arguments, kubernetes, berth) => match never {},
            never = configure(arguments, kubernetes, berth, synced) => match never {},
        }) => Err(blind),
        never = make_volumes(arguments, kubernetes) => match never {},
        never = keep_servers(arguments, kubernetes) => match never {},
        never = data_path::delete_leftovers(arguments, kubernetes) => match never {},
        never = keep_network(network) => match never {},
        () = &mut stopped => Ok(()),
    };
    match ended {
        Ok(()) => {
            info!("stopped");
            feed.end().await;
            candidate.release().await;
            Ok(())
        }
        // Another one may see what this one does not.
        Err(blind @ Error::Blind { .. }) => {
            candidate.release().await;
            Err(blind)
        }
        Err(error) => Err(error),
    }
}

/// How Berth will be reached.
enum Way {
    Open(Client),
    /// Once we have made certificates.
    Certified(Box<Certificates>),
}

/// Works for as long as it can, and looks after certificates beside that.
async fn lead(arguments: &Arguments, way: Way, work: impl AsyncFnOnce(&Client) -> Error) -> Error {
    let certificates = match way {
        Way::Open(berth) => return work(&berth).await,
        Way::Certified(certificates) => certificates,
    };
    certificates.begin().await;
    let berth = match client(arguments) {
        Ok(berth) => berth,
        Err(error) => return error,
    };
    tokio::select! {
        ended = work(&berth) => ended,
        never = certificates.run() => match never {},
    }
}

async fn configure(
    arguments: &Arguments,
    kubernetes: &kube::Client,
    berth: &Client,
    synced: impl Future,
) -> Infallible {
    let namespace = &arguments.lease.lease_namespace;
    let objects = async {
        synced.await;
        resources::run(arguments, kubernetes, berth).await
    };
    match &arguments.chart.subnets {
        Some(file) => {
            subnets::begin(kubernetes, namespace, berth).await;
            tokio::select! {
                never = objects => never,
                // After the note, with which an empty server joins and begins no cluster.
                never = move_servers(arguments, kubernetes, berth) => never,
                never = subnets::keep(kubernetes, berth, Kind::VSWITCH, file) => never,
                never = keep_pools(arguments, kubernetes, berth) => never,
            }
        }
        None if arguments.objects.enabled => objects.await,
        None => pending().await,
    }
}

async fn keep_pools(
    arguments: &Arguments,
    kubernetes: &kube::Client,
    berth: &Client,
) -> Infallible {
    let Some(file) = &arguments.chart.pools else {
        return pending().await;
    };
    tokio::select! {
        never = subnets::keep(kubernetes, berth, Kind::NODE_POOL, file) => never,
        never = remaining_enis::keep_note(kubernetes, &arguments.lease.lease_namespace, berth) => never,
    }
}

/// Also on standby, where the admission webhook asks the servers.
async fn mirror_hosts(arguments: &Arguments) -> Infallible {
    match arguments.chart.servers {
        Some(_) => servers::mirror(arguments, Some(&arguments.lease.lease_namespace)).await,
        None => pending().await,
    }
}

async fn keep_servers(arguments: &Arguments, kubernetes: &kube::Client) -> Infallible {
    let Some(selector) = &arguments.chart.servers else {
        return pending().await;
    };
    let namespace = &arguments.lease.lease_namespace;
    let publisher = servers::Publisher::new(kubernetes, namespace, selector)
        .with_collector(arguments.chart.collector_service.as_deref());
    tokio::select! {
        never = publisher.run() => never,
        never = servers::Rollout::new(kubernetes, namespace, selector).run() => never,
    }
}

async fn keep_members(
    arguments: &Arguments,
    kubernetes: &kube::Client,
    berth: &Client,
) -> Infallible {
    let Some(selector) = &arguments.chart.servers else {
        return pending().await;
    };
    let namespace = &arguments.lease.lease_namespace;
    servers::Membership::new(kubernetes, namespace, selector)
        .run(berth)
        .await
}

async fn move_servers(
    arguments: &Arguments,
    kubernetes: &kube::Client,
    berth: &Client,
) -> Infallible {
    let namespace = &arguments.lease.lease_namespace;
    match &arguments.chart.servers {
        Some(selector) => {
            servers::Mover::new(kubernetes, namespace, selector)
                .run(berth)
                .await
        }
        None => pending().await,
    }
}

async fn keep_network(network: Option<Network>) -> Infallible {
    match network {
        Some(mut network) => network.keep().await,
        None => pending().await,
    }
}

async fn make_volumes(arguments: &Arguments, kubernetes: &kube::Client) -> Infallible {
    let namespace = &arguments.lease.lease_namespace;
    match &arguments.chart.volumes {
        Some(folder) => Volumes::new(kubernetes, namespace, folder).run().await,
        None => pending().await,
    }
}

/// Its certificates are loaded anew when their files change.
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

/// SIGTERM, as Kubernetes sends it, or Ctrl-C.
pub fn stopped() -> Result<impl Future<Output = ()>, Error> {
    let mut terminated = signal(SignalKind::terminate()).map_err(Error::Signals)?;
    let mut interrupted = signal(SignalKind::interrupt()).map_err(Error::Signals)?;
    Ok(async move {
        tokio::select! {
            _ = terminated.recv() => {}
            _ = interrupted.recv() => {}
        }
    })
}
