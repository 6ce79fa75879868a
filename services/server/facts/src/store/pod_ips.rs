//! Indexes pods by the IP addresses in their status. For addresses that another network plugin
//! assigned, the status is the only record that Berth has.

use super::list::List;
use super::{Facts, PodFact};
use berth_domain::Ledger;
use berth_domain::id::{ClusterName, Namespace, PodName};
use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

/// The most former owners of addresses that are remembered per cluster. That many take about 10 MB
/// of memory.
const ENDED_MAX: usize = 10_000;

type PodKey = (Namespace, PodName);

/// An IP address in a pod's status, together with that pod.
#[derive(Clone, Debug)]
pub struct PodIp {
    pub address: IpAddr,
    pub pod: PodKey,
    pub fact: Arc<PodFact>,
    /// The time at which the pod lost the address, or 0 if it still has the address.
    pub until_wall_ms: u64,
}

/// A pod whose status shows an address. This is a [`PodIp`] without the fields that the index does
/// not need to store.
#[derive(Clone)]
struct ShowingPod {
    pod: PodKey,
    fact: Arc<PodFact>,
}

#[derive(Default)]
pub(super) struct PodIps {
    /// Maps each address to the pods whose status shows it. There can be several, because a pod's
    /// status may still show an address after its sandbox has ended. The last pod in each list is
    /// treated as the owner.
    shown: HashMap<IpAddr, Box<[ShowingPod]>>,
    /// The former owners of addresses, oldest first. They are used to show pod names for recorded
    /// network flows. They are only kept if Berth runs alongside another pod network.
    ended: VecDeque<PodIp>,
}

/// Returns true if Berth does not manage `address`.
///
/// An address in a vSwitch is managed by Berth. So is the address of a stray, which is a pod that
/// was found during a disaster recovery and has no allocation. Strays must be checked separately,
/// because their vSwitch may be missing after a restore.
pub fn is_outside(ledger: &Ledger, address: IpAddr) -> bool {
    ledger.vswitch_containing(address).is_none() && ledger.stray_holder(address).is_none()
}

impl PodFact {
    /// Returns true if the pod has addresses in its status, and all of them come from another
    /// network plugin.
    pub fn is_on_other_network(&self, ledger: &Ledger) -> bool {
        let own = self.pod_ips();
        !own.is_empty() && own.iter().all(|address| is_outside(ledger, *address))
    }

    /// Returns the addresses in the pod's status. Returns none if the pod uses the host network or
    /// has finished.
    fn pod_ips(&self) -> &[IpAddr] {
        if self.no_address {
            &[]
        } else {
            &self.addresses
        }
    }
}

impl ShowingPod {
    fn to_pod_ip(&self, address: IpAddr) -> PodIp {
        PodIp {
            address,
            pod: self.pod.clone(),
            fact: Arc::clone(&self.fact),
            until_wall_ms: 0,
        }
    }
}

impl PodIps {
    fn owner(&self, address: IpAddr) -> Option<&ShowingPod> {
        self.shown.get(&address)?.last()
    }

    /// Returns the pod's state `fact`, leaving out any addresses that other pods have since taken
    /// over.
    pub(super) fn with_owned_addresses_only(
        &self,
        key: &PodKey,
        mut fact: Arc<PodFact>,
    ) -> Arc<PodFact> {
        let owns = |address: &IpAddr| self.owner(*address).is_some_and(|owner| owner.pod == *key);
        if !fact.pod_ips().iter().all(owns) {
            let own = fact.addresses.iter().copied().filter(owns).collect();
            Arc::make_mut(&mut fact).addresses = own;
        }
        fact
    }

    /// Carries over the previous owners of addresses from the index that this one replaces.
    pub(super) fn inherit_from(&mut self, before: Self) {
        self.ended = before.ended;
    }

    /// Applies `change` to the list of pods whose status shows `address`. Returns the previous
    /// owner if it is no longer in the list.
    fn edit(
        &mut self,
        address: IpAddr,
        change: impl FnOnce(&mut Vec<ShowingPod>),
    ) -> Option<PodIp> {
        let mut pods = Vec::from(self.shown.remove(&address).unwrap_or_default());
        let former = pods.last().cloned();
        change(&mut pods);
        // Drop terminating pods other than the current owner. They get no new sandbox, so they can
        // never own the address again.
        let owner = pods.pop();
        pods.retain(|entry| !entry.fact.is_terminating);
        pods.extend(owner);
        let ended = former.filter(|former| !pods.iter().any(|entry| entry.pod == former.pod));
        if !pods.is_empty() {
            self.shown.insert(address, pods.into());
        }
        ended.map(|former| former.to_pod_ip(address))
    }
}

impl List {
    /// Updates the address index for a pod whose new state is `fact`, or `None` if the pod is gone.
    /// Must be called before the pod's stored state is replaced.
    pub(super) fn index_pod_ips(&mut self, key: &PodKey, fact: Option<&Arc<PodFact>>) {
        let mut kept = Vec::new();
        let mut ended = Vec::new();
        if let Some(before) = self.pods.get(key) {
            let same = fact.filter(|fact| fact.uid == before.uid);
            for address in before.pod_ips() {
                let staying = same.filter(|fact| fact.pod_ips().contains(address));
                kept.extend(staying.map(|_| *address));
                ended.extend(self.pod_ips.edit(*address, |pods| match staying {
                    Some(fact) => {
                        let own = pods.iter_mut().filter(|entry| entry.pod == *key);
                        own.for_each(|entry| entry.fact = Arc::clone(fact));
                    }
                    None => pods.retain(|entry| entry.pod != *key),
                }));
            }
        }
        if let Some(fact) = fact {
            // Normally the pod that was reported last owns the address. That is not reliable in two
            // cases: a full list arrives in no particular order, and a terminating pod's report may
            // be late. In those cases, sort so that the newest running pod owns the address.
            let is_unordered = !self.is_synced || fact.is_terminating;
            for address in fact
                .pod_ips()
                .iter()
                .filter(|address| !kept.contains(address))
            {
                ended.extend(self.pod_ips.edit(*address, |pods| {
                    pods.push(ShowingPod {
                        pod: key.clone(),
                        fact: Arc::clone(fact),
                    });
                    if is_unordered {
                        pods.sort_by_key(|entry| {
                            (!entry.fact.is_terminating, entry.fact.created_wall_ms)
                        });
                    }
                }));
            }
        }
        if self
            .network
            .as_ref()
            .is_some_and(|network| network.beside.is_some())
        {
            let until_wall_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
            let all = &mut self.pod_ips.ended;
            all.extend(ended.into_iter().map(|entry| PodIp {
                until_wall_ms,
                ..entry
            }));
            all.drain(..all.len().saturating_sub(ENDED_MAX));
        }
    }

    /// Returns the pods whose status shows any of this pod's addresses. One of them may become the
    /// address's owner when this pod changes.
    pub(super) fn pods_sharing_addresses(&self, key: &PodKey) -> impl Iterator<Item = PodKey> {
        let addresses = self
            .pods
            .get(key)
            .into_iter()
            .flat_map(|fact| fact.pod_ips());
        let showing = addresses.filter_map(|address| self.pod_ips.shown.get(address));
        showing.flatten().map(|entry| entry.pod.clone())
    }
}

impl Facts {
    /// Returns the pod that owns `address` according to the pods' statuses. Stale data is used too.
    pub fn pod_with_ip(&self, cluster: &ClusterName, address: IpAddr) -> Option<PodKey> {
        let state = self.state();
        let list = state.clusters.get(cluster)?.current.as_ref()?;
        Some(list.pod_ips.owner(address)?.pod.clone())
    }

    /// Returns the past and present owners of each address for which `is_wanted` returns true. The
    /// owners of one address are in chronological order.
    pub fn pod_ips(&self, is_wanted: impl Fn(IpAddr) -> bool) -> Vec<(ClusterName, PodIp)> {
        let state = self.state();
        let mut found = Vec::new();
        for (cluster, known) in state.real_clusters() {
            let Some(List { pod_ips, .. }) = &known.current else {
                continue;
            };
            let ended = pod_ips
                .ended
                .iter()
                .filter(|entry| is_wanted(entry.address));
            let shown = pod_ips
                .shown
                .iter()
                .filter(|(address, _)| is_wanted(**address));
            let owners = shown.filter_map(|(address, pods)| Some(pods.last()?.to_pod_ip(*address)));
            let all = ended.cloned().chain(owners);
            found.extend(all.map(|entry| (cluster.clone(), entry)));
        }
        found
    }
}
