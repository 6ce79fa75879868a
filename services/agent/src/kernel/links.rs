//! The pods' links, where `berth-cni` is the main plugin. One change runs at a time, in the order of the calls, beside the serving thread.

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
use crate::mutex::Mutex;
use crate::pods::record::Key;

/// By then the servers have compared with the cloud, and given the ENI up.
const MISSING_FOR_MS: u64 = 900_000;
/// See sessions.proto.
const MISSING_MAX: usize = 20;

pub struct Links {
    /// Fair, and taken before the work leaves the serving thread: a DEL cannot overtake the ADD that it ends.
    node: Arc<tokio::sync::Mutex<Node>>,
    /// For what a conflist leaves out.
    pub defaults: LinkOptions,
    /// As of the last change, for those who must not wait for the node's lock.
    summary: watch::Sender<Summary>,
    /// Starts the next round of the upkeep early.
    pub upkeep_requests: watch::Sender<()>,
    pub arrivals: migration::Arrivals,
    /// As of the last upkeep: the addresses whose packets miss their pods, with the pods' names.
    pub unrouted: watch::Sender<Vec<(IpAddr, String)>>,
    /// The node's ENIs, as of the last renewal. None = it is in no pool, or the servers have not said it.
    pub enis: watch::Sender<Option<BTreeSet<Mac>>>,
    pub shaping: shaping::Observed,
    /// By the ENI's id.
    missing: Mutex<BTreeMap<String, Missing>>,
}

/// What the other parts of the agent need to know about the links.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    pub statics: BTreeSet<Owner>,
    pub static_addresses: BTreeSet<IpAddr>,
    /// Of the pods whose packets the node forwards.
    pub subnets: BTreeSet<IpNet>,
    /// The subnets of its pods that the node masquerades.
    pub masqueraded: BTreeSet<IpNet>,
    pub own_sources: Arc<OwnSources>,
    pub has_overlay_pods: bool,
    /// The largest of the routed and overlay pods.
    pub mtu: Option<u32>,
    pub has_fast_path: bool,
    /// Pods stay on the ordinary path until the firewall's rules have been read for them.
    pub needs_proof: bool,
    pub fast_path_problem: Option<Problem>,
}

impl Summary {
    fn of(node: &Node) -> Self {
        let statics = node.requests().filter(|one| one.is_static);
        let is_forwarded =
            |one: &&Request| matches!(one.mode, Mode::Routed | Mode::Overlay | Mode::Shared(_));
        let forwarded = node
            .requests()
            .filter(is_forwarded)
            .flat_map(|one| &one.addresses);
        let by_uplink = node
            .attachments()
            .filter(|one| matches!(one.request.mode, Mode::Routed | Mode::Overlay));
        Self {
            static_addresses: statics.clone().flat_map(Request::ips).collect(),
            statics: statics.map(|one| one.owner.clone()).collect(),
            subnets: forwarded.map(|one| one.address.trunc()).collect(),
            masqueraded: node.masqueraded(),
            own_sources: node.own_sources(),
            has_overlay_pods: node.requests().any(|one| one.mode == Mode::Overlay),
            mtu: by_uplink.map(|one| one.mtu).max(),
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

/// What was attached after the DEL was invoked stays.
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
            summary: watch::Sender::new(Summary::of(&node)),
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

    pub async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Node) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let mut node = Arc::clone(&self.node).lock_owned().await;
        let summary = self.summary.clone();
        let done = spawn_blocking(move || {
            let done = work(&mut node);
            summary.send_replace(Summary::of(&node));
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

    /// Changes the node as [`Self::with`] does, from a thread that may block.
    pub fn change<T>(&self, work: impl FnOnce(&mut Node) -> T) -> T {
        let mut node = self.node.blocking_lock();
        let done = work(&mut node);
        self.summary.send_replace(Summary::of(&node));
        done
    }

    /// Reads the node, on a thread that may block.
    pub fn read<T>(&self, read: impl FnOnce(&Node) -> T) -> T {
        read(&self.node.blocking_lock())
    }

    pub fn summary(&self) -> Summary {
        self.summary.borrow().clone()
    }

    /// Signals each ADD, DEL and upkeep, after it has reached the kernel.
    pub fn changed(&self) -> watch::Receiver<Summary> {
        self.summary.subscribe()
    }

    pub async fn wait_for_routed_pod(&self) {
        let mut summary = self.summary.subscribe();
        drop(summary.wait_for(|links| links.mtu.is_some()).await);
    }

    pub fn keep_up_now(&self) {
        self.upkeep_requests.send_replace(());
    }

    /// None = another plugin has made the link.
    pub async fn find(&self, key: &Key) -> Option<Request> {
        let (node, owner) = (self.node.lock().await, key.owner());
        node.requests().find(|one| one.owner == owner).cloned()
    }

    /// DEL
    pub async fn detach(&self, key: &Key, invoked_at_ms: u64) -> Result<(), Error> {
        if !self.node.lock().await.is_used() {
            return Ok(());
        }
        let key = key.clone();
        self.with(move |node| detach(node, &key, invoked_at_ms))
            .await
    }

    /// The same on a thread that may block.
    pub fn detach_here(&self, key: &Key, invoked_at_ms: u64) -> Result<(), Error> {
        detach(&mut self.node.blocking_lock(), key, invoked_at_ms)
    }

    /// The addresses that each link was given, on a thread that may block.
    pub fn addresses(&self) -> BTreeMap<Owner, Vec<IpAddr>> {
        self.node
            .blocking_lock()
            .requests()
            .map(|one| (one.owner.clone(), one.ips().collect()))
            .collect()
    }

    pub fn set_enis(&self, enis: Option<NodeEnis>) {
        let macs = enis.map(|enis| enis.macs.iter().filter_map(|mac| Mac::parse(mac)).collect());
        if *self.enis.borrow() != macs {
            self.enis.send_replace(macs);
        }
    }

    /// The kernel does not show the ENI that this pod needs.
    pub fn miss(&self, request: &Request, mac: Mac) {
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

    /// For the next renewal.
    pub fn missing_enis(&self) -> Vec<MissingEni> {
        let told = |(eni, missing): (&String, &Missing)| MissingEni {
            eni: eni.clone(),
            pod: missing.pod.clone(),
        };
        self.missing
            .lock()
            .iter()
            .take(MISSING_MAX)
            .map(told)
            .collect()
    }

    pub fn look_for_enis(&self, node: &mut Node) -> Result<(), Error> {
        let users: BTreeMap<&str, &Request> =
            node.requests().map(|one| (one.eni.as_str(), one)).collect();
        let users: Vec<Request> = users.into_values().cloned().collect();
        for user in users {
            if let Some(mac) = user.mode.eni()
                && !node.has_eni(mac)?
            {
                self.miss(&user, mac);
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
