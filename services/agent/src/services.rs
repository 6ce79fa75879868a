//! Kubernetes' Services on a node with DataPath V2: it hands the servers' stream and the node's pods to the translation at the socket.

mod stream;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use berth_client::Client;
use berth_datapath::{Problem, Settings, services};
use berth_proto::v1::ServiceUpdate;
use tokio::sync::Notify;
use tokio::task::{JoinError, spawn_blocking};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::agent::Agent;
use crate::clock::boot_time_ms;
use crate::kernel::links::UPKEEP_EVERY;
use crate::watch::CURRENT_FOR_MS;

const RENEW_EVERY: Duration = Duration::from_secs(1);

/// The agent's part for Services. By default it is off.
#[derive(Default)]
pub struct Services {
    kernel: Option<Arc<services::Services>>,
    /// Why it is off, although it should be on.
    fallback: Option<Problem>,
    started_at_ms: u64,
    udp_is_stranded: Notify,
}

impl Services {
    /// Attaches the programs. The entries of an earlier run stay until they expire, or the servers send a snapshot.
    pub fn open(settings: &Settings, cgroup: &Path, node: &str) -> Self {
        let Some(bpf_dir) = &settings.bpf_dir else {
            return Self::default();
        };
        let opened = services::Services::open(bpf_dir, cgroup, node);
        Self {
            fallback: opened.as_ref().err().cloned(),
            kernel: opened.ok().map(Arc::new),
            started_at_ms: boot_time_ms(),
            ..Self::default()
        }
    }

    pub fn is_on(&self) -> bool {
        self.kernel.is_some()
    }

    /// What keeps Services from being translated. It blocks, so call it outside the async threads.
    pub fn problems(&self) -> Vec<Problem> {
        let mut problems = Vec::from_iter(self.fallback.clone());
        problems.extend(self.kernel.iter().flat_map(|kernel| kernel.problems()));
        problems
    }

    /// Whether kube-proxy takes over when the Services are old.
    pub fn has_kube_proxy(&self) -> bool {
        self.kernel
            .as_ref()
            .is_some_and(|kernel| kernel.has_kube_proxy())
    }
}

/// Starts all that runs for ever.
pub fn spawn(agent: &Arc<Agent>, client: Client) {
    let Some(kernel) = &agent.services.kernel else {
        return;
    };
    tokio::spawn(stream::run(Arc::clone(agent), client));
    tokio::spawn(renew(Arc::clone(agent), Arc::clone(kernel)));
    tokio::spawn(keep_up(Arc::clone(agent), Arc::clone(kernel)));
    tokio::spawn(disconnect_udp(Arc::clone(agent)));
}

fn freshness(agent: &Agent) -> services::Freshness {
    services::Freshness {
        started_at_ms: agent.services.started_at_ms,
        confirmed_at_ms: agent.streams.services.confirmed_at_ms(),
        is_current: agent.streams.services.is_current(),
    }
}

/// Translates for the pods that the node has now.
pub async fn update_pods(agent: &Agent) {
    let Some(kernel) = agent.services.kernel.clone() else {
        return;
    };
    let freshness = freshness(agent);
    // Under the links' lock, so that an older list never replaces a newer one.
    let links = &agent.kernel.links;
    if let Err(reason) = links
        .with(move |node| kernel.set_pods(node.attachments(), freshness))
        .await
    {
        warn!(%reason, "cannot enable DataPath V2's Service load balancing for some pods, which use kube-proxy for now; retrying");
    }
}

async fn apply(agent: &Agent, updates: Vec<ServiceUpdate>) -> Result<(), JoinError> {
    let services = &agent.services;
    let Some(kernel) = services.kernel.clone() else {
        return Ok(());
    };
    let follow_up = spawn_blocking(move || kernel.apply(updates)).await?;
    if follow_up.set_pods {
        update_pods(agent).await;
    }
    if follow_up.disconnect_udp {
        services.udp_is_stranded.notify_one();
    }
    Ok(())
}

/// Moves the kernel's expiry on as confirmations arrive, for ever.
async fn renew(agent: Arc<Agent>, kernel: Arc<services::Services>) {
    let mut logged = Ok(false);
    loop {
        let (kernel, freshness) = (Arc::clone(&kernel), freshness(&agent));
        let has_expired =
            match spawn_blocking(move || kernel.renew(freshness, CURRENT_FOR_MS)).await {
                Ok(renewed) => renewed.map_err(|error| error.to_string()),
                Err(panic) => Err(panic.to_string()),
            };
        match &has_expired {
            _ if has_expired == logged => {}
            Ok(true) => info!(
                "this node's Services are outdated; kube-proxy handles them until they are current again"
            ),
            Ok(false) => info!("DataPath V2 handles Services again"),
            Err(reason) => warn!(
                reason,
                "cannot decide whether kube-proxy should take over Services; retrying"
            ),
        }
        logged = has_expired;
        sleep(RENEW_EVERY).await;
    }
}

/// Forgets deleted pods and writes what did not fit, for ever.
async fn keep_up(agent: Arc<Agent>, kernel: Arc<services::Services>) {
    loop {
        sleep(UPKEEP_EVERY).await;
        update_pods(&agent).await;
        let (agent, kernel) = (Arc::clone(&agent), Arc::clone(&kernel));
        let upkeep = spawn_blocking(move || {
            if agent.streams.services.is_current() {
                kernel.retry();
            } else if agent.streams.services.age_ms() >= Some(CURRENT_FOR_MS)
                && agent.streams.routes.is_current()
            {
                // No operator reports deleted backends, but the ledger still releases their addresses. The next round tries again.
                drop(kernel.disconnect_udp_from(|backend| agent.cluster.is_unused(backend)));
            }
        });
        drop(upkeep.await);
    }
}

/// For ever. It looks a second time after each change, for a `connect` that had just chosen the old backend.
async fn disconnect_udp(agent: Arc<Agent>) {
    let (services, mut looks_again) = (&agent.services, false);
    loop {
        let is_new = timeout(UPKEEP_EVERY, services.udp_is_stranded.notified());
        let is_new = is_new.await.is_ok();
        let Some(kernel) = services.kernel.clone().filter(|_| is_new || looks_again) else {
            continue;
        };
        looks_again = is_new;
        match spawn_blocking(move || kernel.disconnect_udp()).await {
            Ok(Ok(0)) | Err(_) => {}
            Ok(Ok(sockets)) => info!(
                sockets,
                "disconnected UDP sockets from Service backends that are no longer serving"
            ),
            Ok(Err(reason)) => {
                warn!(%reason, "cannot disconnect UDP sockets from deleted Service backends; retrying");
                looks_again = true;
            }
        }
    }
}
