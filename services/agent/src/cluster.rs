//! Keeps the node's copy of the cluster's network state: the nodes, the subnets, and which node has
//! each pod address. Also keeps the kernel's routes to other nodes in line with that state.

pub mod mirror;
pub mod routes;
pub mod stream;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use berth_address::parse;
use berth_datapath::{ClusterSubnets, Error, Host, Overlay, PodRanges, Problem, Settings};
use berth_proto::v1::{NetworkProblem, NodeEndpoint};
use ipnet::IpNet;
use parking_lot::{MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::kernel::links::Links;
use mirror::Mirror;
use parking_lot::Mutex;
use routes::Routes;

/// How long an ADD waits for the servers' route update that places the pod's new address on this
/// node. The update normally arrives within a few milliseconds.
const LOCATION_TIMEOUT: Duration = Duration::from_secs(1);

/// Holds the node's copy of the cluster's network state, and keeps the routes to other nodes in
/// line with it.
pub struct Cluster {
    host: &'static Host,
    pub settings: Settings,
    /// The node's copy of the cluster's network state. A thread must hold the `routes` lock to
    /// apply an update to it.
    mirror: RwLock<Mirror>,
    routes: Mutex<Routes>,
    /// The address ranges that belong to pods, derived from `mirror` and from the node's own
    /// networks.
    ranges: Mutex<PodRanges>,
    file: PathBuf,
    /// The file in which `berth-operator node` lists the CNI configuration's `node_cidrs`, one per
    /// line.
    node_cidrs_file: PathBuf,
    /// The subnets that the overlay carries. Receivers are notified after each change has been
    /// applied to the kernel.
    applied: watch::Sender<Vec<IpNet>>,
    /// True if the VXLAN device is missing or down, although some node can only be reached through
    /// it. Caches [`Overlay::lacks_tunnel`].
    lacks_tunnel: AtomicBool,
    changed: watch::Sender<()>,
    /// Becomes true when an ADD needs route updates from the servers. The agent then opens the
    /// stream of those updates, if it is not open yet.
    is_demanded: watch::Sender<bool>,
    /// Signals that the pod subnets have changed, so that the other nodes and the firewall are
    /// checked again immediately.
    pub check_now: watch::Sender<()>,
    /// The result of the latest connectivity check of other nodes. `None` until the first check has
    /// finished.
    pub report: watch::Sender<Option<Report>>,
    /// The problems that all of the agent's features currently detect. They are sent to the servers
    /// with each session renewal.
    pub problems: watch::Sender<Vec<Problem>>,
}

/// The result of the latest connectivity check of other nodes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Report {
    /// How other nodes can reach this one. `None` if the node has no uplink, or does not forward
    /// pod traffic itself.
    pub endpoint: Option<NodeEndpoint>,
    /// The routed subnets whose pods are all behind a router, rather than on this node's link.
    pub off_link: BTreeSet<IpNet>,
}

impl Cluster {
    /// Loads the cluster state that an earlier run of the agent saved. Does not change the kernel.
    pub fn open(
        host: &'static Host,
        state_dir: &Path,
        socket: &Path,
        node: &str,
        settings: Settings,
    ) -> Result<Self, Error> {
        let file = state_dir.join("cluster");
        let overlay = settings
            .overlay
            .as_ref()
            .map(|_| Overlay::open(host, settings.clone()));
        let mut routes = Routes::default();
        routes.overlay = overlay.transpose()?;
        let mirror = Mirror::load(&file, node);
        // Ignore a failure, because the first periodic repair reads the node's networks again.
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

    /// Returns true if Berth itself routes this node's traffic to pods on other nodes, which is the
    /// case with an overlay or with `--pod-cidr`.
    pub fn is_needed(&self) -> bool {
        self.settings.overlay.is_some() || !self.settings.pod_cidrs.is_empty()
    }

    /// Returns a receiver that is notified of each update from the servers, after the update has
    /// been applied to the local state and to the overlay.
    pub fn changed(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Waits until the node needs the servers' route stream. That may be immediately, or only once
    /// the node has a routed pod or an ADD asks for the stream.
    pub async fn wait_until_needed(&self, links: &Links) {
        // The saved state may contain BGP peers, or settings for masquerading and announcing
        // addresses. The node keeps applying those after a restart, so it needs the stream at once
        // to learn of any changes.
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

    /// Waits for the first connectivity check of other nodes. That check finds out which routed
    /// subnets are behind a router.
    pub async fn wait_for_report(&self) {
        // The wait cannot fail, because the sender lives as long as the agent.
        drop(self.report.subscribe().wait_for(Option::is_some).await);
    }

    /// Waits until the node's copy of the cluster state satisfies `is_met`, and starts the route
    /// stream if necessary. Returns false if that takes longer than `limit`.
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

    /// Returns the subnets for which this node can deliver packets to every pod, including pods on
    /// other nodes. An external router may therefore send all traffic for these subnets to this
    /// node.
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

    /// Returns true if the address has moved to another node since it was allocated here.
    ///
    /// `generation` is the revision of the servers' database at which the address was allocated.
    /// Returns false if our copy of the cluster state is older than that.
    pub fn has_moved(&self, address: IpAddr, generation: u64) -> bool {
        let mirror = self.mirror();
        mirror.revision >= generation && mirror.state.is_local(address) == Some(false)
    }

    /// Returns true if the latest cluster state places the address on this node.
    pub fn is_here(&self, address: IpAddr) -> bool {
        self.mirror().state.is_local(address) == Some(true)
    }

    /// Returns true if the address is certainly not in use. That is the case if it is in an overlay
    /// subnet that only pods use, and the servers have not assigned it to any node.
    pub fn is_unused(&self, address: IpAddr) -> bool {
        let is_carried = self
            .applied
            .borrow()
            .iter()
            .any(|net| net.contains(&address));
        let is_shared = self.ranges.lock().is_shared(address);
        is_carried && !is_shared && self.mirror().state.is_local(address).is_none()
    }

    /// Waits up to a second for the route update that places a new pod's addresses on this node.
    /// All nodes receive that update at about the same time. So after the wait, they can route
    /// replies to the pod's first packet.
    ///
    /// Returns at once for addresses that were allocated to this node in advance.
    pub async fn wait_for_location(&self, addresses: &[IpAddr]) {
        let is_here = |subnets: &Vec<IpNet>| {
            let mirror = self.mirror();
            let is_carried = |address| subnets.iter().any(|subnet| subnet.contains(address));
            let mut all = addresses.iter();
            all.all(|address| is_carried(address) && mirror.is_announced(*address))
        };
        let mut applied = self.applied.subscribe();
        // A timeout is not an error. The pod works on this node, and other nodes can reach it as
        // soon as they receive the update.
        drop(timeout(LOCATION_TIMEOUT, applied.wait_for(is_here)).await);
    }

    /// Returns the node's endpoint and its current network problems, to be sent with the next
    /// session renewal.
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

    /// Returns what the data path needs to know about the cluster's subnets to set up pods'
    /// interfaces.
    pub fn subnets(&self) -> ClusterSubnets {
        let off_link = self
            .report
            .borrow()
            .as_ref()
            .map(|report| report.off_link.clone());
        let node_cidrs = std::fs::read_to_string(&self.node_cidrs_file).unwrap_or_default();
        let overlay = self.overlay_subnets();
        let ranges = self.ranges();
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
        self.mirror.read()
    }

    fn mirror_mut(&self) -> RwLockWriteGuard<'_, Mirror> {
        self.mirror.write()
    }

    pub fn routes(&self) -> MutexGuard<'_, Routes> {
        self.routes.lock()
    }
}
