//! Load-balances Kubernetes Services. All methods block.
//!
//! [`Services`] manages the eBPF programs in `bpf/services.c`, which replace a Service's address
//! with a backend's at the socket. Connections that these programs do not translate are handled by
//! the node's *proxy*. The proxy is either kube-proxy or Berth's replacement for it, [`NatTable`].

mod backends;
mod catalog;
mod cgroup;
mod cluster_ips;
mod describe;
mod diversions;
mod expiry;
mod frontend;
mod hooks;
mod kube_proxy;
mod layout;
mod maps;
mod namespaces;
mod nat_table;
mod packed;
mod plain_pods;
mod plan;
mod resets;
mod table;
mod verdict;

pub use catalog::{Catalog, Changes, SharedCatalog};
pub use cgroup::Cgroup;
pub use describe::{describe, is_in_use};
pub use diversions::Diversions;
pub use frontend::{Frontend, HealthCheck};
pub use kube_proxy::{
    has_kube_proxy, has_kube_proxy_synced, is_kube_proxy_listening, is_kube_proxy_running,
};
pub use namespaces::reaches_proxy;
pub use nat_table::{NatScope, NatTable};
pub use resets::Resets;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Instant;

use aya::programs::links::FdLink;
use berth_conventions::reason::Reason;
use parking_lot::{Mutex, MutexGuard};

use crate::kernel::conntrack::TCP;
use crate::kernel::tcp_sockets::{self, LISTEN, Port};
use crate::kernel::{bpf, sockets};
use crate::model::error::{During, Error};
use crate::{Attachment, Host, Problem, Transport};
use cluster_ips::ClusterIps;
use layout::{Expiry, UDP_CONNECTIONS};
use maps::Maps;
use namespaces::Namespaces;
use plain_pods::PlainPods;
use table::Table;

/// The subdirectory of `--bpf-dir` in which the Service programs and maps are pinned.
const FOLDER: &str = "services";

/// Manages eBPF Service translation for the calling thread's network namespace and its pods. When
/// this value is dropped, new connections fall back to the node's proxy, if it has one.
#[derive(Debug)]
pub struct Services {
    folder: PathBuf,
    state: Mutex<State>,
    host: &'static Host,
    plain_pods: PlainPods,
    /// A copy of the value in the eBPF map `expiry`.
    expiry: Mutex<Expiry>,
    can_reset_tcp: bool,
    _unpinned_link: FdLink,
}

/// Describes how up to date the Service data from the servers is. All times are in milliseconds
/// since boot.
#[derive(Clone, Copy, Debug)]
pub struct Freshness {
    /// The time at which the agent began to watch the stream of Service updates.
    pub started_at_ms: u64,
    /// The last time at which the Service data on this node was known to match the Kubernetes API
    /// server's.
    pub confirmed_at_ms: Option<u64>,
}

#[derive(Debug)]
struct State {
    /// All known Services. The catalog has its own lock. Code that needs both locks must lock this
    /// `State` first and the catalog second.
    catalog: &'static SharedCatalog,
    maps: Maps,
    cluster_ips: ClusterIps,
    namespaces: Namespaces,
    /// An in-memory copy of the frontends and backends in the eBPF maps.
    table: Table,
    node_addresses: BTreeSet<IpAddr>,
    pod_addresses: BTreeSet<IpAddr>,
    /// The addresses whose pods have left this node, with the time at which that was noticed.
    /// [`Services::reset_tcp`] consumes these entries.
    departed: BTreeMap<IpAddr, Instant>,
    backends_changed: bool,
    /// Set if the kernel cannot disconnect UDP sockets, and holds the error that showed this. UDP
    /// Services are then left to kube-proxy.
    udp_error: Option<String>,
    /// The Service frontends that could not be written to the eBPF maps. `map_error` holds the
    /// first such error.
    left_out: BTreeSet<Frontend>,
    map_error: Option<String>,
}

impl Services {
    /// Attaches the eBPF programs for Services. They replace the programs of an earlier agent
    /// process, and reuse the contents of its maps.
    ///
    /// If this fails, the programs and maps are removed, so that kube-proxy handles all Services.
    /// If they were kept, the old map entries would stay in use without ever being updated.
    pub fn open(
        host: &'static Host,
        bpf_dir: &Path,
        cgroup: Cgroup<'_>,
        catalog: &'static SharedCatalog,
    ) -> Result<Self, Problem> {
        let folder = bpf_dir.join(FOLDER);
        let open = || {
            let opened = Self::attach(host, &folder, cgroup, catalog);
            if opened.is_err() && bpf::is_on_bpf_file_system(&folder) {
                drop(fs::remove_dir_all(&folder));
            }
            opened
        };
        // If the first attempt fails, retry with fresh maps. Another release may have created the
        // old maps with a different layout.
        open().or_else(|_| open()).map_err(|error| {
            let subject = if matches!(error, Error::System { .. }) {
                "the agent "
            } else {
                ""
            };
            Problem::new(
                Reason::DataPathFallback,
                format!("Services on this node are left to kube-proxy, because {subject}{error}"),
            )
        })
    }

    fn attach(
        host: &'static Host,
        folder: &Path,
        cgroup: Cgroup<'_>,
        catalog: &'static SharedCatalog,
    ) -> Result<Self, Error> {
        let found = has_kube_proxy(host).and_then(|found| Ok(found || NatTable::exists()?));
        let has_proxy = found.unwrap_or_else(|_| Expiry::load(folder).has_kube_proxy != 0);
        let cgroup = cgroup.resolve()?;
        let link = hooks::attach(folder, &cgroup, has_proxy)?;
        let state = State::open(folder, catalog)?;
        tracing::info!(cgroup = %cgroup.display(), "attached the programs for Services");
        Ok(Self {
            folder: folder.to_owned(),
            state: Mutex::new(state),
            host,
            plain_pods: PlainPods::open(host, folder)?,
            expiry: Mutex::new(Expiry::load(folder)),
            can_reset_tcp: tcp_sockets::by_netlink(TCP, LISTEN, Port::Local(0)).is_ok(),
            _unpinned_link: link,
        })
    }

    /// Finds the destinations that must not be translated at the socket, and leaves them to
    /// kube-proxy. These are addresses that are local to the node, or that another program's
    /// netfilter rules match.
    pub fn find_diversions(&self, diversions: &mut Diversions) -> Result<(), Error> {
        if !self.has_proxy() {
            return Ok(());
        }
        diversions.update(self.host, &self.folder)
    }

    /// Stops translating Services for pods that have added their own netfilter rules or routes, and
    /// leaves them to kube-proxy. `notified` holds the cookies of the network namespaces for which
    /// the kernel has reported a change.
    pub fn check_pods(&self, notified: &BTreeSet<u64>) -> Result<(), Error> {
        self.plain_pods.check(notified)
    }

    /// Writes the catalog's changes to the eBPF maps.
    pub fn apply(&self, changes: &Changes) {
        let state = &mut *self.state();
        let mut frontends = changes.frontends.clone();
        if changes.is_snapshot {
            frontends.extend(state.table.0.keys());
        }
        state.backends_changed |= changes.is_snapshot || !frontends.is_empty();
        state.write_frontends(frontends);
        if changes.nodes || changes.is_snapshot {
            state.write_node_addresses();
        }
    }

    /// Retries writing the entries that did not fit into the eBPF maps earlier.
    pub fn retry(&self) {
        let state = &mut *self.state();
        if state.map_error.take().is_some() {
            let frontends = std::mem::take(&mut state.left_out);
            state.write_frontends(frontends);
            state.write_node_addresses();
        }
    }

    /// Enables eBPF Service translation for the node and for the given pods, except pods that opt
    /// out.
    ///
    /// If the servers have not seen a pod yet, we cannot tell whether it uses a service mesh. Such
    /// a pod is left to kube-proxy for now, provided that its traffic can reach kube-proxy.
    pub fn set_pods<'a>(
        &self,
        pods: impl Iterator<Item = &'a Attachment>,
        freshness: Freshness,
    ) -> Result<(), Error> {
        let state = &mut *self.state();
        let pods = Vec::from_iter(pods);
        state.note_departures(&pods);
        let catalog = state.catalog.lock();
        let has_proxy = self.has_proxy();
        if !catalog.has_snapshot && state.table.0.is_empty() {
            return Ok(());
        }
        let may_join = |pod: &Attachment| {
            let added_at_ms = pod.request.invoked_at_ms;
            let is_known = catalog.scheduled.contains(&pod.request.pod_uid);
            let has_fallback = has_proxy && reaches_proxy(pod);
            // Until the first snapshot arrives, we do not know which pods have opted out. An
            // earlier agent process may have excluded a pod for that reason. So until then, only
            // pods that were added since this agent started may be enabled.
            let is_safe_to_enable = catalog.has_snapshot || added_at_ms >= freshness.started_at_ms;
            is_known
                || freshness.confirmed_at_ms >= Some(added_at_ms)
                || !has_fallback && is_safe_to_enable
        };
        // Skip attachments that are only an additional interface of a pod. The pod's main CNI
        // plugin is responsible for its Services.
        let served = pods.into_iter().filter(|pod| {
            pod.request.owner.is_primary() && !catalog.opt_outs.contains(&pod.request.pod)
        });
        let listed = state.namespaces.set(&mut state.maps, served, may_join);
        let watched = state.namespaces.veth_pods().filter(|_| has_proxy);
        listed.and(self.plain_pods.set(watched.collect()))
    }

    /// Disconnects the UDP sockets whose Service backend is no longer serving, and returns how many
    /// there were. Service updates can continue while this runs.
    pub fn disconnect_udp(&self) -> Result<usize, Error> {
        self.disconnect_udp_if(|frontend, backend| {
            !self.state().catalog.lock().is_serving(frontend, backend)
        })
    }

    /// Disconnects the UDP sockets whose Service backend has an address for which `is_gone` returns
    /// true. Returns how many there were.
    pub fn disconnect_udp_from(
        &self,
        is_gone: impl Fn(IpAddr) -> bool + Sync,
    ) -> Result<usize, Error> {
        self.disconnect_udp_if(|_, backend| is_gone(backend.ip()))
    }

    fn disconnect_udp_if(
        &self,
        is_dead: impl Fn(Frontend, SocketAddr) -> bool + Sync,
    ) -> Result<usize, Error> {
        if self.state().udp_error.is_some() {
            return Ok(0);
        }
        let connections = UDP_CONNECTIONS.open(&self.folder)?;
        if connections.keys().next().is_none() {
            return Ok(0);
        }
        let is_stranded = |cookie| {
            let pair = connections.get(&cookie);
            pair.is_some_and(|pair| is_dead(pair.frontend.to_frontend(), pair.backend.to_backend()))
        };
        let pods = self.state().namespaces.pods();
        let counts = namespaces::open(&pods).map(|namespace| {
            let count = namespace.run(|| sockets::disconnect_udp(is_stranded));
            count.flatten().during("disconnect UDP sockets")
        });
        // Collect the results first, so that an error in one namespace does not keep the others
        // from being processed.
        Vec::from_iter(counts).into_iter().sum()
    }

    /// Returns the problems that currently keep eBPF from handling Service traffic as configured.
    pub fn problems(&self) -> Vec<Problem> {
        let state = self.state();
        let udp_error = state.udp_error.iter().filter(|_| !self.has_proxy());
        let udp = udp_error.map(|reason| {
            format!("UDP Services on this node are left to kube-proxy, because the kernel cannot disconnect sockets ({reason}); run \
                `modprobe udp_diag` or use a kernel with CONFIG_INET_DIAG_DESTROY, and restart the agent")
        });
        let full = state.map_error.iter().map(|reason| {
            format!("some Services on this node are left to kube-proxy, because an eBPF map or the agent's memory is full, \
                so the agent {reason}")
        });
        let tcp = (!self.can_reset_tcp).then(|| {
            let effect = if self.has_proxy() {
                "Services on this node are left to kube-proxy"
            } else {
                "TCP connections to a Service's deleted backend are not reset"
            };
            format!("{effect}, because the kernel cannot list TCP sockets; run `modprobe tcp_diag`, and restart the agent")
        });
        let messages = udp.chain(tcp).chain(full);
        messages
            .map(|message| Problem::new(Reason::DataPathFallback, message))
            .collect()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    fn open(folder: &Path, catalog: &'static SharedCatalog) -> Result<Self, Error> {
        let maps = Maps::open(folder)?;
        Ok(Self {
            catalog,
            cluster_ips: ClusterIps::open(folder)?,
            namespaces: Namespaces::new(folder)?,
            table: maps.read_table(),
            node_addresses: maps.read_node_addresses(),
            pod_addresses: BTreeSet::new(),
            departed: BTreeMap::new(),
            backends_changed: false,
            udp_error: sockets::check_support()
                .err()
                .map(|error| error.to_string()),
            left_out: BTreeSet::new(),
            map_error: None,
            maps,
        })
    }

    fn note_departures(&mut self, pods: &[&Attachment]) {
        let present = BTreeSet::from_iter(pods.iter().flat_map(|pod| pod.request.ips()));
        for address in self.pod_addresses.difference(&present) {
            self.departed.insert(*address, Instant::now());
            self.backends_changed = true;
        }
        self.pod_addresses = present;
    }

    fn write_frontends(&mut self, frontends: BTreeSet<Frontend>) {
        let catalog = self.catalog.lock();
        let wanted = |frontend: Frontend| {
            let is_possible = !frontend.is_udp() || self.udp_error.is_none();
            catalog.target(frontend).filter(|_| is_possible)
        };
        let mut frontends = Vec::from_iter(frontends);
        // The socket hooks do not support SCTP.
        frontends.retain(|frontend| frontend.transport != Transport::Sctp);
        // Process removals first, because they free space in the maps.
        frontends.sort_by_cached_key(|frontend| wanted(*frontend).is_some());
        for frontend in frontends {
            let kernel = &mut |write: &_| self.maps.write(frontend, write);
            let target = wanted(frontend);
            let target = target.as_ref().map(|(service, target)| (*service, target));
            let listed = self
                .cluster_ips
                .set(frontend, target.map(|(_, target)| target));
            if let Err(error) = self.table.set(frontend, target, kernel).and(listed) {
                self.left_out.insert(frontend);
                self.map_error.get_or_insert_with(|| error.to_string());
            }
        }
    }

    fn write_node_addresses(&mut self) {
        let wanted = self.catalog.lock().node_addresses();
        if let Err(error) = self
            .maps
            .set_node_addresses(&mut self.node_addresses, &wanted)
        {
            self.map_error.get_or_insert_with(|| error.to_string());
        }
    }
}
