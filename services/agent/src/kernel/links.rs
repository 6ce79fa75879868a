//! Manages the pods' network interfaces when `berth-cni` is the main plugin. Changes run one at a
//! time, in the order in which they were requested, and off the thread that serves CNI calls.

pub mod migration;
pub mod options;
mod shaping;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use berth_datapath::{Error, Mac, Mode, Node, OwnSources, Owner, Problem, Request};
use berth_proto::v1::{LinkOptions, MissingEni, NodeEnis};
use ipnet::IpNet;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tracing::warn;

use crate::clock::boot_time_ms;
use crate::pods::record::Key;
use parking_lot::Mutex;

/// How long to keep reporting that a cloud network interface (ENI) is missing, after a pod last
/// needed it. By then the servers have checked with the cloud, and have stopped using that ENI.
const MISSING_FOR_MS: u64 = 900_000;
/// The maximum number of missing ENIs in one session renewal, as defined in sessions.proto.
const MISSING_MAX: usize = 20;

pub struct Links {
    /// The state of the node's data path.
    ///
    /// This lock is fair, and callers take it before they move their work to a blocking thread. So
    /// changes run in order, and a DEL cannot overtake the ADD before it.
    node: Arc<tokio::sync::Mutex<Node>>,
    /// Default interface options, used for anything that the CNI configuration does not set.
    pub defaults: LinkOptions,
    /// A summary of the interfaces after the last change, for callers that must not wait for the
    /// `node` lock.
    summary: watch::Sender<Summary>,
    /// Signals the periodic repair of the pods' interfaces to run now.
    pub upkeep_requests: watch::Sender<()>,
    pub arrivals: migration::Arrivals,
    /// The local pod addresses that had no working route at the last periodic repair, each with its
    /// pod's name.
    pub unrouted: watch::Sender<Vec<(IpAddr, String)>>,
    /// The MACs of the node's cloud network interfaces (ENIs), as listed in the last session
    /// renewal. `None` if the node's pool does not use ENIs, or if the servers have not sent the
    /// list.
    pub enis: watch::Sender<Option<BTreeSet<Mac>>>,
    pub shaping: shaping::Observed,
    /// The ENIs that a pod needs but that have no interface in the kernel, by ENI ID.
    missing: Mutex<BTreeMap<String, Missing>>,
}

/// A summary of the pods' interfaces, which other parts of the agent can read without taking the
/// node's lock.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    pub statics: BTreeSet<Owner>,
    pub static_addresses: BTreeSet<IpAddr>,
    /// The subnets of the pods whose packets pass through the node's routing.
    pub subnets: BTreeSet<IpNet>,
    /// The subnets of local pods whose outgoing traffic the node masquerades.
    pub masqueraded: BTreeSet<IpNet>,
    pub own_sources: Arc<OwnSources>,
    pub has_overlay_pods: bool,
    /// The largest MTU of any routed or overlay pod, or `None` if there is no such pod.
    pub mtu: Option<u32>,
    pub has_fast_path: bool,
    /// True if some pods cannot use the eBPF fast path yet, because the firewall rules have not
    /// been checked for them.
    pub needs_proof: bool,
    pub fast_path_problem: Option<Problem>,
}

impl Summary {
    fn from_node(node: &Node) -> Self {
        let statics = node.requests().filter(|request| request.is_static);
        let is_forwarded = |request: &&Request| {
            matches!(request.mode, Mode::Routed | Mode::Overlay | Mode::Shared(_))
        };
        let forwarded = node
            .requests()
            .filter(is_forwarded)
            .flat_map(|request| &request.addresses);
        let by_uplink = node
            .attachments()
            .filter(|attachment| matches!(attachment.request.mode, Mode::Routed | Mode::Overlay));
        Self {
            static_addresses: statics.clone().flat_map(Request::ips).collect(),
            statics: statics.map(|request| request.owner.clone()).collect(),
            subnets: forwarded.map(|assigned| assigned.address.trunc()).collect(),
            masqueraded: node.masqueraded_subnets(),
            own_sources: node.own_sources(),
            has_overlay_pods: node.requests().any(|request| request.mode == Mode::Overlay),
            mtu: by_uplink.map(|attachment| attachment.mtu).max(),
            has_fast_path: node.has_fast_path(),
            needs_proof: node.needs_proof(),
            fast_path_problem: node.fast_path_problem(),
        }
    }
}

#[derive(Clone)]
struct Missing {
    mac: Mac,
    pod: String,
    needed_at_ms: u64,
}

/// Removes the interfaces that a DEL refers to. An interface whose ADD started after the DEL is
/// kept.
fn detach(node: &mut Node, key: &Key, invoked_at_ms: u64) -> Result<(), Error> {
    node.detach_unrecorded(&key.owner())?;
    node.detach(|link| {
        let is_named = key.interface.is_empty() || key.interface == link.owner.interface;
        key.container_id == link.owner.container_id
            && is_named
            && link.invoked_at_ms <= invoked_at_ms
    })
}

impl Links {
    pub fn new(node: Node, defaults: LinkOptions) -> Self {
        Self {
            summary: watch::Sender::new(Summary::from_node(&node)),
            upkeep_requests: watch::Sender::default(),
            arrivals: migration::Arrivals::default(),
            node: Arc::new(tokio::sync::Mutex::new(node)),
            defaults,
            unrouted: watch::Sender::default(),
            enis: watch::Sender::default(),
            shaping: shaping::Observed::default(),
            missing: Mutex::default(),
        }
    }

    /// Runs `work` on a blocking thread while holding the node's lock, and then publishes a new
    /// summary.
    pub async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Node) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let mut node = Arc::clone(&self.node).lock_owned().await;
        let summary = self.summary.clone();
        let done = spawn_blocking(move || {
            let done = work(&mut node);
            summary.send_replace(Summary::from_node(&node));
            done
        })
        .await;
        done.unwrap_or_else(|panic| {
            Err(Error::System {
                step: "change the pod's interfaces".into(),
                source: panic.into(),
            })
        })
    }

    /// Runs `work` while holding the node's lock, and then publishes a new summary. This is the
    /// blocking form of [`Self::with`].
    pub fn change<T>(&self, work: impl FnOnce(&mut Node) -> T) -> T {
        let mut node = self.node.blocking_lock();
        let done = work(&mut node);
        self.summary.send_replace(Summary::from_node(&node));
        done
    }

    /// Runs `read` while holding the node's lock. Blocks the thread.
    pub fn read<T>(&self, read: impl FnOnce(&Node) -> T) -> T {
        read(&self.node.blocking_lock())
    }

    pub fn summary(&self) -> Summary {
        self.summary.borrow().clone()
    }

    /// Returns a receiver that is notified after each ADD, DEL or periodic repair has been applied
    /// to the kernel.
    pub fn changed(&self) -> watch::Receiver<Summary> {
        self.summary.subscribe()
    }

    pub async fn wait_for_routed_pod(&self) {
        let mut summary = self.summary.subscribe();
        drop(summary.wait_for(|links| links.mtu.is_some()).await);
    }

    pub fn request_repair(&self) {
        self.upkeep_requests.send_replace(());
    }

    /// Returns the settings with which Berth created the attachment's interface, or `None` if Berth
    /// did not create one.
    pub async fn find(&self, key: &Key) -> Option<Request> {
        let node = self.node.lock().await;
        let owner = key.owner();
        node.requests()
            .find(|request| request.owner == owner)
            .cloned()
    }

    /// Removes the interfaces that a DEL refers to, unless their ADD started after `invoked_at_ms`.
    pub async fn detach(&self, key: &Key, invoked_at_ms: u64) -> Result<(), Error> {
        if !self.node.lock().await.is_used() {
            return Ok(());
        }
        let key = key.clone();
        self.with(move |node| detach(node, &key, invoked_at_ms))
            .await
    }

    /// Removes the interfaces that a DEL refers to. This is the blocking form of `detach`.
    pub fn detach_blocking(&self, key: &Key, invoked_at_ms: u64) -> Result<(), Error> {
        detach(&mut self.node.blocking_lock(), key, invoked_at_ms)
    }

    /// Returns the addresses that each pod interface was configured with. Blocks the thread.
    pub fn addresses(&self) -> BTreeMap<Owner, Vec<IpAddr>> {
        self.node
            .blocking_lock()
            .requests()
            .map(|request| (request.owner.clone(), request.ips().collect()))
            .collect()
    }

    pub fn set_enis(&self, enis: Option<NodeEnis>) {
        let macs = enis.map(|enis| enis.macs.iter().filter_map(|mac| Mac::parse(mac)).collect());
        if *self.enis.borrow() != macs {
            self.enis.send_replace(macs);
        }
    }

    /// Records that the ENI that this pod needs has no interface in the kernel, so that the next
    /// renewal reports it.
    pub fn record_missing_eni(&self, request: &Request, mac: Mac) {
        let missing = Missing {
            mac,
            pod: request.pod.clone(),
            needed_at_ms: boot_time_ms(),
        };
        if self
            .missing
            .lock()
            .insert(request.eni.clone(), missing)
            .is_none()
        {
            warn!(eni = request.eni, %mac, pod = request.pod, "an ENI that a pod needs has no interface on this node; run `berthctl check \
                --cloud` to see whether it was detached or deleted");
        }
    }

    /// Returns the ENIs that pods need but the kernel does not show, to be sent with the next
    /// session renewal.
    pub fn missing_enis(&self) -> Vec<MissingEni> {
        let to_message = |(eni, missing): (&String, &Missing)| MissingEni {
            eni: eni.clone(),
            pod: missing.pod.clone(),
        };
        self.missing
            .lock()
            .iter()
            .take(MISSING_MAX)
            .map(to_message)
            .collect()
    }

    pub fn update_missing_enis(&self, node: &mut Node) -> Result<(), Error> {
        let user_by_eni: BTreeMap<&str, &Request> = node
            .requests()
            .map(|request| (request.eni.as_str(), request))
            .collect();
        let users: Vec<Request> = user_by_eni.into_values().cloned().collect();
        for user in users {
            if let Some(mac) = user.mode.eni()
                && !node.has_eni(mac)?
            {
                self.record_missing_eni(&user, mac);
            }
        }
        let known = self.missing.lock().clone();
        for (eni, missing) in known {
            if boot_time_ms() > missing.needed_at_ms + MISSING_FOR_MS
                || node.has_eni(missing.mac)?
            {
                self.missing.lock().remove(&eni);
            }
        }
        Ok(())
    }
}
