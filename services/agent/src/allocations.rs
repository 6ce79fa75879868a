//! What the agent knows of its node's allocations: the servers' list when the session was opened, and its own ADDs and DELs since.
//! Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use berth_address::parse;
use berth_proto::v1::{AttachmentKey, CollectRequest, NodeAllocation};

use crate::sandbox::Sandbox;

/// An attachment's key, in an order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// The Kubernetes cluster.
    pub cluster: String,
    /// The CNI network.
    pub network: String,
    /// The sandbox.
    pub container_id: String,
    /// In the sandbox.
    pub interface: String,
}

/// One allocation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Allocation {
    /// Of the bind.
    pub generation: u64,
    /// IPv4 first.
    pub addresses: Vec<IpAddr>,
    /// The claim's name; empty = the addresses are not static.
    pub claim: String,
    /// Whether its static addresses are fenced by the node (fencing "lease").
    pub lease: bool,
    /// Its network namespace, if a shim has said it.
    pub sandbox: Option<Sandbox>,
    /// When its ADD was invoked, boot-time clock.
    pub invoked_at_ms: u64,
}

/// Attachments that are over, each with the bind that was meant.
pub type Ended = Vec<(Key, u64)>;

/// Those of the node.
#[derive(Clone, Debug, Default)]
pub struct Allocations {
    all: BTreeMap<Key, Allocation>,
    /// What changed while a list was under way: newer than the list. None = no list is.
    changed: Option<BTreeSet<Key>>,
    complete: bool,
}

// === impl Key ===

impl Key {
    /// Whether a DEL of this name may mean the other, whatever its network was called at the ADD. Without an interface it means all that the
    /// sandbox has.
    pub fn may_be(&self, other: &Self) -> bool {
        self.container_id == other.container_id
            && (self.interface.is_empty() || self.interface == other.interface)
    }
}

impl From<&AttachmentKey> for Key {
    fn from(key: &AttachmentKey) -> Self {
        Self {
            cluster: key.cluster.clone(),
            network: key.network.clone(),
            container_id: key.container_id.clone(),
            interface: key.interface.clone(),
        }
    }
}

impl From<&Key> for AttachmentKey {
    fn from(key: &Key) -> Self {
        Self {
            cluster: key.cluster.clone(),
            network: key.network.clone(),
            container_id: key.container_id.clone(),
            interface: key.interface.clone(),
        }
    }
}

// === impl Allocation ===

impl Allocation {
    /// Whether the node must silence it when its session ends.
    pub fn is_fenced(&self) -> bool {
        self.lease && !self.claim.is_empty()
    }

    fn has_one_of(&self, addresses: &[IpAddr]) -> bool {
        self.addresses.iter().any(|own| addresses.contains(own))
    }

    fn listed(listed: &NodeAllocation) -> Self {
        Self {
            generation: listed.generation,
            addresses: addresses(&listed.addresses),
            claim: listed.claim.clone(),
            lease: listed.fencing == LEASE,
            sandbox: None,
            invoked_at_ms: listed.invoked_at_ms,
        }
    }
}

/// `fencing` on the wire, where static addresses are silenced by the node.
pub const LEASE: &str = "lease";
/// `fencing` on the wire, where the cloud says who holds an address.
pub const CLOUD: &str = "cloud";

/// Whether hosts on the node's link may have such an address: on a cloud's network the cloud knows.
pub fn is_on_link(fencing: &str) -> bool {
    !fencing.is_empty() && fencing != CLOUD
}

/// Of what servers and the agent's own files say; what cannot be read is left out.
pub fn addresses<'a>(texts: impl IntoIterator<Item = &'a String>) -> Vec<IpAddr> {
    let read = texts.into_iter().map(|text| parse::address(text));
    read.filter_map(Result::ok).collect()
}

// === impl Allocations ===

impl Allocations {
    /// Whether the servers' list has come: before, what is not here may still be there.
    pub fn is_complete(&self) -> bool {
        self.complete
    }

    /// One.
    pub fn get(&self, key: &Key) -> Option<&Allocation> {
        self.all.get(key)
    }

    /// An ADD was answered.
    pub fn given(&mut self, key: Key, allocation: Allocation) {
        self.note(&key);
        self.all.insert(key, allocation);
    }

    /// A DEL was taken.
    pub fn gone(&mut self, key: &Key) {
        self.note(key);
        self.all.remove(key);
    }

    /// What a DEL names: the attachment of just this name; else what its sandbox has, because the network may be called otherwise since the
    /// ADD. The servers find it in the same way.
    pub fn meant(&self, key: &Key) -> Vec<Key> {
        if self.all.contains_key(key) {
            return vec![key.clone()];
        }
        let known = self.all.keys().filter(|known| key.may_be(known));
        let known: Vec<Key> = known.cloned().collect();
        match known.is_empty() {
            true => vec![key.clone()],
            false => known,
        }
    }

    /// What a GC ends: of its network everything that it does not list, and that was not invoked after it.
    pub fn stale(&self, collect: &CollectRequest) -> Ended {
        let valid: BTreeSet<(&str, &str)> = collect
            .valid
            .iter()
            .map(|valid| (valid.container_id.as_str(), valid.interface.as_str()))
            .collect();
        let is_stale = |key: &Key| {
            key.cluster == collect.cluster
                && key.network == collect.network
                && !valid.contains(&(key.container_id.as_str(), key.interface.as_str()))
        };
        self.named(|key, one| is_stale(key) && one.invoked_at_ms <= collect.invoked_at_ms)
    }

    /// All of them.
    pub fn iter(&self) -> impl Iterator<Item = (&Key, &Allocation)> {
        self.all.iter()
    }

    /// What has these generations.
    pub fn bound_as(&self, generations: &[u64]) -> Ended {
        self.named(|_, one| generations.contains(&one.generation))
    }

    /// Whose addresses are kept open: their generations. What the servers have not numbered yet is not static.
    pub fn open(&self) -> Vec<u64> {
        let fenced = self.all.values().filter(|one| one.is_fenced());
        fenced.map(|one| one.generation).collect()
    }

    /// What had one of these addresses before this bind: the servers have ended it. Static addresses alone go from one to the next so.
    pub fn earlier(&self, addresses: &[IpAddr], generation: u64) -> Ended {
        self.named(|_, one| one.generation < generation && one.has_one_of(addresses))
    }

    /// Whether one of these addresses was bound anew since this bind.
    pub fn is_over(&self, addresses: &[IpAddr], generation: u64) -> bool {
        let mut all = self.all.values();
        all.any(|one| one.generation > generation && one.has_one_of(addresses))
    }

    /// These have ended, unless they were bound anew meanwhile.
    pub fn end(&mut self, ended: &Ended) {
        for (key, generation) in ended {
            if self
                .get(key)
                .is_some_and(|one| one.generation == *generation)
            {
                self.gone(key);
            }
        }
    }

    fn named(&self, is_meant: impl Fn(&Key, &Allocation) -> bool) -> Ended {
        let meant = self.all.iter().filter(|(key, one)| is_meant(key, one));
        meant
            .map(|(key, one)| (key.clone(), one.generation))
            .collect()
    }

    /// The servers are asked for their list from now on.
    pub fn expect_list(&mut self) {
        self.changed = Some(BTreeSet::new());
    }

    /// Their list. What changed since it was asked for is newer than it, and so is what they were not told yet of an ADD that was invoked then:
    /// its DEL, or that it was answered here. A sandbox that was known stays known.
    pub fn listed(&mut self, list: &[NodeAllocation], is_untold: impl Fn(&Key, u64) -> bool) {
        let changed = self.changed.take().unwrap_or_default();
        let mut before = std::mem::take(&mut self.all);
        for listed in list {
            let Some(key) = listed.attachment.as_ref().map(Key::from) else {
                continue;
            };
            if changed.contains(&key) || is_untold(&key, listed.invoked_at_ms) {
                continue;
            }
            let mut allocation = Allocation::listed(listed);
            if let Some(known) = before.remove(&key) {
                allocation.sandbox = known.sandbox;
                allocation.invoked_at_ms = allocation.invoked_at_ms.max(known.invoked_at_ms);
            }
            self.all.insert(key, allocation);
        }
        before.retain(|key, one| changed.contains(key) || is_untold(key, one.invoked_at_ms));
        self.all.append(&mut before);
        self.complete = true;
    }

    /// The servers have heard of an ADD that was answered here, and call it so.
    pub fn told(&mut self, key: &Key, generation: u64) {
        if let Some(allocation) = self.all.get_mut(key) {
            allocation.generation = generation;
        }
    }

    /// Whether some sandbox here has this address.
    pub fn has_address(&self, address: IpAddr) -> bool {
        let mut all = self.all.values();
        all.any(|allocation| allocation.addresses.contains(&address))
    }

    /// Where a sandbox is, as an earlier run of the agent wrote it down.
    pub fn remember(&mut self, key: &Key, sandbox: Sandbox) {
        if let Some(allocation) = self.all.get_mut(key) {
            allocation.sandbox.get_or_insert(sandbox);
        }
    }

    /// Those with static addresses.
    pub fn fixed(&self) -> Vec<(Key, Allocation)> {
        self.chosen(|one| !one.claim.is_empty())
    }

    /// Those whose network namespace is known.
    pub fn placed(&self) -> Vec<(Key, Allocation)> {
        self.chosen(|one| one.sandbox.is_some())
    }

    fn chosen(&self, is_meant: impl Fn(&Allocation) -> bool) -> Vec<(Key, Allocation)> {
        let chosen = self.all.iter().filter(|(_, one)| is_meant(one));
        chosen
            .map(|(key, one)| (key.clone(), one.clone()))
            .collect()
    }

    fn note(&mut self, key: &Key) {
        if let Some(changed) = &mut self.changed {
            changed.insert(key.clone());
        }
    }
}

#[cfg(test)]
mod tests;
