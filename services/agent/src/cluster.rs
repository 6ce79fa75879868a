//! What the node knows about its cluster, and the routes that follow from it.

pub mod mirror;
pub mod routes;
pub mod stream;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use berth_address::parse;
use berth_datapath::{ClusterSubnets, Error, Host, Overlay, PodRanges, Problem, Settings};
use berth_proto::v1::{NetworkProblem, NodeEndpoint};
use ipnet::IpNet;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::kernel::links::Links;
use crate::mutex::Mutex;
use mirror::Mirror;
use routes::Routes;

/// The stream normally takes a few milliseconds.
const ANNOUNCED_WITHIN: Duration = Duration::from_secs(1);

/// Follows the cluster's state, and keeps the routes to other nodes current.
pub struct Cluster {
    host: &'static Host,
    pub settings: Settings,
    /// Only a thread that holds `routes` writes it.
    mirror: RwLock<Mirror>,
    routes: Mutex<Routes>,
    /// It follows from the mirror and the node's own networks.
    ranges: Mutex<PodRanges>,
    file: PathBuf,
    /// `berth-operator node` keeps the conflist's `node_cidrs` there, one per line.
    node_cidrs_file: PathBuf,
    /// The overlay's subnets. Sent after each change has reached the kernel.
    applied: watch::Sender<Vec<IpNet>>,
    /// See [`Overlay::lacks_tunnel`].
    lacks_tunnel: AtomicBool,
    changed: watch::Sender<()>,
    /// An ADD waits for the stream.
    is_demanded: watch::Sender<bool>,
    /// Signals new subnets, for which the peers and the firewall must be checked.
    pub check_now: watch::Sender<()>,
    /// None until the first check is over.
    pub report: watch::Sender<Option<Report>>,
    /// The findings of all features, as the servers get them.
    pub problems: watch::Sender<Vec<Problem>>,
}

/// The result of the last check of the peers.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Report {
    /// None = the node has no uplink, or carries no packets itself.
    pub endpoint: Option<NodeEndpoint>,
    /// Routed subnets whose pods are all behind a router.
    pub off_link: BTreeSet<IpNet>,
}

impl Cluster {
    /// With the state that an earlier run saved. It changes nothing in the kernel.
    pub fn open(
        host: &'static Host,
        state_dir: &Path,
        socket: &Path,
        node: &str,
        settings: Settings,
    ) -> Result<Self, Error> {
        let file = state_dir.join("cluster");
        let overlay = settings.overlay.as_ref();
        let overlay = overlay.map(|_| Overlay::open(host, settings.clone()));
        let mut routes = Routes::default();
        routes.overlay = overlay.transpose()?;
        let mirror = Mirror::load(&file, node);
        // The first repair reads them again.
        routes.networks = host.networks().unwrap_or_default();
        Ok(Self {
            host,
            ranges: Mutex::new(PodRanges::new(&mirror.state, &settings, &routes.networks)),
            routes: Mutex::new(routes),
            mirror: RwLock::new(mirror),
            settings,
            file,
            node_cidrs_file: socket.with_file_name("node-cidrs"),
            applied: watch::Sender::default(),
            lacks_tunnel: AtomicBool::new(false),
            changed: watch::Sender::default(),
            is_demanded: watch::Sender::new(false),
            check_now: watch::Sender::default(),
            problems: watch::Sender::default(),
            report: watch::Sender::default(),
        })
    }

    /// Whether this node carries packets to other nodes' pods itself.
    pub fn is_needed(&self) -> bool {
        self.settings.overlay.is_some() || !self.settings.pod_cidrs.is_empty()
    }

    /// Signals each update from the servers, after it has reached the mirror and the overlay.
    pub fn changed(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Waits until the node has a reason to follow the servers' stream.
    pub async fn wait_until_needed(&self, links: &Links) {
        // The node acts on saved peers and settings, so it must hear when they change.
        let has_saved = {
            let mirror = self.mirror();
            !mirror.bgp_peers.is_empty() || !mirror.state.outside.is_empty()
        };
        if !self.is_needed() && !has_saved {
            let mut is_demanded = self.is_demanded.subscribe();
            tokio::select! {
                () = links.wait_for_routed_pod() => {}
                _ = is_demanded.wait_for(|is_demanded| *is_demanded) => {}
            }
        }
    }

    /// Waits for the first check of the peers, which says which routed subnets are behind a router.
    pub async fn wait_for_report(&self) {
        // The sender lives as long as the agent.
        drop(self.report.subscribe().wait_for(Option::is_some).await);
    }

    /// Starts the stream if the node does not follow it yet, and waits until the mirror meets the condition. False after `limit`.
    pub async fn wait_for(&self, limit: Duration, is_met: impl Fn(&Mirror) -> bool) -> bool {
        self.is_demanded.send_replace(true);
        let mut changed = self.changed();
        let met = changed.wait_for(|()| is_met(&self.mirror()));
        timeout(limit, met).await.is_ok()
    }

    pub fn overlay_subnets(&self) -> Vec<IpNet> {
        self.applied.borrow().clone()
    }

    pub fn ranges(&self) -> PodRanges {
        self.ranges.lock().clone()
    }

    /// The subnets whose packets this node passes on to the right node, so that a router may send them here.
    pub fn carried_subnets(&self) -> Vec<IpNet> {
        if self.lacks_tunnel.load(Ordering::Relaxed) {
            return Vec::new();
        }
        if self.settings.overlay.is_some() || !self.is_needed() {
            return self.overlay_subnets();
        }
        let off_link = self
            .report
            .borrow()
            .as_ref()
            .map(|it| it.off_link.clone())
            .unwrap_or_default();
        let near = Vec::from_iter(self.ranges().subnets().filter(|it| !off_link.contains(it)));
        let mut all = Vec::from_iter(self.mirror().state.subnets.keys().copied());
        all.retain(|subnet| near.iter().any(|cidr| cidr.contains(subnet)));
        all
    }

    /// Whether the ledger has put the address on another node since the bind with this generation.
    pub fn has_moved(&self, address: IpAddr, generation: u64) -> bool {
        let mirror = self.mirror();
        mirror.revision >= generation && mirror.state.is_local(address) == Some(false)
    }

    /// Whether the ledger has the address on this node.
    pub fn is_here(&self, address: IpAddr) -> bool {
        self.mirror().state.is_local(address) == Some(true)
    }

    /// Whether the overlay carries the address, only pods can have it, and the ledger has it on no node.
    pub fn is_unused(&self, address: IpAddr) -> bool {
        let is_carried = self
            .applied
            .borrow()
            .iter()
            .any(|net| net.contains(&address));
        let is_shared = self.ranges.lock().is_shared(address);
        is_carried && !is_shared && self.mirror().state.is_local(address).is_none()
    }

    /// Before a pod uses its addresses: waits until the stream has put them here. All nodes get that update together, so they can answer
    /// the pod's first packet. A warm address is here already.
    pub async fn wait_for_location(&self, addresses: &[IpAddr]) {
        let is_here = |subnets: &Vec<IpNet>| {
            let mirror = self.mirror();
            let is_carried = |address| subnets.iter().any(|subnet| subnet.contains(address));
            let mut all = addresses.iter();
            all.all(|address| is_carried(address) && mirror.is_announced(*address))
        };
        let mut applied = self.applied.subscribe();
        // Without the stream the pod works on this node, and from others as soon as they hear of it.
        drop(timeout(ANNOUNCED_WITHIN, applied.wait_for(is_here)).await);
    }

    /// For the next renewal.
    pub fn for_renewal(&self) -> (Option<NodeEndpoint>, Vec<NetworkProblem>) {
        let report = self.report.borrow().clone().unwrap_or_default();
        let on_wire = |problem: Problem| NetworkProblem {
            reason: problem.reason.name().to_owned(),
            message: problem.message,
            peer: problem.peer.unwrap_or_default(),
        };
        (
            report.endpoint,
            self.problems
                .borrow()
                .iter()
                .cloned()
                .map(on_wire)
                .collect(),
        )
    }

    /// For the pods' links.
    pub fn subnets(&self) -> ClusterSubnets {
        let off_link = self
            .report
            .borrow()
            .as_ref()
            .map(|report| report.off_link.clone());
        let node_cidrs = std::fs::read_to_string(&self.node_cidrs_file).unwrap_or_default();
        let (overlay, ranges) = (self.overlay_subnets(), self.ranges());
        let mirror = self.mirror();
        ClusterSubnets {
            services: node_cidrs.lines().flat_map(parse::network).collect(),
            overlay,
            ranges,
            off_link: off_link.unwrap_or_default(),
            networks: mirror.state.subnets.clone(),
            outside: mirror.state.outside.clone(),
        }
    }

    pub fn mirror(&self) -> RwLockReadGuard<'_, Mirror> {
        self.mirror.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn mirror_mut(&self) -> RwLockWriteGuard<'_, Mirror> {
        self.mirror.write().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn routes(&self) -> MutexGuard<'_, Routes> {
        self.routes.lock()
    }
}
