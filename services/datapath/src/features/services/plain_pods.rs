//! The pods whose network is still as Berth made it. Beside kube-proxy only they are translated, because a pod's own rules and routes
//! expect the Service's address.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustix::process::{Resource, getrlimit, setrlimit};
use tracing::info;

use super::layout::{Cookie, PLAIN_PODS, PodAddresses};
use crate::host::monitor::NamespaceWatch;
use crate::kernel::nftables::Nftables;
use crate::kernel::{Kernel, bpf};
use crate::model::error::{During, Error};
use crate::{Attachment, Host};

/// For what sends no notification: iptables-legacy outside the cgroup, and the end of a namespace.
const SWEEP_EVERY: Duration = Duration::from_secs(3);

/// It has a lock of its own, so that a large update of Services does not delay it.
#[derive(Debug)]
pub struct PlainPods {
    host: &'static Host,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    map: bpf::Map<Cookie, PodAddresses>,
    /// None = it was changed. It does not return, so a mesh that rewrites its rules is not bypassed meanwhile.
    pods: BTreeMap<Cookie, Option<(Attachment, NamespaceWatch)>>,
    swept_at: Instant,
}

impl PlainPods {
    pub fn open(host: &'static Host, folder: &Path) -> Result<Self, Error> {
        // Each pod takes two descriptors, and the soft limit may be 1,024.
        let mut limit = getrlimit(Resource::Nofile);
        limit.current = limit.maximum;
        setrlimit(Resource::Nofile, limit).ok();
        Ok(Self {
            host,
            state: Mutex::new(State {
                map: PLAIN_PODS.open(folder)?,
                pods: BTreeMap::new(),
                swept_at: Instant::now(),
            }),
        })
    }

    /// Examines the new ones among these pods, and forgets all others. One pod's failure does not concern the others.
    pub fn set(&self, pods: BTreeMap<Cookie, &Attachment>) -> Result<(), Error> {
        let (state, mut outcome) = (&mut *self.state(), Ok(()));
        state.pods.retain(|cookie, _| pods.contains_key(cookie));
        for (cookie, pod) in pods {
            if !state.pods.contains_key(&cookie) {
                outcome = outcome.and(self.add(state, cookie, pod));
            }
        }
        let is_stale = |cookie: &Cookie| !matches!(state.pods.get(cookie), Some(Some(_)));
        let stale = Vec::from_iter(state.map.keys().filter(is_stale));
        outcome.and(stale.iter().try_for_each(|cookie| state.map.remove(cookie)))
    }

    fn add(&self, state: &mut State, cookie: Cookie, pod: &Attachment) -> Result<(), Error> {
        let Some(namespace) = pod.namespace() else {
            return Ok(());
        };
        let (subscription, addition) = namespace.inside(|kernel| {
            // First, so that no change falls between the two.
            let subscription = self
                .host
                .monitor
                .watch_namespace(cookie)
                .during("watch the pod's network")?;
            Ok((subscription, find_addition(kernel, pod)?))
        })?;
        match addition {
            Some(addition) => log(pod, addition),
            None => state
                .map
                .insert(&cookie, &PodAddresses::new(pod.request.ips()))?,
        }
        state.pods.insert(
            cookie,
            addition.is_none().then(|| (pod.clone(), subscription)),
        );
        Ok(())
    }

    /// Removes the pods that have changed. The monitor has heard of those in `notified`.
    pub fn check(&self, notified: &BTreeSet<Cookie>) -> Result<(), Error> {
        let State {
            map,
            pods,
            swept_at,
        } = &mut *self.state();
        let sweeps = swept_at.elapsed() >= SWEEP_EVERY;
        if sweeps {
            *swept_at = Instant::now();
        }
        for (cookie, watched) in pods {
            let stays = match watched {
                Some((pod, subscription)) if notified.contains(cookie) => {
                    subscription.clear() && is_plain(pod, |kernel| find_addition(kernel, pod))
                }
                Some((pod, _)) if sweeps => is_plain(pod, |_| Ok(find_legacy_table())),
                _ => true,
            };
            if !stays {
                map.remove(cookie)?;
                *watched = None;
            }
        }
        Ok(())
    }

    /// For the agent's own raw socket in a pod, which the programs take for iptables-legacy.
    pub fn keeping<T>(&self, cookie: Cookie, open: impl FnOnce() -> T) -> T {
        let map = &mut self.state().map;
        let before = map.get(&cookie);
        let opened = open();
        // A failure only leaves the pod to kube-proxy.
        drop(before.map(|addresses| map.insert(&cookie, &addresses)));
        opened
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// In words, for the log.
type Addition = Option<&'static str>;

/// In doubt it is not.
fn is_plain(
    pod: &Attachment,
    find: impl FnOnce(&mut Kernel) -> Result<Addition, Error> + Send,
) -> bool {
    let found = pod
        .namespace()
        .and_then(|namespace| namespace.inside(find).ok());
    if let Some(Some(addition)) = found {
        log(pod, addition);
    }
    found == Some(None)
}

fn log(pod: &Attachment, addition: &str) {
    info!(
        pod = pod.request.pod,
        "the pod has its own {addition}, so kube-proxy handles its calls of Services"
    );
}

/// In the pod's namespace.
fn find_addition(kernel: &mut Kernel, pod: &Attachment) -> Result<Addition, Error> {
    let is_assigned = |local: &ipnet::IpNet| pod.request.ips().any(|own| own == local.addr());
    let tables = Nftables::open()?
        .foreign_tables()
        .during("list the pod's nftables")?;
    Ok(if !tables.is_empty() {
        Some("nftables or iptables rules")
    } else if kernel.has_foreign_routing()? {
        Some("routes or routing rules")
    } else if !kernel.local_networks(None)?.iter().all(is_assigned) {
        Some("addresses")
    } else {
        find_legacy_table()
    })
}

/// The kernel makes a table when it is first used.
fn find_legacy_table() -> Addition {
    let has_table = |family| {
        fs::read(format!("/proc/thread-self/net/{family}_tables_names"))
            .is_ok_and(|names| !names.is_empty())
    };
    (has_table("ip") || has_table("ip6")).then_some("iptables-legacy rules")
}
