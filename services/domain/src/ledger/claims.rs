//! Stores the claims, with indexes by ID, name, address, namespace and expiry time.

use super::index::{Index, hash};
use super::slab::Slab;
use super::sorted::Sorted;
use crate::address::number;
use crate::id::{ClaimId, ClaimIdentity, ClaimName, ClusterName, Namespace};
use crate::row::{Claim, ClaimState};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

#[derive(Clone, Debug, Default)]
pub(crate) struct Claims {
    rows: Slab<Arc<Claim>>,
    by_id: Sorted<ClaimId, u32>,
    by_name: Index,
    /// Maps each static address, as a number, to its claim.
    by_address: Sorted<u128, ClaimId>,
    /// The claims whose TTL is running, as (expiry time, claim).
    due: Sorted<(u64, ClaimId), ()>,
    /// The claims by namespace, as (hash of cluster and namespace, claim). It uses a hash because
    /// the names are too long to store in a second index.
    by_namespace: Sorted<(u64, ClaimId), ()>,
    /// The number of claims in each namespace that has any.
    namespaces: Arc<BTreeMap<(ClusterName, Namespace), u32>>,
    /// The claims whose address was taken by something else in the cloud.
    lost: Sorted<ClaimId, ()>,
    /// The egress claims that have a pod selector.
    egress: Sorted<ClaimId, ()>,
}

fn name_hash(name: &ClaimName) -> u64 {
    let cluster = name.cluster.as_bytes();
    let namespace = name.namespace.as_bytes();
    match &name.identity {
        ClaimIdentity::Pod(pod) => hash(&[cluster, namespace, pod.as_bytes()]),
        ClaimIdentity::Interface(of) => {
            let pod = of.pod.as_bytes();
            let interface = of.interface.as_bytes();
            hash(&[cluster, namespace, pod, interface])
        }
        ClaimIdentity::Slot { template, number } => {
            let number = number.to_le_bytes();
            hash(&[cluster, namespace, template.as_bytes(), &number])
        }
        ClaimIdentity::Key(key) => hash(&[cluster, namespace, key.as_bytes(), b"key"]),
        ClaimIdentity::Vm(of) => hash(&[cluster, namespace, of.vm.as_bytes(), b"vm"]),
        ClaimIdentity::IpamClaim(name) => hash(&[cluster, namespace, name.as_bytes(), b"ipam"]),
        ClaimIdentity::Egress(name) => hash(&[cluster, namespace, name.as_bytes(), b"egress"]),
    }
}

fn namespace_hash(cluster: &ClusterName, namespace: &Namespace) -> u64 {
    hash(&[cluster.as_bytes(), namespace.as_bytes()])
}

fn release_at(claim: &Claim) -> Option<u64> {
    match claim.state {
        ClaimState::Held { release_at_ms, .. } => release_at_ms,
        ClaimState::Bound { .. } => None,
    }
}

// === impl Claims ===

impl Claims {
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn get(&self, id: ClaimId) -> Option<&Arc<Claim>> {
        self.rows.get(*self.by_id.get(&id)?)
    }

    pub(crate) fn named(&self, name: &ClaimName) -> Option<&Arc<Claim>> {
        self.by_name
            .slots(name_hash(name))
            .filter_map(|slot| self.rows.get(slot))
            .find(|claim| claim.name == *name)
    }

    pub(crate) fn with_address(&self, address: IpAddr) -> Option<&Arc<Claim>> {
        self.get(*self.by_address.get(&number(address))?)
    }

    /// Iterates over the claims whose ID is at least `id`, in order of ID.
    pub(crate) fn from(&self, id: ClaimId) -> impl Iterator<Item = &Arc<Claim>> {
        self.by_id
            .from(id)
            .filter_map(|(_, slot)| self.rows.get(*slot))
    }

    /// Iterates over the claims whose TTL is running, as (expiry time, claim), earliest first.
    pub(crate) fn due(&self) -> impl Iterator<Item = (u64, ClaimId)> {
        self.due.iter().map(|(due, ())| due)
    }

    /// Returns each namespace that has claims, with the number of its claims.
    pub(crate) fn namespaces(
        &self,
    ) -> impl ExactSizeIterator<Item = (&(ClusterName, Namespace), &u32)> {
        self.namespaces.iter()
    }

    pub(crate) fn count_of(&self, namespace: &(ClusterName, Namespace)) -> u32 {
        self.namespaces.get(namespace).copied().unwrap_or(0)
    }

    /// Returns the claims of one namespace, in order of ID.
    pub(crate) fn of_namespace(
        &self,
        cluster: &ClusterName,
        namespace: &Namespace,
    ) -> impl Iterator<Item = &Arc<Claim>> {
        let hash = namespace_hash(cluster, namespace);
        let near = self.by_namespace.from((hash, ClaimId(0)));
        near.take_while(move |((entry_hash, _), ())| *entry_hash == hash)
            .filter_map(|((_, id), ())| self.get(id))
            .filter(move |claim| {
                claim.name.cluster == *cluster && claim.name.namespace == *namespace
            })
    }

    fn update_namespace_index(&mut self, id: ClaimId, name: &ClaimName, is_added: bool) {
        let near = (namespace_hash(&name.cluster, &name.namespace), id);
        if is_added {
            self.by_namespace.insert(near, ())
        } else {
            self.by_namespace.remove(&near)
        };
        let namespaces = Arc::make_mut(&mut self.namespaces);
        let place = (name.cluster.clone(), name.namespace.clone());
        let count = namespaces.entry(place.clone()).or_default();
        *count = if is_added {
            *count + 1
        } else {
            count.saturating_sub(1)
        };
        if *count == 0 {
            namespaces.remove(&place);
        }
    }

    /// Returns the claims whose address was taken by something else in the cloud.
    pub(crate) fn lost(&self) -> impl Iterator<Item = &Arc<Claim>> {
        self.lost.iter().filter_map(|(id, ())| self.get(id))
    }

    pub(crate) fn egress(&self) -> impl Iterator<Item = &Arc<Claim>> {
        self.egress.iter().filter_map(|(id, ())| self.get(id))
    }

    /// Stores or removes a claim, and updates the indexes.
    pub(crate) fn set(&mut self, id: ClaimId, after: Option<Arc<Claim>>) {
        let slot = self.by_id.get(&id).copied();
        let before = match (slot, after.clone()) {
            (Some(slot), Some(after)) => self.rows.replace(slot, after),
            (Some(slot), None) => {
                self.by_id.remove(&id);
                self.rows.remove(slot)
            }
            (None, Some(after)) => {
                self.by_id.insert(id, self.rows.insert(after));
                None
            }
            (None, None) => None,
        };
        let at = slot.or(self.by_id.get(&id).copied());
        self.reindex(at, before.as_deref(), after.as_deref());
        if after.as_ref().is_some_and(|after| after.egress.is_some()) {
            self.egress.insert(id, ());
        } else {
            self.egress.remove(&id);
        }
        if after.is_some_and(|after| after.lost.is_some()) {
            self.lost.insert(id, ())
        } else {
            self.lost.remove(&id)
        };
    }

    fn reindex(&mut self, slot: Option<u32>, before: Option<&Claim>, after: Option<&Claim>) {
        let Some(slot) = slot else { return };
        if before.map(|claim| &claim.name) != after.map(|claim| &claim.name) {
            if let Some(before) = before {
                self.by_name.remove(name_hash(&before.name), slot);
                self.update_namespace_index(before.id, &before.name, false);
            }
            if let Some(after) = after {
                self.by_name.insert(name_hash(&after.name), slot);
                self.update_namespace_index(after.id, &after.name, true);
            }
        }
        if before.map(|claim| &claim.addresses) != after.map(|claim| &claim.addresses) {
            for address in before.iter().flat_map(|claim| &claim.addresses) {
                self.by_address.remove(&number(*address));
            }
            if let Some(after) = after {
                for address in &after.addresses {
                    self.by_address.insert(number(*address), after.id);
                }
            }
        }
        if let Some(before) = before
            && let Some(at) = release_at(before)
        {
            self.due.remove(&(at, before.id));
        }
        if let Some(after) = after
            && let Some(at) = release_at(after)
        {
            self.due.insert((at, after.id), ());
        }
    }
}
