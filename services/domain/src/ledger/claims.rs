//! Stores the claims, with indexes by ID, name, address, namespace and expiry time.

use super::Ledger;
use super::index::{self, Index, hash_ignoring_case};
use super::prefixes::Prefixes;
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
    by_prefix: Prefixes,
    /// Maps each static address, as a number, to its claim.
    by_address: Sorted<u128, ClaimId>,
    /// The claims whose TTL is running, as (expiry time, claim).
    due: Sorted<(u64, ClaimId), ()>,
    /// The claims by namespace, as (hash of the namespace, claim). It uses a hash because
    /// the names are too long to store in a second index.
    by_namespace: Sorted<(u64, ClaimId), ()>,
    /// The number of claims in each namespace that has any.
    namespaces: Arc<BTreeMap<(ClusterName, Namespace), u32>>,
    /// The claims whose address was taken by something else in the cloud.
    lost: Sorted<ClaimId, ()>,
    /// The egress claims that have a pod selector.
    egress: Sorted<ClaimId, ()>,
}

/// Hashes a claim's name. The hash ignores the claim's cluster and the letter case, so that a user
/// can search without knowing either. The claims for all interfaces of one pod get the same hash.
pub(super) fn name_hash(namespace: &str, identity: &ClaimIdentity) -> u64 {
    let hash = |name: &[u8], kind: &[u8]| hash_ignoring_case(&[namespace.as_bytes(), name, kind]);
    match identity {
        ClaimIdentity::Pod(pod) => hash(pod.as_bytes(), b"pod"),
        ClaimIdentity::Interface(of) => hash(of.pod.as_bytes(), b"pod"),
        // Hash the number separately. The case-insensitive hash ignores one bit of each byte, so it
        // would give different numbers the same hash.
        ClaimIdentity::Slot { template, number } => {
            hash(template.as_bytes(), b"slot") ^ index::hash(&[&number.to_le_bytes()])
        }
        ClaimIdentity::Key(key) => hash(key.as_bytes(), b"key"),
        ClaimIdentity::Vm(of) => hash(of.vm.as_bytes(), b"vm"),
        ClaimIdentity::IpamClaim(name) => hash(name.as_bytes(), b"ipam"),
        ClaimIdentity::Egress(name) => hash(name.as_bytes(), b"egress"),
    }
}

fn namespace_hash(namespace: &str) -> u64 {
    hash_ignoring_case(&[namespace.as_bytes()])
}

fn release_at(claim: &Claim) -> Option<u64> {
    match claim.state {
        ClaimState::Held { release_at_ms, .. } => release_at_ms,
        ClaimState::Bound { .. } => None,
    }
}

// === impl Ledger ===

impl Ledger {
    /// Returns the claims in this namespace, in order of ID, starting at the ID `from`. The search
    /// covers all clusters and is case-insensitive.
    pub fn search_namespace_claims(
        &self,
        namespace: &str,
        from: ClaimId,
    ) -> impl Iterator<Item = &Arc<Claim>> {
        self.claims.search_namespace(namespace, from)
    }

    /// Returns candidates for a search by claim name. The search covers all clusters and is
    /// case-insensitive. For a pod's name, the result includes the claims for all of the pod's
    /// interfaces. It can also include a few unrelated claims, so the caller must compare the
    /// names.
    pub fn search_claims(
        &self,
        namespace: &str,
        identity: &ClaimIdentity,
    ) -> impl Iterator<Item = &Arc<Claim>> {
        let slots = self.claims.by_name.slots(name_hash(namespace, identity));
        slots.filter_map(|slot| self.claims.rows.get(slot))
    }

    /// Returns candidates for a search by name prefix, ignoring letter case. The result includes
    /// every claim whose name (without the namespace) or workload name begins with `prefix`. It may
    /// also include other claims and duplicates.
    pub fn search_claims_by_prefix(&self, prefix: &str) -> impl Iterator<Item = &Arc<Claim>> {
        let slots = self.claims.by_prefix.slots(prefix);
        slots.filter_map(|slot| self.claims.rows.get(slot))
    }

    /// Returns the IDs of the claims whose TTL ends at or before this ledger time, earliest first.
    pub fn claims_ending_by(&self, ledger_time_ms: u64) -> impl Iterator<Item = ClaimId> {
        let due = self.claims.due();
        due.take_while(move |(at_ms, _)| *at_ms <= ledger_time_ms)
            .map(|(_, id)| id)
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
            .slots(name_hash(name.namespace.as_str(), &name.identity))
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
        self.search_namespace(namespace.as_str(), ClaimId(0))
            .filter(move |claim| {
                claim.name.cluster == *cluster && claim.name.namespace == *namespace
            })
    }

    fn search_namespace(
        &self,
        namespace: &str,
        from: ClaimId,
    ) -> impl Iterator<Item = &Arc<Claim>> {
        let hash = namespace_hash(namespace);
        let near = self.by_namespace.from((hash, from));
        near.take_while(move |((entry_hash, _), ())| *entry_hash == hash)
            .filter_map(|((_, id), ())| self.get(id))
            .filter(move |claim| {
                claim
                    .name
                    .namespace
                    .as_str()
                    .eq_ignore_ascii_case(namespace)
            })
    }

    fn update_namespace_index(&mut self, id: ClaimId, name: &ClaimName, is_added: bool) {
        let near = (namespace_hash(name.namespace.as_str()), id);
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
                self.by_name.remove(
                    name_hash(before.name.namespace.as_str(), &before.name.identity),
                    slot,
                );
                self.update_namespace_index(before.id, &before.name, false);
            }
            if let Some(after) = after {
                self.by_name.insert(
                    name_hash(after.name.namespace.as_str(), &after.name.identity),
                    slot,
                );
                self.update_namespace_index(after.id, &after.name, true);
            }
        }
        if before.map(|claim| (&claim.name, claim.owners()))
            != after.map(|claim| (&claim.name, claim.owners()))
        {
            if let Some(before) = before {
                self.by_prefix
                    .remove(&before.name.identity.to_string(), before.owners(), slot);
            }
            if let Some(after) = after {
                self.by_prefix
                    .insert(&after.name.identity.to_string(), after.owners(), slot);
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
