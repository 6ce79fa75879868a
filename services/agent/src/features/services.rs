//! Load-balances Kubernetes Services. Two mechanisms translate a Service's address to an endpoint's
//! address, and this module keeps both up to date:
//! - the eBPF programs of DataPath V2, which replace the address at the socket, and
//! - the Service table in nftables, which replaces kube-proxy.

mod choice;
mod health_ports;
mod reconcilers;
mod saved;
pub mod stream;
mod table;

pub(super) use reconcilers::reconcilers;

use std::collections::BTreeSet;
use std::path::Path;

use berth_datapath::services::{Changes, Frontend, NatScope, NatTable, SharedCatalog};
use berth_datapath::{Error, Host, Problem, Settings, services};
use berth_proto::v1::ServiceUpdate;
use tokio::sync::watch;
use tokio::task::{JoinError, spawn_blocking};
use tracing::{info, warn};

use crate::Arguments;
use crate::arguments::ReplaceKubeProxy;
use crate::clock::boot_time_ms;
use crate::kernel::links::Links;
use crate::watch::{Batch, Streams};
use health_ports::SharedHealth;
use parking_lot::Mutex;
use saved::Saved;

pub struct Services {
    streams: &'static Streams,
    catalog: &'static SharedCatalog,
    /// The eBPF programs and maps that load-balance Services. `None` if that is off.
    kernel: Option<services::Services>,
    /// The reason why Service load balancing is off, if it was requested but could not be started.
    fallback: Option<Problem>,
    started_at_ms: u64,
    udp_is_stranded: watch::Sender<()>,
    mode: ReplaceKubeProxy,
    /// True if Berth is the node's only pod network. If false, another network plugin might already
    /// be replacing kube-proxy. So the agent then treats `--replace-kube-proxy auto` as `off`, and
    /// does not report a missing kube-proxy.
    is_responsible: bool,
    /// True if this agent was installed by the Helm chart, and so is known to run in Kubernetes.
    is_from_chart: bool,
    proxies: Mutex<Proxies>,
    /// Whether the node should have Berth's nftables table for Services, which replaces kube-proxy.
    /// `None` until that has been decided.
    wants_table: watch::Sender<Option<bool>>,
    /// True once the reconciler of the nftables table for Services has run for the first time. That
    /// first run takes over any table that an earlier agent process left behind.
    has_resumed: watch::Sender<bool>,
    /// The Service addresses (frontends) that have changed since the nftables table for Services
    /// was last written.
    unwritten: Mutex<BTreeSet<Frontend>>,
    /// Signals that the Service table or the health ports may be out of date.
    changed: watch::Sender<()>,
    /// The copy of the Services on disk. This lock is held while the in-memory `catalog` is
    /// updated, so that the file and the catalog get the updates in the same order.
    saved: Mutex<Saved>,
    health: SharedHealth,
}

/// Records which Service proxies the node has: kube-proxy, Berth's nftables table, both or neither.
/// A proxy handles the Service traffic that the eBPF programs do not translate.
#[derive(Clone, Copy)]
struct Proxies {
    has_kube_proxy: bool,
    has_table: bool,
}

impl Services {
    /// Attaches the eBPF programs for Services.
    ///
    /// The eBPF maps may still hold outdated Services. Until the servers send a snapshot, those
    /// entries are used only for clients that cannot fall back to kube-proxy or the table.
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
        let catalog = &*Box::leak(Box::new(SharedCatalog::new(node)));
        let open = |bpf_dir| services::Services::open(host, bpf_dir, cgroup, catalog);
        let opened = settings.bpf_dir.as_deref().map(open).transpose();
        let is_responsible =
            !arguments.ipam_only && !arguments.secondary_only && settings.beside_cidrs.is_empty();
        let mode = match arguments.replace_kube_proxy {
            ReplaceKubeProxy::Auto if !is_responsible => ReplaceKubeProxy::Off,
            mode => mode,
        };
        Self {
            streams,
            catalog,
            fallback: opened.as_ref().err().cloned(),
            kernel: opened.ok().flatten(),
            started_at_ms: boot_time_ms(),
            udp_is_stranded: watch::Sender::default(),
            mode,
            is_responsible,
            is_from_chart: settings.api_service_ip.is_some(),
            proxies: Mutex::new(Proxies {
                has_kube_proxy: services::has_kube_proxy(host).unwrap_or(true),
                has_table: NatTable::exists().unwrap_or(false),
            }),
            wants_table: watch::Sender::default(),
            has_resumed: watch::Sender::default(),
            unwritten: Mutex::default(),
            changed: watch::Sender::default(),
            saved: Mutex::new(Saved::new(&arguments.state_dir)),
            health: SharedHealth::default(),
        }
    }

    /// Returns true if this node might need Service updates from the servers. That is the case if
    /// it has the eBPF programs for Services, or is allowed to replace kube-proxy.
    pub fn may_translate(&self) -> bool {
        self.kernel.is_some() || self.mode != ReplaceKubeProxy::Off
    }

    /// Returns true if kube-proxy is this node's only Service proxy. If Berth's copy of the
    /// Services becomes outdated, kube-proxy can then handle the traffic instead.
    pub fn falls_back_to_kube_proxy(&self) -> bool {
        let proxies = self.proxies();
        proxies.has_kube_proxy && !proxies.has_table
    }

    /// Returns true if the node has Berth's nftables table for Services, which replaces kube-proxy.
    pub fn replaces_kube_proxy(&self) -> bool {
        self.proxies().has_table
    }

    /// Returns true if the agent expects the servers to send Services. It infers this from its
    /// settings, or from an existing nftables table for Services.
    fn expects_updates(&self) -> bool {
        self.kernel.is_some()
            || self.mode == ReplaceKubeProxy::On
            || self.is_from_chart
            || self.proxies().has_table
    }

    fn is_in_kubernetes(&self) -> bool {
        self.is_from_chart || self.catalog.lock().has_snapshot
    }

    fn proxies(&self) -> Proxies {
        *self.proxies.lock()
    }

    /// Calls `change` to update [`Proxies`], which records whether the node has kube-proxy and
    /// Berth's nftables table. Then tells the eBPF programs whether the node has at least one of
    /// the two.
    fn change_proxies(&self, change: impl FnOnce(&mut Proxies)) -> Result<(), Error> {
        let proxies = &mut *self.proxies.lock();
        change(proxies);
        let has_proxy = proxies.has_kube_proxy || proxies.has_table;
        self.kernel
            .as_ref()
            .map_or(Ok(()), |kernel| kernel.set_has_proxy(has_proxy))
    }

    /// Applies a batch of updates from the servers. This call blocks.
    fn receive(&self, updates: impl Iterator<Item = ServiceUpdate>) -> Changes {
        let saved = &mut *self.saved.lock();
        let mut record = Vec::new();
        let mut is_snapshot = false;
        let may_save = *self.wants_table.borrow() != Some(false);
        let changes = self.apply(updates.inspect(|update| {
            is_snapshot |= update.begins_snapshot;
            if may_save && !is_snapshot {
                saved::add_to_record(&mut record, update);
            }
        }));
        if is_snapshot {
            saved.request_snapshot();
        }
        saved.append(&record);
        changes
    }

    /// If the servers have not sent a snapshot of the Services yet, applies the copy saved on disk.
    fn restore(&self) {
        let saved = self.saved.lock();
        if !self.catalog.lock().has_snapshot
            && let Some(updates) = saved.load()
        {
            info!("using the saved Services until the servers send current ones");
            self.apply(updates);
        }
    }

    /// Applies updates to the in-memory catalog of Services and to the eBPF maps. Also schedules a
    /// write of the nftables table for Services.
    fn apply(&self, updates: impl Iterator<Item = ServiceUpdate>) -> Changes {
        let changes = self.catalog.lock().apply(updates);
        let has_news = changes.is_snapshot || changes.nodes || !changes.frontends.is_empty();
        if has_news && *self.wants_table.borrow() != Some(false) {
            self.unwritten.lock().extend(&changes.frontends);
            self.changed.send_replace(());
        }
        if let Some(kernel) = &self.kernel {
            kernel.apply(&changes);
        }
        changes
    }

    fn write_table(&self, table: &mut NatTable, scope: NatScope) -> Result<(), Error> {
        let changed = std::mem::take(&mut *self.unwritten.lock());
        table.write(self.catalog, changed, scope)
    }

    /// Deletes the data that is needed only for replacing kube-proxy, such as the Services on disk.
    fn forget_table(&self) {
        self.saved.lock().remove();
        self.unwritten.lock().clear();
        if self.kernel.is_none() {
            self.catalog.lock().clear();
        }
    }

    fn translate_until(&self, at_ms: u64) {
        if let Some(kernel) = &self.kernel
            && let Err(reason) = kernel.translate_until(at_ms)
        {
            warn!(%reason, "cannot renew the translation of Services, so kube-proxy or the Service table takes over; retrying");
        }
    }
}

fn freshness(services: &Services) -> services::Freshness {
    services::Freshness {
        started_at_ms: services.started_at_ms,
        confirmed_at_ms: services.streams.services.confirmed_at_ms(),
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
    let changes = spawn_blocking(|| services.receive(updates.decode())).await?;
    if changes.is_snapshot || changes.opt_outs {
        update_pods(services, links).await;
    }
    if changes.is_snapshot || changes.strands_udp {
        services.udp_is_stranded.send_replace(());
    }
    Ok(())
}

/// Removes the Service table and the saved Services from a node on which no agent runs.
pub fn remove(state_dir: &Path) -> Result<(), Error> {
    Saved::new(state_dir).remove();
    NatTable::remove()
}
