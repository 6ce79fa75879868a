//! Kubernetes' Services, translated at the socket by `bpf/services.c`. Every method blocks.

mod backends;
mod catalog;
mod cgroup;
mod cluster_ips;
mod describe;
mod diversions;
mod expiry;
mod hooks;
mod kube_proxy;
mod layout;
mod maps;
mod namespaces;
mod packed;
mod plain_pods;
mod plan;
mod resets;
mod table;
mod verdict;

pub use cgroup::Cgroup;
pub use describe::{describe, is_in_use};
pub use diversions::Diversions;
pub use kube_proxy::has_kube_proxy;
pub use resets::Resets;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use aya::programs::links::FdLink;
use berth_conventions::reason::Reason;
use berth_proto::v1::ServiceUpdate;

use crate::kernel::conntrack::TCP;
use crate::kernel::tcp_sockets::{self, LISTEN, Port};
use crate::kernel::{bpf, sockets};
use crate::model::error::{During, Error};
use crate::{Attachment, Host, Problem};
use catalog::Catalog;
use cluster_ips::ClusterIps;
use layout::{Expiry, UDP_CONNECTIONS};
use maps::Maps;
use namespaces::Namespaces;
use plain_pods::PlainPods;
use plan::Frontend;
use table::Table;

/// In the agent's folder for pins.
const FOLDER: &str = "services";

/// The translation for the calling thread's network namespace and its pods. Dropping it leaves new calls to kube-proxy, if there is one.
#[derive(Debug)]
pub struct Services {
    folder: PathBuf,
    state: Mutex<State>,
    host: &'static Host,
    plain_pods: PlainPods,
    /// What the map of that name holds.
    expiry: Mutex<Expiry>,
    can_reset_tcp: bool,
    _unpinned_link: FdLink,
}

/// How current the caller's updates are. Times are on the boot-time clock.
#[derive(Clone, Copy, Debug)]
pub struct Freshness {
    /// When the caller began to follow the stream.
    pub started_at_ms: u64,
    /// When the API server last confirmed the updates that were applied.
    pub confirmed_at_ms: Option<u64>,
    /// The stream works now.
    pub is_current: bool,
}

/// What the caller has to do after an update.
#[derive(Clone, Copy, Debug, Default)]
pub struct FollowUp {
    /// Call [`Services::set_pods`].
    pub set_pods: bool,
    /// Call [`Services::disconnect_udp`].
    pub disconnect_udp: bool,
}

#[derive(Debug)]
struct State {
    catalog: Catalog,
    maps: Maps,
    cluster_ips: ClusterIps,
    namespaces: Namespaces,
    /// What the maps hold.
    table: Table,
    node_addresses: BTreeSet<IpAddr>,
    pod_addresses: BTreeSet<IpAddr>,
    /// News for [`Services::reset_tcp`]: the addresses whose pods have left, and when.
    departed: BTreeMap<IpAddr, Instant>,
    backends_changed: bool,
    /// Why UDP is left to kube-proxy.
    udp_error: Option<String>,
    /// The frontends that did not fit, and what the first of them was told.
    left_out: BTreeSet<Frontend>,
    map_error: Option<String>,
}

impl Services {
    /// Replaces the programs of an earlier run, and keeps its entries. After an error kube-proxy has all Services, because nobody
    /// would update those entries.
    pub fn open(
        host: &'static Host,
        bpf_dir: &Path,
        cgroup: Cgroup<'_>,
        node: &str,
    ) -> Result<Self, Problem> {
        let folder = bpf_dir.join(FOLDER);
        let open = || {
            let opened = Self::attach(host, &folder, cgroup, node);
            if opened.is_err() && bpf::is_on_bpf_file_system(&folder) {
                drop(fs::remove_dir_all(&folder));
            }
            opened
        };
        // The second try has new maps, in case another release made the old ones in another shape.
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
        node: &str,
    ) -> Result<Self, Error> {
        let found = has_kube_proxy(host);
        let has_kube_proxy = found.unwrap_or_else(|_| Expiry::load(folder).has_kube_proxy != 0);
        let cgroup = cgroup.resolve()?;
        let link = hooks::attach(folder, &cgroup, has_kube_proxy)?;
        let state = State::open(folder, node)?;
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

    /// Leaves to kube-proxy the addresses that are local to the node, or that another program's rules name.
    pub fn find_diversions(&self, diversions: &mut Diversions) -> Result<(), Error> {
        if !self.has_kube_proxy() {
            return Ok(());
        }
        diversions.update(self.host, &self.folder)
    }

    /// Leaves to kube-proxy the pods that have got rules or routes of their own. The monitor has heard of those in `notified`.
    pub fn check_pods(&self, notified: &BTreeSet<u64>) -> Result<(), Error> {
        self.plain_pods.check(notified)
    }

    /// Updates up to a `synced` one. The first call must bring a snapshot.
    pub fn apply(&self, updates: impl IntoIterator<Item = ServiceUpdate>) -> FollowUp {
        let state = &mut *self.state();
        let mut changes = state.catalog.apply(updates);
        if changes.is_snapshot {
            changes.frontends.extend(state.table.0.keys());
        }
        state.backends_changed |= changes.is_snapshot || !changes.frontends.is_empty();
        state.write_frontends(changes.frontends);
        if changes.nodes || changes.is_snapshot {
            state.write_node_addresses();
        }
        FollowUp {
            set_pods: changes.is_snapshot || changes.opt_outs,
            disconnect_udp: changes.is_snapshot || changes.strands_udp,
        }
    }

    /// Writes again what did not fit.
    pub fn retry(&self) {
        let state = &mut *self.state();
        if state.map_error.take().is_some() {
            let frontends = std::mem::take(&mut state.left_out);
            state.write_frontends(frontends);
            state.write_node_addresses();
        }
    }

    /// Translates for the node, and for these pods unless they opt out. A pod that the servers do not know yet may have a mesh, so it
    /// stays with kube-proxy if it can.
    pub fn set_pods<'a>(
        &self,
        pods: impl Iterator<Item = &'a Attachment>,
        freshness: Freshness,
    ) -> Result<(), Error> {
        let state = &mut *self.state();
        let pods = Vec::from_iter(pods);
        state.note_departures(&pods);
        let (catalog, has_kube_proxy) = (&state.catalog, self.has_kube_proxy());
        if !catalog.has_snapshot && state.table.0.is_empty() {
            return Ok(());
        }
        let may_join = |pod: &Attachment| {
            let added_at_ms = pod.request.invoked_at_ms;
            let is_known = match &catalog.scheduled {
                Some(uids) => uids.contains(&pod.request.pod_uid),
                None => freshness.is_current,
            };
            let has_fallback = has_kube_proxy && namespaces::reaches_kube_proxy(pod);
            // An earlier run may have left the pod out for an opt-out.
            let is_undecided = catalog.has_snapshot || added_at_ms >= freshness.started_at_ms;
            is_known
                || freshness.confirmed_at_ms >= Some(added_at_ms)
                || !has_fallback && is_undecided
        };
        // Where Berth makes only a further interface, Services are another plugin's matter.
        let served = pods.into_iter().filter(|pod| {
            pod.request.owner.is_first() && !catalog.opt_outs.contains(&pod.request.pod)
        });
        let listed = state.namespaces.set(&mut state.maps, served, may_join);
        let watched = state.namespaces.veth_pods().filter(|_| has_kube_proxy);
        listed.and(self.plain_pods.set(watched.collect()))
    }

    /// Disconnects the UDP sockets whose backends no longer serve, and returns how many. It does not delay updates.
    pub fn disconnect_udp(&self) -> Result<usize, Error> {
        self.disconnect_udp_if(|frontend, backend| {
            !self.state().catalog.is_serving(frontend, backend)
        })
    }

    /// The same for backends that the caller knows to be gone.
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
        // All namespaces have their turn before an error counts.
        Vec::from_iter(counts).into_iter().sum()
    }

    /// What is left to kube-proxy against the administrator's wish.
    pub fn problems(&self) -> Vec<Problem> {
        let state = self.state();
        let udp_error = state.udp_error.iter().filter(|_| !self.has_kube_proxy());
        let udp = udp_error.map(|reason| {
            format!("UDP Services on this node are left to kube-proxy, because the kernel cannot disconnect sockets ({reason}); run \
                `modprobe udp_diag` or use a kernel with CONFIG_INET_DIAG_DESTROY, and restart the agent")
        });
        let full = state.map_error.iter().map(|reason| {
            format!("some Services on this node are left to kube-proxy, because an eBPF map or the agent's memory is full, \
                so the agent {reason}")
        });
        let tcp = (!self.can_reset_tcp).then(|| {
            let effect = if self.has_kube_proxy() {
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
        // The table records each frontend as it is written, so a panic leaves the others right.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn open(folder: &Path, node: &str) -> Result<Self, Error> {
        let maps = Maps::open(folder)?;
        Ok(Self {
            catalog: Catalog::new(node.to_owned()),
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
        let wanted = |frontend: Frontend| {
            let is_possible = !frontend.is_udp || self.udp_error.is_none();
            self.catalog.target(frontend).filter(|_| is_possible)
        };
        let mut frontends = Vec::from_iter(frontends);
        // Removals make room.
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
        let wanted = self.catalog.node_addresses();
        if let Err(error) = self
            .maps
            .set_node_addresses(&mut self.node_addresses, &wanted)
        {
            self.map_error.get_or_insert_with(|| error.to_string());
        }
    }
}
