//! Load-balances Kubernetes Services on a node that uses the eBPF data path (DataPath V2). Its eBPF
//! programs replace a Service's address with a backend's address at the socket. This module keeps
//! them supplied with the current Services and the node's pods.

mod reconcilers;
pub mod stream;

pub(super) use reconcilers::reconcilers;

use berth_datapath::{Host, Problem, Settings, services};
use berth_proto::v1::ServiceUpdate;
use tokio::sync::watch;
use tokio::task::{JoinError, spawn_blocking};
use tracing::warn;

use crate::Arguments;
use crate::clock::boot_time_ms;
use crate::kernel::links::Links;
use crate::watch::{Batch, Streams};

pub struct Services {
    streams: &'static Streams,
    /// The eBPF programs and maps that load-balance Services. `None` if that is off.
    kernel: Option<services::Services>,
    /// The reason why Service load balancing is off, if it was requested but could not be started.
    fallback: Option<Problem>,
    started_at_ms: u64,
    udp_is_stranded: watch::Sender<()>,
}

impl Services {
    /// Attaches the eBPF programs for Services.
    ///
    /// Their maps may still hold outdated Services from an earlier run. Until the servers send a
    /// snapshot, those entries are used only for clients that cannot fall back to kube-proxy.
    pub fn open(
        host: &'static Host,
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
        let open = |bpf_dir| services::Services::open(host, bpf_dir, cgroup, node);
        let opened = settings.bpf_dir.as_deref().map(open).transpose();
        Self {
            streams,
            fallback: opened.as_ref().err().cloned(),
            kernel: opened.ok().flatten(),
            started_at_ms: boot_time_ms(),
            udp_is_stranded: watch::Sender::default(),
        }
    }

    pub fn is_on(&self) -> bool {
        self.kernel.is_some()
    }

    fn translate_until(&self, at_ms: u64) {
        if let Some(kernel) = &self.kernel
            && let Err(reason) = kernel.translate_until(at_ms)
        {
            warn!(%reason, "cannot renew the translation of Services, so kube-proxy takes over; retrying");
        }
    }

    /// Returns true if kube-proxy is available to take over when this node's Service data is
    /// outdated.
    pub fn has_kube_proxy(&self) -> bool {
        self.kernel
            .as_ref()
            .is_some_and(|kernel| kernel.has_kube_proxy())
    }
}

fn freshness(services: &Services) -> services::Freshness {
    services::Freshness {
        started_at_ms: services.started_at_ms,
        confirmed_at_ms: services.streams.services.confirmed_at_ms(),
        is_current: services.streams.services.is_current(),
    }
}

/// Updates the set of pods whose Service traffic the eBPF programs handle, to match the node's
/// current pods.
pub async fn update_pods(services: &'static Services, links: &Links) {
    let Some(kernel) = services.kernel.as_ref() else {
        return;
    };
    let freshness = freshness(services);
    // Hold the node's lock while writing, so that an older list of pods never replaces a newer one.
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
        services.udp_is_stranded.send_replace(());
    }
    Ok(())
}
