//! Tracks the "plain" pods, whose network configuration is still exactly as Berth created it.
//!
//! On a node with kube-proxy, Services are translated at the socket only for these pods. If a pod
//! adds its own rules or routes, they expect to see the Service's address, not a backend's.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use rustix::process::{Resource, getrlimit, setrlimit};
use tracing::info;

use super::layout::{Cookie, PLAIN_PODS, PodAddresses};
use crate::host::monitor::NamespaceWatch;
use crate::kernel::nftables::Nftables;
use crate::kernel::{Kernel, bpf};
use crate::model::error::{During, Error};
use crate::{Attachment, Host};

/// How often pods are polled for two changes that cause no notification:
/// - A process outside the monitored cgroup has used iptables-legacy in the pod.
/// - The pod's network namespace has been deleted.
const SWEEP_EVERY: Duration = Duration::from_secs(3);

/// Maintains the eBPF map of pods that have not changed their own network configuration. It has its
/// own lock, so that a large Service update does not delay it.
#[derive(Debug)]
pub struct PlainPods {
    host: &'static Host,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    map: bpf::Map<Cookie, PodAddresses>,
    /// The pods that have been examined, keyed by the cookie (kernel ID) of their network
    /// namespace.
    ///
    /// The value is `None` if the pod has changed its network configuration. It then stays `None`
    /// for good. Otherwise a service mesh could be bypassed at a moment when it is rewriting its
    /// rules.
    pods: BTreeMap<Cookie, Option<(Attachment, NamespaceWatch)>>,
    swept_at: Instant,
}

impl PlainPods {
    pub fn open(host: &'static Host, folder: &Path) -> Result<Self, Error> {
        // Raise the limit on open files. Watching a pod needs two file descriptors, and the soft
        // limit may be only 1,024.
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

    /// Sets the pods to watch. New pods are examined, and pods that are not in `pods` are
    /// forgotten. An error for one pod does not affect the others.
    pub fn set(&self, pods: BTreeMap<Cookie, &Attachment>) -> Result<(), Error> {
        let state = &mut *self.state();
        let mut outcome = Ok(());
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
        let (subscription, addition) = namespace.run_with_kernel(|kernel| {
            // Subscribe before examining the pod, so that no change between the two steps is
            // missed.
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

    /// Removes pods from the eBPF map if they have changed their network configuration. `notified`
    /// holds the cookies of the namespaces for which the kernel has reported a change.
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
            let is_still_plain = match watched {
                Some((pod, subscription)) if notified.contains(cookie) => {
                    subscription.clear() && is_plain(pod, |kernel| find_addition(kernel, pod))
                }
                Some((pod, _)) if sweeps => is_plain(pod, |_| Ok(find_legacy_table())),
                _ => true,
            };
            if !is_still_plain {
                map.remove(cookie)?;
                *watched = None;
            }
        }
        Ok(())
    }

    /// Runs `open`, which opens a raw socket in a pod, without losing the pod's entry in the eBPF
    /// map of unmodified pods.
    ///
    /// The eBPF programs delete that entry whenever a raw socket is opened, because it may mean
    /// that iptables-legacy is adding rules. So this function restores the entry afterwards.
    pub fn preserve_entry<T>(&self, cookie: Cookie, open: impl FnOnce() -> T) -> T {
        let map = &mut self.state().map;
        let before = map.get(&cookie);
        let opened = open();
        // Ignore errors. If the entry is not restored, kube-proxy simply handles this pod's
        // Services.
        drop(before.map(|addresses| map.insert(&cookie, &addresses)));
        opened
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// A description, for the log, of what a pod has added to its network configuration. `None` means
/// that it has added nothing.
type Addition = Option<&'static str>;

/// Runs `find` in the pod's network namespace, and returns true if it finds no added configuration.
/// Returns false if the check fails.
fn is_plain(
    pod: &Attachment,
    find: impl FnOnce(&mut Kernel) -> Result<Addition, Error> + Send,
) -> bool {
    let found = pod
        .namespace()
        .and_then(|namespace| namespace.run_with_kernel(find).ok());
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

/// Checks whether a pod has added its own netfilter rules, routes or addresses. The calling thread
/// must be in the pod's network namespace.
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

/// Checks whether iptables-legacy has been used in the calling thread's namespace. The kernel
/// creates a legacy table only when it is first used.
fn find_legacy_table() -> Addition {
    let has_table = |family| {
        fs::read(format!("/proc/thread-self/net/{family}_tables_names"))
            .is_ok_and(|names| !names.is_empty())
    };
    (has_table("ip") || has_table("ip6")).then_some("iptables-legacy rules")
}
