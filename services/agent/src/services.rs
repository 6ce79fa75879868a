//! Kubernetes' Services on a node with DataPath V2: it hands the servers' stream and the node's pods to the translation at the socket.

pub mod stream;

use std::thread;
use std::time::{Duration, Instant};

use berth_datapath::{Problem, Settings, services};
use berth_proto::v1::ServiceUpdate;
use tokio::sync::Notify;
use tokio::task::{JoinError, spawn_blocking};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::Arguments;
use crate::clock::boot_time_ms;
use crate::cluster::Cluster;
use crate::kernel::links::{Links, UPKEEP_EVERY};
use crate::watch::{Batch, CURRENT_FOR_MS, Streams};

const LOOK_EVERY: Duration = Duration::from_secs(1);
const RESET_EVERY: Duration = Duration::from_millis(200);
/// With very many connections, a search for lost ones is followed by a pause that is so many times as long.
const PAUSE_FACTOR: u32 = 20;

pub struct Services {
    streams: &'static Streams,
    /// None = it is off.
    kernel: Option<services::Services>,
    /// Why it is off, although it should be on.
    fallback: Option<Problem>,
    started_at_ms: u64,
    udp_is_stranded: Notify,
}

impl Services {
    /// Attaches the programs. Until the servers send a snapshot, an earlier run's entries serve only callers without kube-proxy.
    pub fn open(
        settings: &Settings,
        arguments: &Arguments,
        node: &str,
        streams: &'static Streams,
    ) -> Self {
        let cgroup = if arguments.find_cgroup {
            services::Cgroup::Within(&arguments.cgroup)
        } else {
            services::Cgroup::At(&arguments.cgroup)
        };
        let open = |bpf_dir| services::Services::open(bpf_dir, cgroup, node);
        let opened = settings.bpf_dir.as_deref().map(open).transpose();
        Self {
            streams,
            fallback: opened.as_ref().err().cloned(),
            kernel: opened.ok().flatten(),
            started_at_ms: boot_time_ms(),
            udp_is_stranded: Notify::new(),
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

    fn translate_until(&self, at_ms: u64) {
        if let Some(kernel) = &self.kernel
            && let Err(reason) = kernel.translate_until(at_ms)
        {
            warn!(%reason, "cannot renew the translation of Services, so kube-proxy takes over; retrying");
        }
    }

    /// Whether kube-proxy takes over when the Services are old.
    pub fn has_kube_proxy(&self) -> bool {
        self.kernel
            .as_ref()
            .is_some_and(|kernel| kernel.has_kube_proxy())
    }
}

/// Starts the tasks that run beside the stream.
pub fn spawn(services: &'static Services, links: &'static Links, cluster: &'static Cluster) {
    let Some(kernel) = &services.kernel else {
        return;
    };
    tokio::spawn(find_kube_proxy(kernel));
    tokio::spawn(keep_up(services, links, cluster, kernel));
    tokio::spawn(disconnect_udp(services));
    thread::spawn(|| reset_tcp(services, cluster, kernel));
    thread::spawn(|| repeat(Duration::ZERO, || kernel.watch_pods()));
    thread::spawn(|| repeat(LOOK_EVERY, || kernel.find_diversions()));
}

/// For ever, on a thread of its own: the runtime would wait for a blocking task when the agent stops.
fn repeat(pause: Duration, step: impl Fn() -> Result<(), berth_datapath::Error>) {
    loop {
        if let Err(reason) = step() {
            warn!(%reason, "cannot check which calls of Services must be left to kube-proxy; retrying");
            thread::sleep(UPKEEP_EVERY);
        }
        thread::sleep(pause);
    }
}

fn freshness(services: &Services) -> services::Freshness {
    services::Freshness {
        started_at_ms: services.started_at_ms,
        confirmed_at_ms: services.streams.services.confirmed_at_ms(),
        is_current: services.streams.services.is_current(),
    }
}

/// Translates for the pods that the node has now.
pub async fn update_pods(services: &'static Services, links: &Links) {
    let Some(kernel) = services.kernel.as_ref() else {
        return;
    };
    let freshness = freshness(services);
    // Under the links' lock, so that an older list never replaces a newer one.
    if let Err(reason) = links
        .with(move |node| kernel.set_pods(node.attachments(), freshness))
        .await
    {
        warn!(%reason, "cannot enable DataPath V2's Service load balancing for some pods, which use kube-proxy for now; retrying");
    }
}

async fn apply(
    services: &'static Services,
    links: &Links,
    updates: Batch<ServiceUpdate>,
) -> Result<(), JoinError> {
    let Some(kernel) = services.kernel.as_ref() else {
        return Ok(());
    };
    let follow_up = spawn_blocking(move || kernel.apply(updates.decode())).await?;
    if follow_up.set_pods {
        update_pods(services, links).await;
    }
    if follow_up.disconnect_udp {
        services.udp_is_stranded.notify_one();
    }
    Ok(())
}

/// For ever. It also logs who has the Services.
async fn find_kube_proxy(kernel: &'static services::Services) {
    let mut logged = Ok(false);
    loop {
        sleep(LOOK_EVERY).await;
        let has_expired = match spawn_blocking(|| kernel.find_kube_proxy()).await {
            Ok(found) => found.map_err(|error| error.to_string()),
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
    }
}

/// Forgets deleted pods and writes what did not fit, for ever.
async fn keep_up(
    services: &'static Services,
    links: &'static Links,
    cluster: &'static Cluster,
    kernel: &'static services::Services,
) {
    loop {
        sleep(UPKEEP_EVERY).await;
        update_pods(services, links).await;
        let upkeep = spawn_blocking(move || {
            if services.streams.services.is_current() {
                kernel.retry();
            } else if services.streams.services.age_ms() >= Some(CURRENT_FOR_MS)
                && services.streams.routes.is_current()
            {
                // No operator reports deleted backends, but the ledger still releases their addresses. The next round tries again.
                drop(kernel.disconnect_udp_from(|backend| cluster.is_unused(backend)));
            }
        });
        drop(upkeep.await);
    }
}

/// For ever. It looks a second time after each change, for a `connect` that had just chosen the old backend.
async fn disconnect_udp(services: &'static Services) {
    let mut looks_again = false;
    loop {
        let is_new = timeout(UPKEEP_EVERY, services.udp_is_stranded.notified());
        let is_new = is_new.await.is_ok();
        let Some(kernel) = services.kernel.as_ref().filter(|_| is_new || looks_again) else {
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

/// For ever, on a thread of its own.
fn reset_tcp(services: &Services, cluster: &Cluster, kernel: &services::Services) {
    let mut resets = services::Resets::default();
    let is_released = |backend| services.streams.routes.is_current() && cluster.is_unused(backend);
    loop {
        let begun = Instant::now();
        match kernel.reset_tcp(&mut resets, is_released) {
            Ok(0) => {}
            Ok(connections) => info!(
                connections,
                "reset TCP connections to Service backends that are gone"
            ),
            Err(reason) => {
                warn!(%reason, "cannot reset TCP connections to deleted Service backends; retrying");
                thread::sleep(UPKEEP_EVERY);
            }
        }
        thread::sleep((begun.elapsed() * PAUSE_FACTOR).clamp(RESET_EVERY, UPKEEP_EVERY));
    }
}
