//! Finds pods by the addresses in their status, which is the only record of another network plugin's addresses.

use super::list::List;
use super::{Facts, PodFact};
use berth_domain::Ledger;
use berth_domain::id::{ClusterName, Namespace, PodName};
use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

/// The limit keeps a cluster's ended holdings at about 10 MB.
const ENDED_MAX: usize = 10_000;

type PodKey = (Namespace, PodName);

/// One address in one pod's status.
#[derive(Clone, Debug)]
pub struct PodIp {
    pub address: IpAddr,
    pub pod: PodKey,
    pub fact: Arc<PodFact>,
    /// The time at which the pod lost the address; 0 = it still has it.
    pub until_wall_ms: u64,
}

#[derive(Default)]
pub(super) struct PodIps {
    /// The pods that show each address. A status can outlast its sandbox, so only the last one is the owner.
    shown: HashMap<IpAddr, Vec<PodIp>>,
    /// Former owners, the oldest first. They are kept only beside another network, for the names in flows.
    ended: VecDeque<PodIp>,
}

/// Whether the address is none of Berth's. After a restore, a stray's subnet may be missing.
pub fn is_outside(ledger: &Ledger, address: IpAddr) -> bool {
    ledger.vswitch_containing(address).is_none() && ledger.stray_holder(address).is_none()
}

impl PodFact {
    /// Whether the pod runs, and has all addresses of its status from another network plugin.
    pub fn is_on_other_network(&self, ledger: &Ledger) -> bool {
        let own = self.pod_ips();
        !own.is_empty() && own.iter().all(|address| is_outside(ledger, *address))
    }

    /// The status' addresses, unless they are the node's or the pod has ended.
    fn pod_ips(&self) -> &[IpAddr] {
        if self.no_address {
            &[]
        } else {
            &self.addresses
        }
    }
}

impl PodIps {
    fn owner(&self, address: IpAddr) -> Option<&PodIp> {
        self.shown.get(&address)?.last()
    }

    /// The fact without the addresses that other pods have taken over.
    pub(super) fn owned(&self, key: &PodKey, mut fact: Arc<PodFact>) -> Arc<PodFact> {
        let owns = |address: &IpAddr| self.owner(*address).is_some_and(|one| one.pod == *key);
        if !fact.pod_ips().iter().all(owns) {
            let own = fact.addresses.iter().copied().filter(owns).collect();
            Arc::make_mut(&mut fact).addresses = own;
        }
        fact
    }

    /// Takes the place of an older list's index.
    pub(super) fn follow(&mut self, before: Self) {
        self.ended = before.ended;
    }

    /// Changes the pods that show an address. Returns its owner if that is no longer among them.
    fn edit(&mut self, address: IpAddr, change: impl FnOnce(&mut Vec<PodIp>)) -> Option<PodIp> {
        let mut pods = self.shown.remove(&address).unwrap_or_default();
        let former = pods.last().cloned();
        change(&mut pods);
        // A terminating pod gets no new sandbox, so it never regains an address.
        let owner = pods.pop();
        pods.retain(|one| !one.fact.is_terminating);
        pods.extend(owner);
        let ended = former.filter(|former| !pods.iter().any(|one| one.pod == former.pod));
        if !pods.is_empty() {
            pods.shrink_to_fit();
            self.shown.insert(address, pods);
        }
        ended
    }
}

impl List {
    /// Updates the index, before the pod's fact is replaced. None = the pod is gone.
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
                        let own = pods.iter_mut().filter(|one| one.pod == *key);
                        own.for_each(|one| one.fact = Arc::clone(fact));
                    }
                    None => pods.retain(|one| one.pod != *key),
                }));
            }
        }
        if let Some(fact) = fact {
            // The latest report wins. But a full list has no order, and a terminating pod's report may be late.
            let is_unordered = !self.is_synced || fact.is_terminating;
            for address in fact.pod_ips().iter().filter(|one| !kept.contains(one)) {
                ended.extend(self.pod_ips.edit(*address, |pods| {
                    pods.push(PodIp {
                        address: *address,
                        pod: key.clone(),
                        fact: Arc::clone(fact),
                        until_wall_ms: 0,
                    });
                    if is_unordered {
                        pods.sort_by_key(|one| {
                            (!one.fact.is_terminating, one.fact.created_wall_ms)
                        });
                    }
                }));
            }
        }
        if self
            .network
            .as_ref()
            .is_some_and(|one| one.beside.is_some())
        {
            let until_wall_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
            let all = &mut self.pod_ips.ended;
            all.extend(ended.into_iter().map(|one| PodIp {
                until_wall_ms,
                ..one
            }));
            all.drain(..all.len().saturating_sub(ENDED_MAX));
        }
    }

    /// The pods that show one of this pod's addresses, and so may own it after this pod's next change.
    pub(super) fn rivals(&self, key: &PodKey) -> impl Iterator<Item = PodKey> {
        let addresses = self
            .pods
            .get(key)
            .into_iter()
            .flat_map(|fact| fact.pod_ips());
        let showing = addresses.filter_map(|address| self.pod_ips.shown.get(address));
        showing.flatten().map(|one| one.pod.clone())
    }
}

impl Facts {
    /// The pod that has this address by its status, however old the facts are.
    pub fn pod_with_ip(&self, cluster: &ClusterName, address: IpAddr) -> Option<PodKey> {
        let state = self.state();
        let list = state.clusters.get(cluster)?.current.as_ref()?;
        Some(list.pod_ips.owner(address)?.pod.clone())
    }

    /// The owners of the wanted addresses, each address' in the order of time.
    pub fn pod_ips(&self, wants: impl Fn(IpAddr) -> bool) -> Vec<(ClusterName, PodIp)> {
        let state = self.state();
        let mut found = Vec::new();
        for (cluster, known) in state.real_clusters() {
            let Some(List { pod_ips, .. }) = &known.current else {
                continue;
            };
            let ended = pod_ips.ended.iter().filter(|one| wants(one.address));
            let shown = pod_ips.shown.iter().filter(|(address, _)| wants(**address));
            let all = ended.chain(shown.filter_map(|(_, pods)| pods.last()));
            found.extend(all.map(|one| (cluster.clone(), one.clone())));
        }
        found
    }
}
