//! The pods' links, where `berth-cni` is the main plugin. One change runs at a time, in the order of the calls, beside the serving thread.

pub mod options;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use berth_datapath::{Error, Held, Mac, Node, Owner, Request};
use berth_proto::v1::{LinkOptions, MissingEni};
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::warn;

use crate::agent::Agent;
use crate::clock::boot_time_ms;
use crate::pods::record::Key;
use crate::session::state::Right;

const UPKEEP_EVERY: Duration = Duration::from_secs(5);
/// By then the servers have compared with the cloud, and given the ENI up.
const MISSING_FOR_MS: u64 = 900_000;
/// See sessions.proto.
const MISSING_MAX: usize = 20;

/// See the module.
pub struct Links {
    /// Fair, and taken before the work leaves the serving thread: a DEL cannot overtake the ADD that it ends.
    node: Arc<tokio::sync::Mutex<Node>>,
    /// For what a conflist leaves out.
    pub defaults: LinkOptions,
    /// Links with static addresses, as of the last change. A renewal must not wait for the node's lock.
    statics: Arc<Mutex<BTreeSet<Owner>>>,
    /// By the ENI's id.
    missing: Mutex<BTreeMap<String, Missing>>,
}

#[derive(Clone)]
struct Missing {
    mac: Mac,
    pod: String,
    needed_at_ms: u64,
}

pub fn owner(key: &Key) -> Owner {
    Owner {
        container_id: key.container_id.clone(),
        interface: key.interface.clone(),
    }
}

/// What was attached after the DEL was invoked stays.
fn detach(node: &mut Node, key: &Key, invoked_at_ms: u64) -> Result<(), Error> {
    node.detach_unrecorded(&owner(key))?;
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
            node: Arc::new(tokio::sync::Mutex::new(node)),
            defaults,
            statics: Arc::default(),
            missing: Mutex::default(),
        }
    }

    pub async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Node) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let mut node = Arc::clone(&self.node).lock_owned().await;
        let statics = Arc::clone(&self.statics);
        let done = spawn_blocking(move || {
            let done = work(&mut node);
            let now = node
                .requests()
                .filter(|one| one.is_static)
                .map(|one| one.owner.clone())
                .collect();
            *statics.lock().unwrap_or_else(PoisonError::into_inner) = now;
            done
        })
        .await;
        done.unwrap_or_else(|panic| {
            Err(Error::System {
                step: "change the pod's links".into(),
                source: panic.into(),
            })
        })
    }

    pub fn statics(&self) -> BTreeSet<Owner> {
        self.statics
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// None = another plugin has made the link.
    pub async fn find(&self, key: &Key) -> Option<Request> {
        let (node, owner) = (self.node.lock().await, owner(key));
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
    pub fn addresses(&self) -> BTreeMap<Owner, Vec<std::net::IpAddr>> {
        self.node
            .blocking_lock()
            .requests()
            .map(|one| (one.owner.clone(), one.ips().collect()))
            .collect()
    }

    /// The kernel does not show the ENI that this pod needs.
    pub fn miss(&self, request: &Request, mac: Mac) {
        let missing = Missing {
            mac,
            pod: request.pod.clone(),
            needed_at_ms: boot_time_ms(),
        };
        if self
            .missing()
            .insert(request.eni.clone(), missing)
            .is_none()
        {
            warn!(eni = request.eni, %mac, pod = request.pod, "this node's kernel does not show the ENI; see `berthctl check --cloud`");
        }
    }

    /// For the next renewal.
    pub fn missing_enis(&self) -> Vec<MissingEni> {
        let told = |(eni, missing): (&String, &Missing)| MissingEni {
            eni: eni.clone(),
            pod: missing.pod.clone(),
        };
        self.missing().iter().take(MISSING_MAX).map(told).collect()
    }

    fn look_for_enis(&self, node: &mut Node) -> Result<(), Error> {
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
        let known = self.missing().clone();
        for (eni, missing) in known {
            if boot_time_ms() > missing.needed_at_ms + MISSING_FOR_MS
                || node.has_eni(missing.mac)?
            {
                self.missing().remove(&eni);
            }
        }
        Ok(())
    }

    fn missing(&self) -> MutexGuard<'_, BTreeMap<String, Missing>> {
        // Entries are replaced whole.
        self.missing.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Restores what was flushed and removes orphans, for ever.
pub async fn run(agent: Arc<Agent>) {
    loop {
        let shared = Arc::clone(&agent);
        let round = agent.kernel.links.with(move |node| {
            if node.is_used() {
                node.keep_up(held(&shared).as_ref())?;
            }
            shared.kernel.links.look_for_enis(node)
        });
        if let Err(reason) = round.await {
            warn!(%reason, "the pods' links were not looked after; the agent tries again");
        }
        sleep(UPKEEP_EVERY).await;
    }
}

fn held(agent: &Agent) -> Option<Held> {
    let has_session = agent.session.right() != Right::None;
    let attachments = agent.pods.attachments();
    let all = attachments
        .iter()
        .map(|(key, one)| (owner(key), has_session || !one.is_fenced()));
    attachments.is_synced().then(|| all.collect())
}
